//! Tests initial members that discover each other through another store, which is either Engram or
//! etcd.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::{Process, TIMEOUT, command, engram, free_ports};
use crate::tls::{etcdctl, flags, started};

/// Returns the command-line arguments of a member that uses discovery.
fn member_args(
    first: Option<&str>,
    folder: &Path,
    name: &str,
    port: u16,
    more: &str,
) -> Vec<String> {
    let (client, peer) =
        (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
    let line = format!(
        "--name {name} --data-dir {} --listen-client-urls {client} --advertise-client-urls \
         {client} --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --log-outputs \
         stderr,{} {more}",
        folder.join(name).display(),
        log_of(folder, name).display(),
    );
    first.into_iter().chain(line.split_whitespace()).map(str::to_owned).collect()
}

fn log_of(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

/// Starts a discovery store, and registers the cluster size for each token.
async fn store(peers: &Path, program: &Path, folder: &Path, sizes: &[(&str, &str)]) -> Process {
    let port = free_ports();
    let mut args = flags(&folder.join("registry"), "http", port, "");
    if program == engram() {
        args.insert(0, "server".to_owned());
    }
    let process = started(program, args, port).await;
    for (token, size) in sizes {
        let line = format!(
            "--endpoints http://127.0.0.1:{port} put /_etcd/registry/{token}/_config/size {size}"
        );
        assert_eq!(etcdctl(peers, &line).await.0, 0, "{line}");
    }
    process
}

fn discovery_flags(store: &Process, token: &str) -> String {
    format!("--discovery-endpoints 127.0.0.1:{} --discovery-token {token}", store.port)
}

/// Runs a member that is expected to fail at startup, and returns its exit code and standard error.
async fn run_until_failure(program: &Path, args: &[String]) -> (Option<i32>, String) {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let output = command(program, &args).output();
    let output = tokio::time::timeout(TIMEOUT, output).await.expect("it ends").expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn three_members_discover_each_other_through_etcd_and_a_fourth_is_rejected() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let etcd = peers.join("etcd");
    let sizes = [("three", "3"), ("bad", "many")];
    let mut registry = store(&peers, &etcd, folder.path(), &sizes).await;
    let more = discovery_flags(&registry, "three");
    let ports = [free_ports(), free_ports(), free_ports()];
    let start = |at: usize| {
        let args = member_args(Some("server"), folder.path(), &format!("n{at}"), ports[at], &more);
        started(engram(), args, ports[at])
    };
    let (a, b, c) = tokio::join!(start(0), start(1), start(2));
    a.put("k", "1").await;
    assert_eq!(c.get("k").await.as_deref(), Some("1"));
    assert_eq!(a.ids().await.0, b.ids().await.0, "one cluster");
    let line = format!("--endpoints http://127.0.0.1:{} member list", ports[1]);
    assert_eq!(etcdctl(&peers, &line).await.1.lines().count(), 3);

    for (token, wanted) in [
        ("three", "discovery: cluster is full"),
        ("bad", "discovery: size key is bad"),
        ("none", "discovery: size key not found"),
    ] {
        for (program, first) in [(engram(), Some("server")), (etcd.as_path(), None)] {
            let (name, more) =
                (format!("{token}{}", first.is_some()), discovery_flags(&registry, token));
            let args = member_args(first, folder.path(), &name, free_ports(), &more);
            let (code, output) = run_until_failure(program, &args).await;
            assert_eq!(code, Some(1), "{token}: {output}");
            assert!(output.contains(wanted), "{program:?} {token}: {output}");
        }
    }

    // After bootstrap, the discovery store is not needed for restarts.
    registry.stop(Signal::TERM).await;
    let mut members = [a, b, c];
    members[0].kill().await;
    let back = start(0).await;
    assert_eq!(back.get("k").await.as_deref(), Some("1"));
}

/// Waits for the log to report a successful discovery, and returns the discovered members.
async fn discovered_cluster(log: &Path) -> String {
    let deadline = Instant::now() + TIMEOUT;
    let mut pause = tokio::time::interval(Duration::from_millis(20));
    loop {
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let message = "discovery joined cluster successfully";
        if let Some(line) = text.lines().find(|line| line.contains(message)) {
            let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
            return line["cluster"].as_str().expect("a text").to_owned();
        }
        assert!(Instant::now() < deadline, "nothing is found in {text}");
        pause.tick().await;
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn engram_and_etcd_members_discover_the_same_cluster_through_either_store() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let etcd = peers.join("etcd");
    for registry in [etcd.as_path(), engram()] {
        let folder = tempfile::tempdir().expect("a folder");
        let sizes = [("two", "2"), ("one", "1")];
        let registry = store(&peers, registry, folder.path(), &sizes).await;
        let mut running = Vec::new();
        for (name, program, first) in
            [("own", engram(), Some("server")), ("upstream", etcd.as_path(), None)]
        {
            let more = discovery_flags(&registry, "two");
            let args = member_args(first, folder.path(), name, free_ports(), &more);
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            running.push(command(program, &args).spawn().expect("it starts"));
        }
        let (own, upstream) = (log_of(folder.path(), "own"), log_of(folder.path(), "upstream"));
        let (own, upstream) = (discovered_cluster(&own).await, discovered_cluster(&upstream).await);
        assert_eq!(own, upstream);
        assert_eq!(own.matches("=http://127.0.0.1:").count(), 2, "{own}");

        // Both programs use the same registry keys, so Engram recognizes a registration that etcd
        // wrote as its own.
        let port = free_ports();
        let more = discovery_flags(&registry, "one");
        let of_etcd = member_args(None, folder.path(), "same", port, &more);
        let mut alone = started(&etcd, of_etcd, port).await;
        alone.put("k", "1").await;
        alone.stop(Signal::TERM).await;
        let folder = tempfile::tempdir().expect("a folder");
        let of_engram = member_args(Some("server"), folder.path(), "same", port, &more);
        let again = started(engram(), of_engram, port).await;
        again.put("k", "2").await;
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn discovery_tries_the_next_endpoint_if_a_login_gets_no_response() {
    let peers = rig::peers_with(&["etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let registry = store(&peers, engram(), folder.path(), &[("one", "1")]).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    // The endpoints are sorted, so the one with a scheme comes second.
    let more = format!(
        "--discovery-endpoints {},http://127.0.0.1:{} --discovery-token one \
         --discovery-user ann --discovery-password secret --discovery-request-timeout 2s",
        silent.local_addr().expect("an address"),
        registry.port
    );
    let port = free_ports();
    let args = member_args(Some("server"), folder.path(), "n", port, &more);
    started(engram(), args, port).await.put("k", "1").await;
}
