//! Tests starting a member on etcd's data directory.

use std::path::Path;

use rustix::process::Signal;

use crate::support::{Process, TIMEOUT, command, engram, free_ports};
use crate::tls::{engram_server, etcdctl, flags, started};

/// Runs a tool to completion, expects success, and returns its standard error.
async fn run(program: &Path, line: &str) -> String {
    let args: Vec<&str> = line.split_whitespace().collect();
    let output = command(program, &args).output().await.expect("it runs");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// Starts a member that must fail to start, and returns the last line of its standard error.
async fn start_error(data_dir: &Path, port: u16, more: &str) -> String {
    let mut args = flags(data_dir, "http", port, more);
    args.insert(0, "server".to_owned());
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let output = tokio::time::timeout(TIMEOUT, command(engram(), &args).output()).await;
    let output = output.expect("it ends").expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default().to_owned()
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn an_etcd_data_directory_is_imported_at_startup_only_with_the_import_flag() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    // A clean stop commits the member list, which a take-over needs.
    let args = flags(folder.path(), "http", port, "");
    started(&peers.join("etcd"), args, port).await.stop(Signal::TERM).await;
    let mut etcd = started(&peers.join("etcd"), flags(folder.path(), "http", port, ""), port).await;
    for value in ["1", "2"] {
        etcd.put("a", value).await;
    }
    let before = etcd.ids().await;
    // Crash etcd, to check that data that is only in its WAL is imported too.
    etcd.kill().await;
    let error = start_error(folder.path(), port, "").await;
    assert!(error.contains("engram util import"), "{error}");
    assert!(folder.path().join("member/snap/db").exists(), "nothing was touched");

    let start = || engram_server(flags(folder.path(), "http", port, "--import-etcd-data"), port);
    let mut process = start().await;
    assert_eq!(process.get("a").await.as_deref(), Some("2"));
    assert_eq!(process.ids().await, before, "cluster and member are the same");
    assert!(folder.path().join("member.etcd/snap/db").exists(), "the way back is kept");
    process.put("a", "3").await;
    process.stop(Signal::TERM).await;
    let mut process = start().await;
    assert_eq!(process.get("a").await.as_deref(), Some("3"), "it is taken over once");
    process.stop(Signal::TERM).await;
    // Simulate a crash between the import's two renames, followed by a start without the import
    // flag.
    let member = folder.path().join("member");
    std::fs::rename(&member, folder.path().join("member.new")).expect("renamed");
    let process = engram_server(flags(folder.path(), "http", port, ""), port).await;
    assert_eq!(process.get("a").await.as_deref(), Some("3"), "no empty store begins beside it");
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_separate_wal_directory_is_imported_with_the_data() {
    let peers = rig::peers_with(&["etcd"]);
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let data_dir = folder.path().join("data");
    let more = format!("--wal-dir {}", folder.path().join("log").display());
    let args = flags(&data_dir, "http", port, &more);
    // etcd commits its database only at intervals, and a take-over needs the member list in it.
    started(&peers.join("etcd"), args.clone(), port).await.stop(Signal::TERM).await;
    let mut etcd = started(&peers.join("etcd"), args.clone(), port).await;
    etcd.put("a", "1").await;
    etcd.kill().await;
    let import = args.iter().cloned().chain(["--import-etcd-data".to_owned()]).collect();
    let mut process = engram_server(import, port).await;
    assert_eq!(process.get("a").await.as_deref(), Some("1"), "only the log had it");
    process.put("a", "2").await;
    process.stop(Signal::TERM).await;
    let process = engram_server(args, port).await;
    assert_eq!(process.get("a").await.as_deref(), Some("2"));
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn members_restored_by_etcdutl_start_as_one_cluster() {
    let peers = rig::peers_with(&["etcd", "etcdctl", "etcdutl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let data_dir = folder.path().join("old");
    let mut etcd = started(&peers.join("etcd"), flags(&data_dir, "http", port, ""), port).await;
    etcd.put("a", "1").await;
    let file = folder.path().join("snapshot.db");
    let save = format!("--endpoints http://127.0.0.1:{port} snapshot save {}", file.display());
    assert_eq!(etcdctl(&peers, &save).await.0, 0);
    etcd.stop(Signal::TERM).await;

    let ports = [free_ports(), free_ports(), free_ports()];
    let cluster: Vec<String> = ports
        .iter()
        .enumerate()
        .map(|(at, port)| format!("n{at}=http://127.0.0.1:{}", port + 1))
        .collect();
    let cluster = cluster.join(",");
    let mut starts = Vec::new();
    for (at, port) in ports.into_iter().enumerate() {
        let data_dir = folder.path().join(format!("n{at}"));
        let (client, peer) =
            (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
        let line = format!(
            "snapshot restore {} --data-dir {} --name n{at} --initial-cluster {cluster} \
             --initial-advertise-peer-urls {peer}",
            file.display(),
            data_dir.display()
        );
        run(&peers.join("etcdutl"), &line).await;
        let line = format!(
            "--import-etcd-data --name n{at} --data-dir {} --listen-client-urls {client} \
             --advertise-client-urls {client} --listen-peer-urls {peer}",
            data_dir.display()
        );
        starts.push(engram_server(line.split_whitespace().map(str::to_owned).collect(), port));
    }
    let members: Vec<Process> = futures::future::join_all(starts).await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("1"));
    members[0].put("a", "2").await;
    assert_eq!(members[1].get("a").await.as_deref(), Some("2"));
    assert_eq!(members[0].ids().await.0, members[1].ids().await.0, "one cluster");
}

/// Members may have different ends of the history, so the operator must choose the one that counts.
#[tokio::test]
#[ignore = "needs etcd"]
async fn importing_one_of_several_etcd_members_needs_force_new_cluster() {
    let peers = rig::peers_with(&["etcd"]);
    let folder = tempfile::tempdir().expect("a folder");
    let ports = [free_ports(), free_ports()];
    let cluster = format!(
        "--initial-cluster n=http://127.0.0.1:{},m=http://127.0.0.1:{}",
        ports[0] + 1,
        ports[1] + 1
    );
    let args = |at: usize| {
        let more = format!("{cluster} --name {}", ["n", "m"][at]);
        flags(&folder.path().join(at.to_string()), "http", ports[at], &more)
    };
    let etcd = peers.join("etcd");
    let (mut one, mut other) =
        tokio::join!(started(&etcd, args(0), ports[0]), started(&etcd, args(1), ports[1]));
    one.put("a", "1").await;
    one.stop(Signal::TERM).await;
    other.stop(Signal::TERM).await;
    let data_dir = folder.path().join("0");
    let error = start_error(&data_dir, ports[0], "--import-etcd-data").await;
    assert!(error.contains("one of 2 members"), "{error}");
    let more = "--import-etcd-data --force-new-cluster";
    let process = engram_server(flags(&data_dir, "http", ports[0], more), ports[0]).await;
    assert_eq!(process.get("a").await.as_deref(), Some("1"));
}
