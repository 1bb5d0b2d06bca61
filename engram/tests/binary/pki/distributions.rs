//! Runs the control plane with the command lines and files in `distributions.txt`.

use rig::x509::{Issuer, Pair, cn, org};
use serde_json::json;

use crate::controllers_isolation::workload;
use crate::support::*;

const MANAGER: &str = "kube-controller-manager";
const SCHEDULER: &str = "kube-scheduler";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Returns the name and the text of each section.
pub(super) fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let all = include_str!("distributions.txt").split("\n== ").skip(1);
    all.map(|section| section.split_once('\n').expect("a name"))
}

/// Starts a store with TLS, and writes all files. Returns the administrator's certificate too.
async fn prepare() -> (Rig, Pair) {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let write =
        |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect(name);
    let (ca, proxy_ca) = (Issuer::new("ca"), Issuer::new("proxy-ca"));
    let admin = ca.issue(&[org("system:masters"), cn("admin")]);
    for (name, pair) in [
        ("ca", &ca.pair),
        ("proxy-ca", &proxy_ca.pair),
        ("proxy", &proxy_ca.issue(&[cn("proxy")])),
        ("server", &ca.issue(&[cn("server")])),
        ("admin", &admin),
        (MANAGER, &ca.issue(&[cn("system:kube-controller-manager")])),
        (SCHEDULER, &ca.issue(&[cn("system:kube-scheduler")])),
    ] {
        write(&format!("{name}.crt"), &pair.certificate);
        write(&format!("{name}.key"), &pair.key);
    }
    for name in ["admin", MANAGER, SCHEDULER] {
        let server = format!("https://127.0.0.1:{}", port + 100);
        let cluster = json!({"server": server, "certificate-authority": "ca.crt"});
        let (certificate, key) = (format!("{name}.crt"), format!("{name}.key"));
        let user = json!({"client-certificate": certificate, "client-key": key});
        write(&format!("{name}.conf"), &format_kubeconfig(&cluster, &user));
    }
    let url = format!("https://127.0.0.1:{port}");
    sections().for_each(|(name, text)| write(name, &text.replace("STORE", &url)));
    let spec = MemberSpec::single("store".as_ref(), port)
        .with_scheme("https")
        .with("--client-cert-auth --trusted-ca-file=ca.crt")
        .with("--cert-file=server.crt --key-file=server.key");
    let child = spec.command(engram()).current_dir(&folder).spawn();
    let store = Server::once_logged(child.expect("it starts"), port, "ready to serve").await;
    (Rig { store, port: port + 100, folder }, admin)
}

fn start(rig: &Rig, name: &str, line: &str) -> rig::Process {
    std::os::unix::fs::symlink(engram(), rig.path(name)).expect("linked");
    let mut command = rig::with_this_thread(&rig.path(name));
    command.args(line.split_whitespace()).current_dir(&rig.folder).env_clear();
    rig::Process::start(name, command, &rig.path(&format!("{name}.log"))).expect("it starts")
}

/// Checks that a Deployment runs, and that the programs hold their leases and pass their probes.
/// Returns the log of the controllers.
async fn check(distribution: &str, more_apiserver_flags: &str) -> String {
    let (rig, admin) = prepare().await;
    let mut running = Vec::new();
    for (name, port, more, started) in [
        ("kube-apiserver", rig.port, more_apiserver_flags, "ready to serve"),
        (MANAGER, rig.port + 100, "", "leading"),
        (SCHEDULER, rig.port + 101, "", "leading"),
    ] {
        let read = |it| std::fs::read_to_string(rig.path(&format!("{it} {name}"))).expect(name);
        let line = format!("{} {} {more} --secure-port={port}", read("all"), read(distribution));
        let program = start(&rig, name, &line);
        wait_for_log_line(program.log(), &[started]).await;
        running.push((program, port));
    }
    let nodes = "controllers --kubeconfig=admin.conf --controllers=simulated-nodes --secure-port=0";
    let mut nodes = start(&rig, "engram", nodes);
    let mut api = Client::connect(rig.port, None, Some(&admin)).await;
    let created =
        api.send(&format!("POST {DEPLOYMENTS}"), &[], &workload("Deployment", "web")).await;
    assert_eq!(created.0, 201, "{created:?}");
    let is_ready = async || {
        let status = api.get(&format!("{DEPLOYMENTS}/web")).await.1["status"].take();
        status["readyReplicas"].as_u64().ok_or_else(|| status.to_string())
    };
    let ready = rig::pause::until("the pod is ready", TIMEOUT, is_ready).await;
    let programs = running.iter_mut().map(|(program, _)| program).chain([&mut nodes]);
    let logs = Vec::from_iter(programs.map(|it| it.ended().unwrap_or_else(|| it.tail())));
    assert!(matches!(ready, Ok(1)), "{ready:?}\n{}", logs.join("\n\n"));
    for name in [MANAGER, SCHEDULER] {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}");
        assert!(api.get(&path).await.1["spec"]["holderIdentity"].is_string(), "{name}");
    }
    for (program, port) in running.iter().rev() {
        for path in ["/healthz", "/livez", "/readyz"] {
            let user = (*port == rig.port).then_some(&admin);
            let (code, _) = Client::connect(*port, None, user).await.get(path).await;
            assert_eq!(code, 200, "{path}: {}", program.tail());
        }
        let log = std::fs::read_to_string(program.log()).expect("a log");
        assert!(!log.contains("forbidden") && !log.contains("NOT ENFORCED"), "{log}");
    }
    std::fs::read_to_string(running[1].0.log()).expect("a log")
}

#[tokio::test]
async fn defaults_of_talos_run_a_deployment() {
    check("talos", "").await;
}

#[tokio::test]
async fn defaults_of_kops_run_a_deployment() {
    check("kops", "").await;
}

#[tokio::test]
async fn defaults_of_k3s_run_a_deployment() {
    check("k3s", "").await;
}

#[tokio::test]
async fn settings_of_the_cis_benchmark_run_a_deployment() {
    check("cis", "").await;
}

#[tokio::test]
async fn deployment_runs_although_optional_apis_are_disabled() {
    let apis = "batch/v1=false,autoscaling/v2=false";
    let log = check("k3s", &format!("--runtime-config={apis}")).await;
    assert!(log.lines().any(|it| it.contains("does not serve") && it.contains("/jobs")), "{log}");
}
