//! Tests the binary's listeners: Unix sockets between peers, shared ports and the pprof pages.
//! Where possible, the results are compared with etcd.

use std::path::Path;
use std::process::ExitStatus;

use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{Process, TIMEOUT, command, engram, free_ports};
use crate::tls::{etcdctl, flags, started};

/// Starts a member whose peer URL is `peers[at]`.
async fn member(folder: &Path, at: usize, peers: &[String], more: &str) -> Process {
    let port = free_ports();
    let cluster: Vec<String> =
        peers.iter().enumerate().map(|(at, url)| format!("n{at}={url}")).collect();
    let line = format!(
        "server --name n{at} --data-dir {} --listen-client-urls http://127.0.0.1:{port} \
         --advertise-client-urls http://127.0.0.1:{port} --listen-peer-urls {url} \
         --initial-advertise-peer-urls {url} --initial-cluster {} {more}",
        folder.join(format!("n{at}")).display(),
        cluster.join(","),
        url = peers[at],
    );
    started(engram(), line.split_whitespace().map(str::to_owned).collect(), port).await
}

async fn check_cluster_over(scheme: &str, more: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = |at: usize| folder.path().join(format!("{at}.sock"));
    let peers: Vec<String> =
        (0..3).map(|at| format!("{scheme}://{}", socket(at).display())).collect();
    let starts = (0..3).map(|at| member(folder.path(), at, &peers, more));
    let mut members = futures::future::join_all(starts).await;
    members[0].put("a", "1").await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("1"));
    let at = crate::quorum::leader(&members).await;
    // A killed member's socket file remains, and must not prevent its restart.
    members[at].kill().await;
    assert!(socket(at).exists(), "a killed member leaves its file");
    let others: Vec<Process> = members
        .into_iter()
        .enumerate()
        .filter_map(|(index, member)| (index != at).then_some(member))
        .collect();
    crate::quorum::leader(&others).await;
    others[0].put("a", "2").await;
    let mut back = member(folder.path(), at, &peers, more).await;
    assert_eq!(back.get("a").await.as_deref(), Some("2"));
    let (status, _) = back.stop(Signal::TERM).await;
    assert!(status.success() && !socket(at).exists(), "{status}: a clean stop removes the socket");
}

#[tokio::test]
async fn peers_form_a_cluster_over_unix_sockets() {
    check_cluster_over("unix", "").await;
}

#[tokio::test]
async fn peers_form_a_cluster_over_unix_sockets_with_tls() {
    check_cluster_over("unixs", "--peer-auto-tls").await;
}

/// Compat: the URL's host and path together form the socket's file name, relative to the working
/// directory.
#[tokio::test]
#[ignore = "needs etcd"]
async fn unix_socket_url_without_a_path_is_created_in_the_working_directory() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let etcd = peers.join("etcd");
    for (program, first) in [(engram(), Some("server")), (etcd.as_path(), None)] {
        let folder = tempfile::tempdir().expect("a folder");
        let line = "--name n --data-dir data --listen-client-urls unix://localhost:1 \
                    --advertise-client-urls unix://localhost:1 --listen-peer-urls \
                    unix://localhost:2 --initial-advertise-peer-urls unix://localhost:2 \
                    --initial-cluster n=unix://localhost:2";
        let args: Vec<&str> = first.into_iter().chain(line.split_whitespace()).collect();
        let mut command = command(program, &args);
        let child = command.current_dir(folder.path()).spawn().expect("it starts");
        let mut process = Process::once_logged(child, 0, "ready to serve client requests").await;
        let socket = |name: &str| folder.path().join(name);
        assert!(socket("localhost:1").exists() && socket("localhost:2").exists());
        let endpoint = format!("--endpoints unix://{}", socket("localhost:1").display());
        let put = etcdctl(&peers, &format!("{endpoint} put a 1")).await;
        assert_eq!(put, (0, "OK\n".to_owned()), "{program:?}");
        let list = etcdctl(&peers, &format!("{endpoint} member list")).await.1;
        assert!(list.contains("unix://localhost:2, unix://localhost:1"), "{program:?}: {list}");
        process.stop(Signal::TERM).await;
    }
}

/// Runs a member whose port is in use, and returns its exit status and standard error.
async fn run_until_failure(program: &Path, args: &[String]) -> (ExitStatus, String) {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let output = command(program, &args).output();
    let output = tokio::time::timeout(TIMEOUT, output).await.expect("it ends").expect("it runs");
    (output.status, String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn port_is_shared_only_if_both_members_enable_reuse_port_as_in_etcd() {
    let peers = rig::peers_with(&["etcd"]);
    let etcd = peers.join("etcd");
    for (program, first) in [(engram(), Some("server")), (etcd.as_path(), None)] {
        let folder = tempfile::tempdir().expect("a folder");
        let (port, other) = (free_ports(), free_ports());
        let args = |name: &str, peer: u16, more: &str| {
            let mut args: Vec<String> = first.map(str::to_owned).into_iter().collect();
            args.extend(flags(&folder.path().join(name), "http", port, more));
            // Use a different peer port, so that only the client port is shared.
            let peer = format!("http://127.0.0.1:{peer}");
            for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
                args.push(format!("--{flag}={peer}"));
            }
            args.push(format!("--initial-cluster=n={peer}"));
            args
        };
        let share = "--socket-reuse-port --socket-reuse-address";
        let mut one = started(program, args("one", port + 1, share), port).await;
        let (status, text) = run_until_failure(program, &args("two", other + 1, "")).await;
        assert_eq!(status.code(), Some(1), "{program:?}: {text}");
        assert!(text.contains("address already in use"), "{program:?}: {text}");
        assert!(text.contains(&port.to_string()), "{program:?}: the port is named: {text}");
        let mut two = started(program, args("two", other + 1, share), port).await;
        one.stop(Signal::TERM).await;
        // After the first member has stopped, the second serves the port alone.
        two.put("a", "1").await;
        assert_eq!(two.get("a").await.as_deref(), Some("1"), "{program:?}");
        two.stop(Signal::TERM).await;
    }
}

async fn page(port: u16, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("open");
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = Vec::new();
    drop(stream.read_to_end(&mut response).await);
    let response = String::from_utf8_lossy(&response).into_owned();
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status.unwrap_or_else(|| panic!("no status: {response}")), body.to_owned())
}

#[tokio::test]
async fn pprof_pages_exist_only_when_enabled_and_report_unsupported_profiles() {
    let folder = tempfile::tempdir().expect("a folder");
    let start = |name: &'static str, more: &'static str| {
        let port = free_ports();
        let mut args = flags(&folder.path().join(name), "http", port, more);
        args.insert(0, "server".to_owned());
        started(engram(), args, port)
    };
    let (on, off) = tokio::join!(start("on", "--enable-pprof"), start("off", ""));
    let (status, line) = page(on.port, "/debug/pprof/cmdline").await;
    assert_eq!(status, 200);
    assert!(line.contains("--enable-pprof"), "{line}");
    let (status, index) = page(on.port, "/debug/pprof/").await;
    assert!(status == 200 && index.contains("use perf"), "{index}");
    let (status, text) = page(on.port, "/debug/pprof/heap").await;
    assert!(status == 501 && text.contains("no Go runtime"), "{text}");
    assert_eq!(page(on.port, "/debug/pprof/nothing").await.0, 404);
    for path in ["/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/heap"] {
        assert_eq!(page(off.port, path).await.0, 404, "{path}");
    }
}
