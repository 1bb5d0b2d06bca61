//! Tests `engram dev -- COMMAND`.

use rustix::process::Signal;
use tokio::process::Command;

use crate::support::*;

fn dev(shell: &Shell, flags: &str, script: &str) -> Command {
    let mut command = shell.command(&format!("dev {flags} -- /bin/sh -ec"));
    command.arg(script).arg(engram()).env("TMPDIR", shell.0.path()).env("PATH", "/usr/bin:/bin");
    command
}

fn is_empty(shell: &Shell) -> bool {
    std::fs::read_dir(&shell.0).expect("a folder").next().is_none()
}

#[tokio::test]
async fn concurrent_commands_get_their_own_small_clusters_and_return_their_exit_codes() {
    let shell = Shell::new();
    let script = r#"test -s "$KUBECONFIG" -a -z "$KUBERNETES_SERVICE_HOST"
        find "${KUBECONFIG%/*}" -type f -size +2M ! -name reserve
        "$0" ctl -o simple get /registry/serviceaccounts/default/default --keys-only
        "$0" ctl -o simple put a b --prev-kv; exit 7"#;
    let runs = ["", "--nodes 3"].map(async |flags| {
        run_combined(dev(&shell, flags, script).env("KUBERNETES_SERVICE_HOST", "a")).await
    });
    for (code, text) in futures::future::join_all(runs).await {
        assert_eq!((code, &*text), (7, "/registry/serviceaccounts/default/default\n\nOK\n"));
    }
    assert!(is_empty(&shell));
}

#[tokio::test]
async fn signalled_command_can_clean_up_and_no_signal_leaves_a_cluster_behind() {
    let shell = Shell::new();
    let script = r#"trap '"$0" ctl put a b && exit 9' TERM; echo started >&2
        while kill -0 $PPID; do sleep 0.1; done"#;
    for (signal, code) in [(Signal::TERM, Some(9)), (Signal::KILL, None)] {
        let child = dev(&shell, "--no-kubernetes", script).spawn().expect("it starts");
        let mut dev = Server::once_logged(child, 0, "started").await;
        assert_eq!(dev.stop(signal).await.0.code(), code);
        wait_until("the data is removed", async || is_empty(&shell)).await;
    }
}

#[tokio::test]
async fn failures_to_start_have_their_own_exit_codes() {
    let shell = Shell::new();
    for (line, code) in [
        ("dev --no-kubernetes -- ./missing", 127),
        ("dev --from missing -- /bin/true", 125),
        ("dev --data-dir kept -- /bin/true", 2),
    ] {
        let (found, text) = run_combined(shell.command(line).env("TMPDIR", shell.0.path())).await;
        assert!(found == code && is_empty(&shell), "{line}: {found}: {text}");
    }
}

#[tokio::test]
#[ignore = "needs kubernetes-python"]
async fn python_client_finds_the_temporary_cluster() {
    let shell = Shell::new();
    let script = "from kubernetes import client, config; config.load_config(); \
                  print(client.CoreV1Api().read_namespace('default').status.phase)";
    let python = rig::cache().expect("the cache").join("kubernetes-python/bin/python");
    let found = run_combined(shell.command("dev --").arg(python).args(["-c", script])).await;
    assert_eq!(found, (0, "Active\n".to_owned()));
}

#[tokio::test]
#[ignore = "needs fabric8"]
async fn fabric8_finds_the_temporary_cluster() {
    let mut java = Shell::new().command("dev -- java -cp classes:jars/* ListNamespaces");
    java.current_dir(rig::cache().expect("the cache").join("fabric8"));
    let (code, text) = run_combined(java.env("PATH", std::env::var("PATH").expect("set"))).await;
    assert!(code == 0 && text.lines().any(|name| name == "default"), "{text}");
}
