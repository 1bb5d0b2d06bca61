//! Starts one side of a comparison, an API server on a store, and waits until it is ready.
//!
//! Invariants: a side uses one temporary directory and free loopback ports. Its processes stop when
//! it is dropped. It is ready once `/readyz` succeeds.
//!
//! Must not know: the requests sent to a side.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use rig::member::{MemberSpec, form_cluster};

use crate::client::Client;
use crate::pause;
use crate::process::{self, Process, Programs, free_ports};

/// The token of the default user, who is in `system:masters`.
pub const TOKEN: &str = "admin-token";
/// The token of the user `worker`, who has no group and no permissions.
pub const WORKER_TOKEN: &str = "worker-token";
/// The user names of kube-controller-manager and kube-scheduler, as in kubeadm.
pub(crate) const MANAGER: &str = "system:kube-controller-manager";
const SCHEDULER: &str = "system:kube-scheduler";
/// Flags that lift the upstream components' default limit of 20 requests per second, which would
/// distort comparisons.
const UNTHROTTLED: [&str; 2] = ["--kube-api-qps=5000", "--kube-api-burst=5000"];
const READY: Duration = Duration::from_secs(90);

/// The last objects that an API server creates at startup: its own Service and EndpointSlice.
const MADE_LAST: [&str; 2] = [
    "/api/v1/namespaces/default/services/kubernetes",
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
];

/// The API server implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// The upstream kube-apiserver.
    Upstream,
    /// Engram's API server.
    Engram,
}

/// The store implementation behind an API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    /// Upstream etcd.
    Etcd,
    /// Engram's store.
    Engram,
}

/// The identities that the upstream controllers use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accounts {
    /// All controllers act as the administrator.
    Admin,
    /// Each program as its own user and each controller as its own service account, with the rights
    /// that the bootstrap roles give them.
    Own,
}

/// The admission plugins that are disabled by default: plugins that Engram lacks, webhooks and
/// policies, and ServiceAccount, because no controller creates accounts here.
const ADMISSION_OFF: &[&str] = &[
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ServiceAccount",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
    "PodGroupProtection",
];

/// The API server flag for test runs that use admission webhooks or policies. Other runs disable
/// those plugins too, because the configurations that they write name servers that must not be
/// called.
pub const WITH_WEBHOOKS: &str = "--disable-admission-plugins=PodGroupProtection,ServiceAccount";

/// An API server with its store and related processes.
#[derive(Debug)]
pub struct Side {
    /// The name of the side in output.
    pub name: String,
    /// The directory for the side's files and logs.
    pub folder: PathBuf,
    /// The HTTPS port of the API server.
    pub port: u16,
    /// A client for the API server.
    pub client: Client,
    /// A kubeconfig for the API server.
    pub kubeconfig: PathBuf,
    /// The side's processes: the store, then the API server, then any that a run adds.
    pub processes: Vec<Process>,
    /// How long the API server took from its start to ready.
    pub ready_after: Duration,
}

impl Side {
    /// Starts a store of one member and an API server on it, and waits until it is ready.
    pub async fn start(
        programs: &Programs,
        folder: &Path,
        name: &str,
        api: Api,
        store: Store,
        flags: &[&str],
    ) -> Result<Self> {
        let own = folder.join(name);
        std::fs::create_dir_all(&own)?;
        let ports = free_ports(2)?;
        let store = start_store_member(programs, &own, store, &[(ports[0], ports[1])], 0)?;
        let endpoints = format!("http://127.0.0.1:{}", ports[0]);
        Self::join(programs, folder, name, api, vec![store], &endpoints, flags).await
    }

    /// Starts an API server on a running store, and waits until it is ready. `processes` are
    /// stopped together with the side.
    pub async fn join(
        programs: &Programs,
        folder: &Path,
        name: &str,
        api: Api,
        processes: Vec<Process>,
        endpoints: &str,
        flags: &[&str],
    ) -> Result<Self> {
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder)?;
        let port = free_ports(1)?[0];
        let mut side = Self {
            name: name.to_owned(),
            port,
            client: Client::new(port, TOKEN)?,
            kubeconfig: write_kubeconfig(&folder, "kubeconfig", port, TOKEN)?,
            processes,
            ready_after: Duration::ZERO,
            folder,
        };
        let started = std::time::Instant::now();
        let process = start_api(programs, &side.folder, api, endpoints, port, flags)?;
        side.processes.push(process);
        side.wait_ready().await?;
        side.ready_after = started.elapsed();
        Ok(side)
    }

    /// Waits until `/readyz` succeeds, or fails if a process has exited.
    pub async fn wait_ready(&mut self) -> Result<()> {
        let Self { client, processes, name, .. } = self;
        let what = format!("{name} is ready");
        let ready = pause::until(&what, READY, async || {
            if let Some(ended) = processes.iter_mut().find_map(Process::ended) {
                return Ok(Err(ended));
            }
            for path in ["/readyz"].into_iter().chain(MADE_LAST) {
                match client.send("GET", path, &[], Bytes::new()).await {
                    Ok(response) if response.status == 200 => {}
                    Ok(response) => return Err(format!("{path}: {}", response.status)),
                    Err(error) => return Err(format!("{error:#}")),
                }
            }
            Ok(Ok(()))
        });
        ready.await.with_context(|| self.logs())?.map_err(|ended| anyhow::anyhow!(ended))
    }

    /// Returns the last lines of every log.
    #[must_use]
    pub fn logs(&self) -> String {
        let tails = self.processes.iter().map(|it| format!("-- {}:\n{}", it.name(), it.tail()));
        tails.collect::<Vec<_>>().join("\n")
    }

    /// Starts kube-controller-manager and kube-scheduler as clients of this side.
    pub fn start_upstream_controllers(
        &mut self,
        programs: &Programs,
        accounts: Accounts,
    ) -> Result<()> {
        let key = service_account_key(&self.folder)?;
        let ports = free_ports(2)?;
        let are_own = accounts == Accounts::Own;
        let kubeconfigs = |user: &str| -> Result<[String; 3]> {
            let token = if are_own { user } else { TOKEN };
            let path = write_kubeconfig(&self.folder, &user.replace(':', "-"), self.port, token)?;
            Ok(["kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig"]
                .map(|flag| format!("--{flag}={}", path.display())))
        };
        let manager = [
            format!("--service-account-private-key-file={}", key.display()),
            format!("--cert-dir={}", self.folder.join("kcm-certs").display()),
            format!("--secure-port={}", ports[0]),
            format!("--use-service-account-credentials={are_own}"),
            "--leader-elect=false".to_owned(),
            "--allocate-node-cidrs=false".to_owned(),
        ];
        let scheduler = [
            format!("--cert-dir={}", self.folder.join("scheduler-certs").display()),
            format!("--secure-port={}", ports[1]),
            "--leader-elect=false".to_owned(),
        ];
        for (name, user, arguments) in [
            ("kube-controller-manager", MANAGER, &manager[..]),
            ("kube-scheduler", SCHEDULER, &scheduler[..]),
        ] {
            let unthrottled = UNTHROTTLED.map(str::to_owned);
            let arguments = [&kubeconfigs(user)?, arguments, &unthrottled].concat();
            let process = process::start(name, &programs.peer(name), &arguments, &self.folder)?;
            self.processes.push(process);
        }
        Ok(())
    }

    /// Starts Engram's controllers, including the scheduler and simulated nodes, as clients of this
    /// side.
    pub fn start_engram_controllers(&mut self, programs: &Programs, flags: &[&str]) -> Result<()> {
        let mut arguments =
            vec!["controllers".to_owned(), format!("--kubeconfig={}", self.kubeconfig.display())];
        arguments.extend(flags.iter().map(|&flag| flag.to_owned()));
        let name = format!("controllers-{}", self.processes.len());
        let process = process::start(&name, &programs.engram, &arguments, &self.folder)?;
        self.processes.push(process);
        Ok(())
    }
}

/// Starts one member of a store; `members` are the client and peer ports of all.
pub fn start_store_member(
    programs: &Programs,
    folder: &Path,
    store: Store,
    members: &[(u16, u16)],
    number: usize,
) -> Result<Process> {
    let specs = members.iter().enumerate();
    let specs = specs.map(|(at, it)| MemberSpec::new(folder, &format!("m{at}"), it.0, it.1));
    let spec = form_cluster(specs).remove(number);
    let (program, mut arguments) = match store {
        Store::Etcd => (programs.peer("etcd"), Vec::new()),
        Store::Engram => (programs.engram.clone(), vec!["server".to_owned()]),
    };
    arguments
        .extend(spec.with("--initial-cluster-state=new --initial-cluster-token=harness").flags());
    process::start(&format!("store-{number}"), &program, &arguments, folder)
}

/// Starts an API server on a store's endpoints. Each flag in `flags` replaces the default of the
/// same name.
pub fn start_api(
    programs: &Programs,
    folder: &Path,
    api: Api,
    endpoints: &str,
    port: u16,
    flags: &[&str],
) -> Result<Process> {
    let tokens = folder.join("tokens.csv");
    let users = format!(
        "{TOKEN},admin,admin,\"system:masters\"\n{WORKER_TOKEN},worker,worker\n\
         {MANAGER},{MANAGER},manager\n{SCHEDULER},{SCHEDULER},scheduler\n"
    );
    // Another server may be reading the file.
    if !tokens.exists() {
        std::fs::write(&tokens, users)?;
    }
    let key = service_account_key(folder)?;
    let certificates = folder.join(format!("certs-{port}"));
    let mut arguments = vec![
        format!("--etcd-servers={endpoints}"),
        format!("--secure-port={port}"),
        "--bind-address=127.0.0.1".to_owned(),
        format!("--cert-dir={}", certificates.display()),
        "--service-cluster-ip-range=10.0.0.0/24".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        format!("--service-account-signing-key-file={}", key.display()),
        format!("--service-account-key-file={}", key.with_extension("pub").display()),
        format!("--token-auth-file={}", tokens.display()),
        "--authorization-mode=AlwaysAllow".to_owned(),
        "--allow-privileged=true".to_owned(),
        format!("--disable-admission-plugins={}", ADMISSION_OFF.join(",")),
    ];
    // Remove overridden defaults, because the values of a repeated list flag would accumulate.
    let name = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
    arguments.retain(|own| flags.iter().all(|flag| name(flag) != name(own)));
    if flags.iter().any(|flag| name(flag) == "--authorization-config") {
        arguments.retain(|own| name(own) != "--authorization-mode");
    }
    arguments.extend(flags.iter().map(|&flag| flag.to_owned()));
    let program = match api {
        Api::Upstream => programs.peer("kube-apiserver"),
        Api::Engram => {
            arguments.insert(0, "apiserver".to_owned());
            programs.engram.clone()
        }
    };
    process::start(&format!("apiserver-{port}"), &program, &arguments, folder)
}

/// Returns the path of the service account signing key, and generates the key on first use.
fn service_account_key(folder: &Path) -> Result<PathBuf> {
    let path = folder.join("service-accounts.key");
    if !path.exists() {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        std::fs::write(path.with_extension("pub"), pair.public_key_pem())?;
        std::fs::write(&path, pair.serialize_pem())?;
    }
    Ok(path)
}

/// Writes a kubeconfig for a port and a token.
pub fn write_kubeconfig(folder: &Path, name: &str, port: u16, token: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: x\nclusters:\n- name: c\n  cluster:\n    \
         server: https://127.0.0.1:{port}\n    insecure-skip-tls-verify: true\nusers:\n- name: u\n  \
         user:\n    token: {token}\ncontexts:\n- name: x\n  context:\n    cluster: c\n    user: u\n"
    );
    std::fs::write(&path, text)?;
    Ok(path)
}
