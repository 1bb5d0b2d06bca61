//! Tests the binary under the names `kube-controller-manager` and `kube-scheduler`: the command
//! lines that it accepts, its leases, and how it reaches the API server.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::support::*;

const MANAGER: &str = "kube-controller-manager";
const SCHEDULER: &str = "kube-scheduler";
const WAITING: &str = "another process has the lease";
const QUICK_RETRY: &str = "--leader-elect-retry-period=500ms";
const ADMIN: &str = "--kubeconfig=pki/admin.kubeconfig --secure-port=0";

/// A store and an API server with RBAC. Its folder has a kubeconfig for each program's user.
struct RbacCluster {
    kubectl: Kubectl,
    _api: Server,
    rig: Rig,
}

impl RbacCluster {
    async fn start() -> Self {
        let rig = Rig::start().await;
        let lines = [MANAGER, SCHEDULER].map(|name| format!("{name},system:{name},{name}\n"));
        rig.write("tokens", &lines.concat());
        let flags = "--authorization-mode=Node,RBAC --token-auth-file=tokens \
                     --enable-admission-plugins=OwnerReferencesPermissionEnforcement";
        let (_api, kubectl) = rig.serve(flags).await;
        let cluster = Self { kubectl, _api, rig };
        for name in [MANAGER, SCHEDULER] {
            let server = format!("https://127.0.0.1:{}", cluster.rig.port);
            let server = json!({"server": server, "certificate-authority": "pki/ca.crt"});
            cluster.write_kubeconfig(&format!("{name}.conf"), &server, &json!({"token": name}));
        }
        cluster
    }

    fn write_kubeconfig(&self, file: &str, cluster: &Value, user: &Value) {
        self.rig.write(file, &format_kubeconfig(cluster, user));
    }

    fn run(&self, name: &str, line: &str) -> Program {
        self.run_binary(engram(), name, line, &[])
    }

    /// Starts a binary under a name, in the cluster's folder and with only these variables.
    fn run_binary(&self, binary: &Path, name: &str, line: &str, env: &[(&str, &str)]) -> Program {
        let own = tempfile::tempdir_in(&self.rig.folder).expect("a folder").keep();
        let mut command = rig::with_this_thread(&link(binary, &own, name));
        command.args(line.split_whitespace()).current_dir(&self.rig.folder);
        command.env_clear().envs(env.iter().copied());
        Program(rig::Process::start(name, command, &own.join("log")).expect("it starts"))
    }

    /// Returns the names of the leases that have a holder, apart from the API server's.
    async fn held_leases(&self, namespace: &str) -> String {
        let leases = self.kubectl.ok(&format!("get leases -n {namespace} -o json")).await;
        let leases: Value = serde_json::from_str(&leases).expect("JSON");
        let held = leases["items"].as_array().expect("a list").iter();
        let held = held.filter(|lease| lease["spec"]["holderIdentity"] != "");
        let names = held.filter_map(|lease| lease["metadata"]["name"].as_str());
        Vec::from_iter(names.filter(|name| !name.starts_with("apiserver-"))).join(" ")
    }
}

struct Program(rig::Process);

impl Program {
    async fn wait_for(&self, text: &str) -> String {
        wait_for_log_line(self.0.log(), &[text]).await
    }

    fn has_logged(&self, text: &str) -> bool {
        std::fs::read_to_string(self.0.log()).expect("a log").contains(text)
    }

    async fn wait_for_exit(&mut self) -> Option<i32> {
        eventually("the exit", async || self.0.status().expect("a status")).await.code()
    }

    async fn stop(mut self) {
        self.0.signal(Signal::TERM).expect("it runs");
        assert_eq!(self.wait_for_exit().await, Some(0), "{}", self.0.tail());
    }
}

fn link(binary: &Path, folder: &Path, name: &str) -> PathBuf {
    std::os::unix::fs::symlink(binary, folder.join(name)).expect("linked");
    folder.join(name)
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn every_flag_and_controller_in_the_help_of_kubernetes_is_known() {
    let folder = tempfile::tempdir().expect("a folder");
    for name in [MANAGER, SCHEDULER] {
        let real = rig::peers_with(&[name]).join(name);
        let help = command(&real, &["--help"]).output().await.expect("it runs").stdout;
        let help = String::from_utf8(help).expect("text");
        let mut args = Vec::new();
        for line in help.lines().filter(|line| line.starts_with("      --")) {
            // The declaration ends at two spaces. It has a type unless the flag is a switch.
            let declaration = line.trim_start().split("  ").next().expect("a first part");
            match declaration.split_once(' ') {
                Some(("--version", _)) => args.push("--version=false"),
                Some((flag, _)) => args.extend([flag, "1"]),
                // A flag that wrongly takes a value would leave the `1` over.
                None => args.extend([declaration, "-v", "1"]),
            }
        }
        assert!(args.len() > 100, "{help}");
        let engram = link(engram(), folder.path(), name);
        let error = async |args: &[&str], last: &str| {
            let output = command(&engram, args).arg(last).output().await.expect("it runs");
            String::from_utf8(output.stderr).expect("text")
        };
        assert_eq!(error(&args, "--made-up").await, "engram: unknown flag: --made-up\n");
        if name == MANAGER {
            let all = help.lines().find_map(|line| line.trim().strip_prefix("All controllers: "));
            let all = format!("--controllers={}", all.expect("the help lists them"));
            assert!(error(&[&all], "--controllers=made-up").await.contains("\"made-up\" is not"));
        }
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn scheduler_serves_metrics_and_uses_its_lease_namespace_and_tls_version() {
    let cluster = RbacCluster::start().await;
    let port = cluster.rig.port + 100;
    let flags = "--leader-elect-resource-namespace=default --tls-min-version=VersionTLS13";
    let line = format!("{ADMIN} {flags} --bind-address=127.0.0.1 --secure-port={port}");
    let scheduler = cluster.run(SCHEDULER, &line);
    scheduler.wait_for("leading").await;
    assert_eq!(cluster.held_leases("default").await, SCHEDULER);
    let binding = format!("--clusterrole=system:monitoring --user=system:{MANAGER}");
    cluster.kubectl.ok(&format!("create clusterrolebinding monitor {binding}")).await;
    let monitor = cluster.kubectl.as_user(port, "monitor", &format!("{{token: {MANAGER}}}"));
    monitor.until("get --raw /metrics", "engram_controllers_up{controller=\"scheduler\"} 1").await;

    let client = rustls::ClientConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_protocol_versions(&[&rustls::version::TLS12])
    .expect("a version")
    .with_root_certificates(rustls::RootCertStore::empty())
    .with_no_client_auth();
    let handshake = connect_tls(client, "localhost", port).await;
    let error = handshake.expect_err("TLS 1.2 is off").to_string();
    assert!(error.contains("received fatal alert"), "{error}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controller_manager_waits_for_the_lease_of_kubernetes_and_exits_if_it_loses_either() {
    let cluster = RbacCluster::start().await;
    let give = async |lease: &str, holder: &str| {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": lease, "namespace": "kube-system"},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 600},
        });
        assert_eq!(cluster.kubectl.apply(&lease.to_string()).await.0, 0);
    };
    for lease in [MANAGER, "engram-controllers"] {
        give(lease, "other").await;
        let mut manager = cluster.run(MANAGER, &format!("{ADMIN} --controllers=ttl {QUICK_RETRY}"));
        assert!(manager.wait_for(WAITING).await.contains(lease));
        assert!(!manager.has_logged("leading"));
        give(lease, "").await;
        manager.wait_for("leading").await;
        give(lease, "other").await;
        assert_eq!(manager.wait_for_exit().await, Some(1));
        give(lease, "").await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl, last-release"]
async fn controllers_of_the_last_release_and_of_this_one_never_lead_at_the_same_time() {
    let last_release = rig::cache().expect("a cache").join("last-release/engram");
    let cluster = RbacCluster::start().await;
    for (name, command) in [(MANAGER, ""), ("engram", "controllers")] {
        for flag in ["", "--use-service-account-credentials", "--leader-elect-resource-name=own"] {
            let line = format!("{command} {ADMIN} --controllers=ttl {flag}");
            let old = cluster.run_binary(&last_release, name, &line, &[]);
            old.wait_for("leading").await;
            let old_leases = cluster.held_leases("kube-system").await;
            let new = cluster.run(name, &format!("{line} {QUICK_RETRY}"));
            new.wait_for(WAITING).await;
            assert!(!new.has_logged("leading"), "{name} {flag}");
            old.stop().await;
            new.wait_for("leading").await;
            // A process of the last release that starts now finds its lease taken.
            let new_leases = cluster.held_leases("kube-system").await;
            assert!(old_leases.split(' ').all(|it| new_leases.split(' ').any(|new| new == it)));
            new.stop().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn files_of_a_kubeconfig_are_found_in_its_folder_or_else_in_the_working_directory() {
    let cluster = RbacCluster::start().await;
    cluster.rig.write("pki/token", SCHEDULER);
    let server = format!("https://127.0.0.1:{}", cluster.rig.port);
    for prefix in ["", "pki/"] {
        let server = json!({"server": server, "certificate-authority": format!("{prefix}ca.crt")});
        let user = json!({"tokenFile": format!("{prefix}token")});
        cluster.write_kubeconfig("pki/relative", &server, &user);
        let scheduler = cluster.run(SCHEDULER, "--kubeconfig=pki/relative --secure-port=0");
        scheduler.wait_for("leading").await;
        scheduler.stop().await;
    }
}

/// Starts an HTTP proxy that connects every client with the right password to the local `port`.
async fn start_proxy(port: u16) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let tunnel = async move |client: TcpStream| {
        let (mut client, mut head) = (BufReader::new(client), String::new());
        while client.read_line(&mut head).await? > "\r\n".len() {}
        anyhow::ensure!(head.starts_with("CONNECT api.invalid:443 "));
        // The user is `u`, and the password is `p@`.
        anyhow::ensure!(head.contains("Proxy-Authorization: Basic dTpwQA=="));
        let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        Ok(tokio::io::copy_bidirectional(&mut client, &mut server).await?)
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(async move { tunnel(client).await });
        }
    });
    address
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn proxy_of_the_environment_or_the_kubeconfig_is_used_unless_the_server_is_exempt() {
    let cluster = RbacCluster::start().await;
    let port = cluster.rig.port;
    let proxy = format!("http://u:p%40@{}", start_proxy(port).await);
    // This address reaches the local API server, although it is not a loopback address.
    let direct = format!("https://0.0.0.0:{port}");
    let table = [
        ("https://api.invalid", None, [("https_proxy", proxy.as_str()), ("NO_PROXY", "other")]),
        ("https://api.invalid", Some(&proxy), [("HTTPS_PROXY", ""), ("NO_PROXY", "*")]),
        (&direct, None, [("HTTPS_PROXY", &proxy), ("no_proxy", "other,0.0.0.0/8")]),
    ];
    for (server, proxy_url, env) in table {
        let server = json!({
            "server": server,
            "proxy-url": proxy_url,
            "certificate-authority": "pki/ca.crt",
            "tls-server-name": "localhost",
        });
        cluster.write_kubeconfig("proxied", &server, &json!({"token": SCHEDULER}));
        let line = "--kubeconfig=proxied --secure-port=0";
        let scheduler = cluster.run_binary(engram(), SCHEDULER, line, &env);
        scheduler.wait_for("leading").await;
        scheduler.stop().await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn flags_set_the_recycling_timeout_and_the_number_of_mirrored_addresses() {
    let cluster = RbacCluster::start().await;
    let flags = "\
        --pv-recycler-timeout-increment-hostpath=50 --mirroring-max-endpoints-per-subset=1 \
        --mirroring-endpointslice-updates-batch-period=10ms --controller-start-interval=1ms";
    let _manager = cluster.run(MANAGER, &format!("{ADMIN} {flags}"));
    cluster.kubectl.until("get serviceaccounts", "default").await;
    let objects = "\
        {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {ports: [{port: 80}]}}\n---\n\
        {apiVersion: v1, kind: Endpoints, metadata: {name: a}, \
         subsets: [{addresses: [{ip: 192.0.2.1}, {ip: 192.0.2.2}], ports: [{port: 80}]}]}\n---\n\
        {apiVersion: v1, kind: PersistentVolume, metadata: {name: a}, spec: \
         {capacity: {storage: 2Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /tmp/a}, \
         persistentVolumeReclaimPolicy: Recycle, claimRef: {namespace: default, name: a, uid: a}}}";
    apply(&cluster.kubectl, objects).await;
    cluster.kubectl.until("get events", "A max of 1 addresses can be mirrored").await;
    cluster.kubectl.until("get pod recycler-for-a -o yaml", "activeDeadlineSeconds: 100").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn empty_fields_a_missing_scheme_and_a_malformed_proxy_variable_are_tolerated() {
    let cluster = RbacCluster::start().await;
    let server = json!({
        "server": format!("127.0.0.1:{}", cluster.rig.port), "insecure-skip-tls-verify": true,
        "certificate-authority": "", "tls-server-name": "",
    });
    let user = json!({"token": SCHEDULER, "tokenFile": "", "username": "", "password": ""});
    cluster.write_kubeconfig("sparse", &server, &user);
    let (line, env) = ("--kubeconfig=sparse --secure-port=0", [("HTTPS_PROXY", "not a URL")]);
    cluster.run_binary(engram(), SCHEDULER, line, &env).wait_for("leading").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn log_names_the_reason_why_the_api_server_cannot_be_reached() {
    let cluster = RbacCluster::start().await;
    let server = json!({"server": format!("https://127.0.0.1:{}", cluster.rig.port)});
    cluster.write_kubeconfig("no-ca", &server, &json!({}));
    let scheduler = cluster.run(SCHEDULER, "--kubeconfig=no-ca --secure-port=0");
    let line = scheduler.wait_for("waiting for the API server").await;
    assert!(line.contains("invalid peer certificate"), "{line}");
}
