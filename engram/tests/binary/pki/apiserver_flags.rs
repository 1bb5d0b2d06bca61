//! Tests that the flags of kube-apiserver are known, and the delay of a shutdown.

use rustix::process::Signal;

use super::rig::{Rig, eventually};
use crate::support::{command, run};

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn every_flag_in_the_help_of_kube_apiserver_is_known() {
    let real = programs::peers_with(&["kube-apiserver"]).join("kube-apiserver");
    let help = command(&real, &["--help"]).output().await.expect("it runs").stdout;
    let help = String::from_utf8(help).expect("text");
    let mut args = vec!["apiserver"];
    for line in help.lines().filter(|line| line.starts_with("      --")) {
        // The declaration ends at two spaces. It has a type unless the flag is a switch.
        let declaration = line.trim_start().split("  ").next().expect("a first part");
        let words = match declaration.split_once(' ') {
            Some(("--version", _)) => continue,
            Some((flag, _)) => vec![flag, "1"],
            // A switch that wrongly takes a value would leave the `1` over.
            None => vec![declaration, "-v", "1"],
        };
        match words[0] {
            "--etcd-servers-overrides" | "--egress-selector-config-file" | "--tls-sni-cert-key" => {
                let (_, _, error) = run(&["apiserver", words[0], "1"]).await;
                assert!(error.contains("cannot be used"), "{error}");
            }
            _ => args.extend(words),
        }
    }
    assert!(args.len() > 300, "{help}");
    args.push("--made-up");
    let (_, _, error) = run(&args).await;
    assert!(error.contains("unknown flag: --made-up"), "{error}");
}

#[tokio::test]
async fn server_is_not_ready_but_keeps_serving_during_the_shutdown_delay() {
    let rig = Rig::start().await;
    let server = rig.apiserver("--shutdown-delay-duration=1h").await;
    assert_eq!(rig.admin().await.get("/readyz").await.0, 200);
    server.signal(Signal::TERM);
    let is_failing = async || (rig.admin().await.get("/readyz").await.0 == 500).then_some(());
    eventually("the server is not ready", is_failing).await;
    for path in ["/healthz", "/livez", "/api/v1/namespaces"] {
        assert_eq!(rig.admin().await.get(path).await.0, 200, "{path}");
    }
}

#[tokio::test]
async fn server_exits_after_the_shutdown_delay() {
    let rig = Rig::start().await;
    let mut server = rig.apiserver("--shutdown-delay-duration=1s").await;
    let (status, took) = server.stop(Signal::TERM).await;
    assert!(status.success() && took.as_millis() >= 900, "{status} after {took:?}");
}
