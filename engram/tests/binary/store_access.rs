//! Tests how `engram dev --store-access=owner`, the default with `--containers`, treats other local
//! users. `jepsen-like-tests/machines/cluster/node/one-machine.sh` tests it with pods.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::*;

const NOBODY: u32 = 65_534;
const OWNER: &str = "--store-access=owner";

/// Runs a script as a user, and returns its output.
async fn run_as(uid: u32, script: &str) -> String {
    assert!(rustix::process::geteuid().is_root(), "the test needs root, to act as a second user");
    let mut bash = command(Path::new("/bin/bash"), &["-c", script]);
    run_to_end(bash.uid(uid).gid(uid).current_dir("/").env("PATH", "/usr/bin:/bin")).await.1
}

/// Returns whether a port responds to a user's HTTP/2 preface.
async fn is_served(uid: u32, port: u16) -> bool {
    let preface = r"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; printf '{preface}' >&3; head -c1 <&3");
    !run_as(uid, &script).await.is_empty()
}

#[tokio::test]
#[ignore = "needs root"]
async fn another_local_user_cannot_access_any_port_or_file() {
    for nodes in [1, 3] {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::set_permissions(&folder, Permissions::from_mode(0o755)).expect("changed");
        let flags = [OWNER, "--sim-nodes=0", "--nodes", &nodes.to_string()];
        let (dev, _) = start_dev(folder.path(), free_ports(), &flags).await;
        dev.put("key", "value").await;
        for port in (0..nodes).flat_map(|at| [0, 1].map(|peer| dev.port + 100 * at + peer)) {
            assert!(is_served(0, port).await && !is_served(NOBODY, port).await, "port {port}");
        }
        let find = format!("find {} -type f -readable", folder.path().display());
        assert_eq!(run_as(NOBODY, &find).await, "");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn all_users_are_served_by_default_and_the_sudo_user_is_always_served() {
    for (flag, serves_others) in [("--ephemeral", true), (OWNER, false)] {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
        let mut dev = command(engram(), &["dev", "--no-kubernetes", flag]);
        dev.arg(format!("--client-port={port}")).current_dir(&folder);
        let _dev = dev.env("SUDO_UID", NOBODY.to_string()).spawn().expect("it starts");
        wait_until("it listens", async || {
            std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
        })
        .await;
        assert!(is_served(NOBODY, port).await, "{flag}");
        assert_eq!(is_served(NOBODY - 1, port).await, serves_others, "{flag}");
    }
}

/// The kernel reports a closed socket as owned by root, which must not grant access.
#[tokio::test]
#[ignore = "needs root"]
async fn a_user_who_disconnects_immediately_is_not_mistaken_for_root() {
    let (folder, dev, _) = dev_cluster(&[OWNER, "--no-kubernetes"]).await;
    let put = r#"POST /v3/kv/put HTTP/1.0\r\nContent-Length: 14\r\n\r\n{"key":"YQ=="}"#;
    dev.signal(Signal::STOP);
    run_as(NOBODY, &format!("printf '{put}' >/dev/tcp/127.0.0.1/{}", dev.port)).await;
    dev.signal(Signal::CONT);
    let log = || std::fs::read_to_string(folder.path().join("n1.log")).expect("a log");
    wait_until("the rejection is logged", async || log().contains("rejected connection")).await;
    assert_eq!(dev.get("a").await, None);
}

#[tokio::test]
async fn the_ports_of_a_killed_member_stay_reserved() {
    let folder = tempfile::tempdir().expect("a folder");
    let flags = [OWNER, "--no-kubernetes", "--nodes=3"];
    let (dev, _) = start_dev(folder.path(), free_ports(), &flags).await;
    let parent = format!("\nPPid:\t{}\n", dev.child.id().expect("it runs"));
    let is_first_member = |pid: &i32| {
        let read =
            |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        read("status").contains(&parent) && read("cmdline").contains("--name=n1")
    };
    let processes = std::fs::read_dir("/proc").expect("readable").flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let member = pids.find(is_first_member).expect("it runs");
    kill_process(Pid::from_raw(member).expect("a pid"), Signal::KILL).expect("killed");
    wait_until("it is gone", async || !Path::new(&format!("/proc/{member}")).exists()).await;
    for port in [dev.port, dev.port + 1] {
        let error = std::net::TcpListener::bind(("127.0.0.1", port)).expect_err("it is taken");
        assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_metrics_port_is_open_to_other_users_and_serves_no_keys() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let metrics = (port + 100).to_string();
    let flags = [OWNER, "--no-kubernetes", "--metrics-port", &metrics];
    let _dev = start_dev(folder.path(), port, &flags).await;
    for (request, status) in [("GET /metrics", " 200 "), ("POST /v3/kv/range", " 404 ")] {
        let send = format!(r"printf '{request} HTTP/1.0\r\n\r\n' >&3");
        let script = format!("exec 3<>/dev/tcp/127.0.0.1/{metrics}; {send}; head -n1 <&3");
        let response = run_as(NOBODY, &script).await;
        assert!(response.contains(status), "{request}: {response}");
    }
}

#[tokio::test]
async fn a_data_directory_that_others_can_write_to_is_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("changed");
    let flags = [
        format!("--data-dir={}", folder.path().display()),
        format!("--client-port={}", free_ports()),
    ];
    let args = ["dev", "--no-kubernetes", OWNER, &flags[0], &flags[1]];
    let (code, _, error) = run(&args).await;
    assert!(code == 1 && error.contains("other users can write to"), "{error}");
}
