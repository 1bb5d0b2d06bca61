//! Tests the binary's listeners: Unix sockets between peers, shared ports and the pprof pages.
//! Where possible, the results are compared with etcd.

use std::path::Path;

use rustix::process::Signal;

use crate::support::*;
use crate::tls::etcdctl;

async fn check_cluster_over(scheme: &str, more: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = |at: usize| folder.path().join(format!("{at}.sock"));
    let specs = form_cluster((0..3).map(|at| {
        let spec = MemberSpec::new(folder.path(), &format!("n{at}"), free_ports(), 0);
        spec.with_peer_url(&format!("{scheme}://{}", socket(at).display())).with(more)
    }));
    let mut members = start_members(&specs).await;
    members[0].put("a", "1").await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("1"));
    let at = crate::quorum::leader(&members).await;
    // A killed member's socket file remains, and must not prevent its restart.
    members.remove(at).kill().await;
    assert!(socket(at).exists(), "a killed member leaves its file");
    crate::quorum::leader(&members).await;
    members[0].put("a", "2").await;
    let mut back = specs[at].start(engram()).await;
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
    for program in [engram(), &etcd] {
        let folder = tempfile::tempdir().expect("a folder");
        let mut spec = MemberSpec::single(Path::new("data"), 0).with_peer_url("unix://localhost:2");
        spec.client_url = "unix://localhost:1".to_owned();
        let mut command = spec.into_founder().command(program);
        let child = command.current_dir(folder.path()).spawn().expect("it starts");
        let mut process = Server::once_logged(child, 0, READY).await;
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

#[tokio::test]
#[ignore = "needs etcd"]
async fn port_is_shared_only_if_both_members_enable_reuse_port_as_in_etcd() {
    let peers = rig::peers_with(&["etcd"]);
    let etcd = peers.join("etcd");
    for program in [engram(), &etcd] {
        let folder = tempfile::tempdir().expect("a folder");
        let (port, other) = (free_ports(), free_ports());
        // The peer ports differ, so that only the client port is shared.
        let describe =
            |name: &str, peer: u16| MemberSpec::new(folder.path(), name, port, peer).into_founder();
        let share = "--socket-reuse-port --socket-reuse-address";
        let mut one = describe("one", port + 1).with(share).start(program).await;
        let (code, _, text) = run_to_end(&mut describe("two", other + 1).command(program)).await;
        assert_eq!(code, 1, "{program:?}: {text}");
        assert!(text.contains("address already in use"), "{program:?}: {text}");
        assert!(text.contains(&port.to_string()), "{program:?}: the port is named: {text}");
        let mut two = describe("two", other + 1).with(share).start(program).await;
        one.stop(Signal::TERM).await;
        // After the first member has stopped, the second serves the port alone.
        two.put("a", "1").await;
        assert_eq!(two.get("a").await.as_deref(), Some("1"), "{program:?}");
        two.stop(Signal::TERM).await;
    }
}

async fn page(port: u16, path: &str) -> (u16, String) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    let response = exchange(connect(port).await, &request).await;
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status.unwrap_or_else(|| panic!("no status: {response}")), body.to_owned())
}

#[tokio::test]
async fn pprof_pages_exist_only_when_enabled_and_report_unsupported_profiles() {
    let ((_one, on), (_other, off)) = tokio::join!(new_member("--enable-pprof"), new_member(""));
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

#[tokio::test]
async fn tables_and_all_client_urls_share_the_file_limit() {
    let folder = tempfile::tempdir().expect("a folder");
    let spec = MemberSpec::single(&folder.path().join("data"), free_ports()).with_log();
    let script = "ulimit -n 256 && exec \"$0\" server \"$@\"";
    let mut shell = command(Path::new("/bin/sh"), &["-c", script]);
    let ports = [spec.port, spec.port + 100];
    let urls = ports.map(|port| format!("http://127.0.0.1:{port}")).join(",");
    shell.arg(engram()).args(spec.flags()).arg(format!("--listen-client-urls={urls}"));
    let child = shell.spawn().expect("it starts");
    let _member = Server::once_logged(child, spec.port, READY).await;

    let mut files = spec.data_dir.join("member/state/1").read_dir().expect("lists").flatten();
    let file = files.find(|it| it.file_name().to_string_lossy().starts_with("OPTIONS-"));
    let options = std::fs::read_to_string(file.expect("saved options").path()).expect("reads");
    assert!(options.contains("max_open_files=32\n"), "{options}");

    let _clients = futures::future::join_all((0..128).map(|index| connect(ports[index % 2]))).await;
    let line = wait_for_log_line(&spec.log(), &["the limit on connections is reached"]).await;
    assert!(line.contains("\"limit\":96"), "{line}");
}
