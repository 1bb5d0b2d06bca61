//! One cluster whose store, API server and controllers can be replaced.
//!
//! Invariant: every control plane gets the same ports, flags, keys and certificate folder. The
//! simulated nodes keep running throughout, as kubelets would.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rig::member::{MemberSpec, loopback_url};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::client::Client;
use crate::cluster::etcdctl;
use crate::process::{self, Process, Programs, free_ports};
use crate::sides::{
    Accounts, Api, MANAGER, Side, Store, start_api, start_store_member, write_kubeconfig,
};

/// The store and the API server come first among the processes of a side.
const SERVERS: usize = 2;

/// A cluster and the control plane that currently runs it.
#[derive(Debug)]
pub(super) struct ControlPlane<'a> {
    pub(super) programs: &'a Programs,
    side: Side,
    flags: Vec<String>,
    /// The client port and the peer port of the store.
    store_ports: (u16, u16),
    /// How often the store was replaced.
    moves: usize,
    nodes: Process,
}

impl<'a> ControlPlane<'a> {
    /// Starts etcd, kube-apiserver, kube-controller-manager, kube-scheduler and three nodes.
    pub(super) async fn start(programs: &'a Programs, folder: &Path) -> Result<Self> {
        let flags = vec![
            "--authorization-mode=Node,RBAC".to_owned(),
            "--enable-admission-plugins=NodeRestriction".to_owned(),
            "--disable-admission-plugins=".to_owned(),
            format!("--encryption-provider-config={}", write_encryption_config(folder)?.display()),
        ];
        let ports = free_ports(2)?;
        let store_ports = (ports[0], ports[1]);
        let store = start_store_member(programs, folder, Store::Etcd, &[store_ports], 0)?;
        let endpoint = loopback_url(store_ports.0);
        let arguments: Vec<&str> = flags.iter().map(String::as_str).collect();
        let side = Side::join(
            programs,
            folder,
            "cluster",
            Api::Upstream,
            vec![store],
            &endpoint,
            &arguments,
        );
        let side = side.await?;
        let kubeconfig = format!("--kubeconfig={}", side.kubeconfig.display());
        let arguments =
            ["controllers", "--controllers=simulated-nodes", "--leader-elect=false", &kubeconfig];
        let nodes =
            process::start("nodes", &programs.engram, &arguments.map(str::to_owned), folder)?;
        let mut cluster = Self { programs, side, flags, store_ports, moves: 0, nodes };
        cluster.start_controllers(Api::Upstream)?;
        Ok(cluster)
    }

    pub(super) fn client(&self) -> &Client {
        &self.side.client
    }

    /// Returns the last lines of every log.
    pub(super) fn logs(&self) -> String {
        format!("{}\n-- nodes:\n{}", self.side.logs(), self.nodes.tail())
    }

    /// Starts the controllers and the scheduler with the credentials that kubeadm gives them.
    pub(super) fn start_controllers(&mut self, owner: Api) -> Result<()> {
        if owner == Api::Upstream {
            return self.side.start_upstream_controllers(self.programs, Accounts::Own);
        }
        let Side { folder, port, processes, .. } = &mut self.side;
        let kubeconfig = write_kubeconfig(folder, "controller-manager.conf", *port, MANAGER)?;
        let arguments = [
            "controllers",
            &format!("--kubeconfig={}", kubeconfig.display()),
            "--controllers=*,-simulated-nodes",
            "--use-service-account-credentials",
            "--service-account-private-key-file=service-accounts.key",
        ];
        let arguments = arguments.map(str::to_owned);
        processes.push(process::start("controllers", &self.programs.engram, &arguments, folder)?);
        Ok(())
    }

    pub(super) fn stop_controllers(&mut self) {
        self.side.processes.truncate(SERVERS);
    }

    /// Stops the API server, moves the data through a snapshot, and starts the successor's store
    /// and API server at the same addresses.
    pub(super) async fn replace_store_and_api_server(&mut self, successor: Api) -> Result<()> {
        self.moves += 1;
        let folder = self.side.folder.join(format!("move-{}", self.moves));
        std::fs::create_dir(&folder)?;
        let snapshot = folder.join("snapshot.db").display().to_string();
        let endpoint = loopback_url(self.store_ports.0);
        self.side.processes.truncate(1);
        etcdctl(self.programs, &["snapshot", "save", &snapshot, "--endpoints", &endpoint]).await?;
        self.side.processes.clear();

        let (store, program, subcommand) = match successor {
            Api::Engram => (Store::Engram, self.programs.engram.clone(), ["util", "import"]),
            Api::Upstream => (Store::Etcd, self.programs.peer("etcdutl"), ["snapshot", "restore"]),
        };
        let spec = MemberSpec::new(Path::new(""), "m0", self.store_ports.0, self.store_ports.1);
        let mut restore = Command::new(program);
        restore.current_dir(&folder).args(subcommand).arg(&snapshot);
        restore.args(spec.into_founder().restore_flags());
        run(restore, "").await?;

        let Self { programs, side, .. } = self;
        side.processes.push(start_store_member(programs, &folder, store, &[self.store_ports], 0)?);
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        let api = start_api(programs, &side.folder, successor, &endpoint, side.port, &flags)?;
        side.processes.push(api);
        side.wait_ready().await
    }

    /// Checks that the store holds Secrets, and only encrypted ones.
    pub(super) async fn check_encryption(&self) -> Result<()> {
        let endpoint = loopback_url(self.store_ports.0);
        let get = ["get", "--prefix", "/registry/secrets/", "-w=fields", "--endpoints", &endpoint];
        let fields = etcdctl(self.programs, &get).await?;
        let values: Vec<&str> =
            fields.lines().filter_map(|line| line.strip_prefix("\"Value\" : \"")).collect();
        ensure!(!values.is_empty(), "the store holds no Secret");
        let plain = values.iter().find(|value| !value.starts_with("k8s:enc:aescbc:v1:"));
        ensure!(plain.is_none(), "a Secret is not encrypted: {plain:?}");
        Ok(())
    }

    /// Runs kubectl as the administrator, and returns its output.
    pub(super) async fn kubectl(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = Command::new(self.programs.peer("kubectl"));
        command.args(arguments).env("KUBECONFIG", &self.side.kubeconfig);
        command.env("HOME", &self.side.folder);
        run(command, input).await.with_context(|| format!("kubectl {}", arguments.join(" ")))
    }
}

async fn run(mut command: Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    child.stdin.take().context("no standard input")?.write_all(input.as_bytes()).await?;
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Encrypts Secrets and one custom resource.
fn write_encryption_config(folder: &Path) -> Result<PathBuf> {
    let key = json!({"name": "k1", "secret": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="});
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{
            "resources": ["secrets", "issuers.cert-manager.io"],
            "providers": [{"aescbc": {"keys": [key]}}],
        }],
    });
    let path = folder.join("encryption.yaml");
    std::fs::write(&path, configuration.to_string())?;
    Ok(path)
}
