//! Tests initial members that discover each other through another store, which is either Engram or
//! etcd.

use std::path::Path;

use rustix::process::Signal;

use crate::support::*;
use crate::tls::etcdctl;

/// Describes a member that uses discovery.
fn describe(folder: &Path, name: &str, port: u16, more: &str) -> MemberSpec {
    MemberSpec::new(folder, name, port, port + 1).with_log().with(more)
}

/// Starts a discovery store, and registers the cluster size for each token.
async fn store(peers: &Path, program: &Path, folder: &Path, sizes: &[(&str, &str)]) -> Server {
    let port = free_ports();
    let process = MemberSpec::single(&folder.join("registry"), port).start(program).await;
    for (token, size) in sizes {
        let line = format!(
            "--endpoints http://127.0.0.1:{port} put /_etcd/registry/{token}/_config/size {size}"
        );
        assert_eq!(etcdctl(peers, &line).await.0, 0, "{line}");
    }
    process
}

fn discovery_flags(store: &Server, token: &str) -> String {
    format!("--discovery-endpoints 127.0.0.1:{} --discovery-token {token}", store.port)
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
    let specs = [0, 1, 2].map(|at| describe(folder.path(), &format!("n{at}"), ports[at], &more));
    let start = |at: usize| specs[at].start(engram());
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
        for (name, program) in [("own", engram()), ("upstream", etcd.as_path())] {
            let more = discovery_flags(&registry, token);
            let spec = describe(folder.path(), &format!("{token}-{name}"), free_ports(), &more);
            let (code, _, output) = run_to_end(&mut spec.command(program)).await;
            assert_eq!(code, 1, "{token}: {output}");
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
    let line = wait_for_log_line(log, &["discovery joined cluster successfully"]).await;
    let line: serde_json::Value = serde_json::from_str(&line).expect("JSON");
    line["cluster"].as_str().expect("a text").to_owned()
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
        let more = discovery_flags(&registry, "two");
        let [own, upstream] =
            ["own", "upstream"].map(|name| describe(folder.path(), name, free_ports(), &more));
        let _running = [own.command(engram()), upstream.command(&etcd)]
            .map(|mut it| it.spawn().expect("it starts"));
        let own = discovered_cluster(&own.log()).await;
        assert_eq!(own, discovered_cluster(&upstream.log()).await);
        assert_eq!(own.matches("=http://127.0.0.1:").count(), 2, "{own}");

        // Both programs use the same registry keys, so Engram recognizes a registration that etcd
        // wrote as its own.
        let port = free_ports();
        let more = discovery_flags(&registry, "one");
        let mut alone = describe(folder.path(), "same", port, &more).start(&etcd).await;
        alone.put("k", "1").await;
        alone.stop(Signal::TERM).await;
        let folder = tempfile::tempdir().expect("a folder");
        let again = describe(folder.path(), "same", port, &more).start(engram()).await;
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
    describe(folder.path(), "n", port, &more).start(engram()).await.put("k", "1").await;
}
