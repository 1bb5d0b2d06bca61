//! Tests `engram dev` from a user's perspective.

use std::time::Duration;

use rustix::process::Signal;

use crate::support::*;

/// Asserts the properties that the startup message of `engram dev` must always have.
fn assert_ready_text(text: &str, data_dir: &str) {
    assert!(text.lines().count() <= 22, "{text}");
    assert!(text.contains(data_dir), "the output names the data directory:\n{text}");
    assert!(text.contains("not for production"), "{text}");
    assert!(text.contains("kubectl create token"), "how to make another user:\n{text}");
    assert!(!text.contains("{\""), "no log line:\n{text}");
    let last = text.lines().last().expect("not empty");
    assert!(last.starts_with("  engram ctl"), "it ends with lines to copy:\n{text}");
}

#[tokio::test]
async fn example_command_in_the_ready_message_works() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, text) = start_dev(folder.path(), free_ports(), &[]).await;
    dev.put("greeting", "hello").await;
    let line = text.lines().last().expect("a line").trim();
    let args: Vec<&str> = line.split(' ').skip(1).collect();
    let (code, out, error) = run(&args).await;
    assert_eq!(code, 0, "{line}: {error}");
    assert!(out.contains("hello"), "{out}");
}

#[tokio::test]
async fn three_members_run_as_child_processes_and_stop_with_their_parent() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut dev, text) = start_dev(folder.path(), free_ports(), &["--nodes", "3"]).await;
    assert_ready_text(&text, &folder.path().display().to_string());
    dev.put("a", "1").await;
    let first = dev.port;
    for port in [first + 100, first + 200] {
        dev.port = port;
        assert_eq!(dev.get("a").await.as_deref(), Some("1"), "member at {port}");
    }
    let (status, _) = dev.stop(Signal::TERM).await;
    assert!(status.success(), "{status}");
    for port in [first, first + 100, first + 200] {
        assert!(std::net::TcpStream::connect(("127.0.0.1", port)).is_err(), "{port} is closed");
    }
}

#[tokio::test]
async fn child_members_exit_when_their_parent_is_killed() {
    let (_folder, mut dev, _) = dev_cluster(&["--nodes", "3"]).await;
    dev.kill().await;
    let is_closed = async || std::net::TcpStream::connect(("127.0.0.1", dev.port)).is_err();
    wait_until("the member ends", is_closed).await;
}

#[tokio::test]
async fn ephemeral_data_directory_is_removed_on_exit() {
    let folder = tempfile::tempdir().expect("a folder");
    let data_dir = folder.path().join("data");
    let (mut dev, text) = start_dev(&data_dir, free_ports(), &["--ephemeral"]).await;
    assert!(text.contains("removed on exit"), "{text}");
    let (status, _) = dev.stop(Signal::INT).await;
    assert!(status.success(), "{status}");
    assert!(!data_dir.exists());
}

#[tokio::test]
async fn port_or_data_directory_in_use_is_reported_in_the_error() {
    let (folder, dev, _) = dev_cluster(&["--no-kubernetes"]).await;
    let (port, other) = (dev.port.to_string(), free_ports().to_string());
    let elsewhere = folder.path().join("elsewhere").display().to_string();
    let (code, _, error) = run(&["dev", "--client-port", &port, "--data-dir", &elsewhere]).await;
    assert_eq!(code, 1);
    let text = format!(
        "cannot listen on http://127.0.0.1:{port} (--listen-client-urls): listen tcp \
         127.0.0.1:{port}: bind: address already in use"
    );
    assert!(error.contains(&text), "{error}");
    let data_dir = folder.path().display().to_string();
    let (code, _, error) = run(&["dev", "--client-port", &other, "--data-dir", &data_dir]).await;
    assert_eq!(code, 1);
    assert!(error.contains("it is in use by another process"), "{error}");
}

#[tokio::test]
async fn the_limit_on_open_files_is_raised_to_the_hard_limit() {
    for nodes in ["1", "3"] {
        let folder = tempfile::tempdir().expect("a folder");
        let (engram, port) = (engram().display().to_string(), free_ports());
        let line =
            format!("dev --no-kubernetes --data-dir data --client-port {port} --nodes {nodes}");
        let script = format!("ulimit -Sn 256 && exec \"$0\" {line} >&2");
        let mut shell = command("/bin/sh".as_ref(), &["-c", &script, &engram]);
        let child = shell.current_dir(folder.path()).spawn().expect("it starts");
        let mut dev = Server::once_logged(child, port, "  engram ctl").await;
        let limits = dev.read_proc("limits");
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
        let values: Vec<&str> = line.expect("a limit").split_whitespace().collect();
        assert_eq!(values[0], values[1], "{nodes} nodes");
        dev.stop(Signal::INT).await;
    }
}

mod alone {
    use super::*;

    const END_WITHIN: Duration = Duration::from_millis(1500);

    #[tokio::test]
    async fn single_member_prints_the_ready_message_and_stops_promptly() {
        let folder = tempfile::tempdir().expect("a folder");
        let data_dir = folder.path().join("data");
        let (mut dev, text) = start_dev(&data_dir, free_ports(), &[]).await;
        assert_ready_text(&text, &data_dir.display().to_string());
        dev.put("greeting", "hello").await;
        assert_eq!(dev.get("greeting").await.as_deref(), Some("hello"));
        let (status, took) = dev.stop(Signal::INT).await;
        assert!(status.success(), "{status}");
        assert!(took < END_WITHIN, "{took:?}");
        let log = std::fs::read_to_string(data_dir.join("n1.log")).expect("a log file");
        assert!(log.lines().all(|line| line.starts_with('{')), "JSON lines:\n{log}");
        assert!(log.contains("ready to serve client requests"), "{log}");
    }
}

#[tokio::test]
async fn api_server_and_controllers_have_a_thread_for_each_core() {
    let (_folder, dev, _) = dev_cluster(&[]).await;
    let cores = std::thread::available_parallelism().expect("a number of cores").get();
    let threads = format!("/proc/{}/task", dev.child.id().expect("it runs"));
    for name in ["kubernetes", "controllers"] {
        let all = std::fs::read_dir(&threads).expect("procfs").flatten();
        let names = all.filter_map(|it| std::fs::read_to_string(it.path().join("comm")).ok());
        // The threads for blocking calls have the same name.
        let count = names.filter(|it| it.trim() == name).count();
        assert!(count >= cores, "{count} threads named {name} on {cores} cores");
    }
}
