//! Tests `engram server` as a tool that manages etcd binaries would use it.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use proto::etcdserverpb as pb;
use rustix::process::Signal;
use tokio::sync::Mutex;

use crate::support::*;

#[tokio::test]
async fn acknowledged_writes_survive_a_kill() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let mut server = start_member(folder.path(), port, "").await;
    for at in 0..100 {
        server.put(&format!("k{at}"), &at.to_string()).await;
    }
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 1000 };
    server.lease().await.lease_grant(grant).await.expect("granted");
    server.kill().await;
    let server = start_member(folder.path(), port, "").await;
    for at in 0..100 {
        assert_eq!(server.get(&format!("k{at}")).await, Some(at.to_string()));
    }
    let leases = server.lease().await.lease_leases(pb::LeaseLeasesRequest {}).await;
    assert_eq!(leases.expect("listed").into_inner().leases.len(), 1);
    let watched = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest { key: "k0".into(), start_revision: 2, ..Default::default() },
        )),
    };
    let requests = stream::once(ready(watched)).chain(stream::pending());
    let mut responses = server.watch().await.watch(requests).await.expect("opened").into_inner();
    assert!(responses.message().await.expect("no error").expect("a response").created);
    let events = responses.message().await.expect("no error").expect("a response").events;
    assert_eq!(events[0].kv.as_ref().expect("a value").mod_revision, 2, "the history is kept");
}

#[tokio::test]
async fn the_binary_behaves_as_etcd_when_invoked_as_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let etcd = folder.path().join("etcd");
    std::os::unix::fs::symlink(engram(), &etcd).expect("a link");
    let output = command(&etcd, &["--version"]).output().await.expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(text.lines().next(), Some("etcd Version: 3.7.3"));
    let data_dir = folder.path().join("data");
    let spec = MemberSpec::single(&data_dir, free_ports()).with("--snapshot-count 10000");
    let server = spec.start(&etcd).await;
    server.put("a", "1").await;
    assert!(data_dir.join("member").is_dir());
}

#[tokio::test]
async fn invalid_command_lines_exit_with_code_2_and_a_reason() {
    let cases: [(&[&str], &str); 3] = [
        (
            &["server", "--data-dri", "x"],
            "flag provided but not defined: -data-dri; did you mean --data-dir?",
        ),
        (&["server", "gateway", "start"], "`gateway` is not supported"),
        (&["sever"], "`sever` is not a command; did you mean `engram server`?"),
    ];
    for (args, reason) in cases {
        let (code, out, error) = run(args).await;
        assert_eq!((code, out.as_str()), (2, ""), "{args:?}");
        assert!(error.contains(reason), "{args:?}: {error}");
    }
}

#[tokio::test]
async fn version_and_help_are_printed() {
    let (code, out, _) = run(&["version"]).await;
    let version = concat!("engram ", env!("CARGO_PKG_VERSION"), " (etcd API 3.7.3)\n");
    assert_eq!((code, out.as_str()), (0, version));
    for args in [&["help"][..], &["--help"], &[], &["server", "--help"], &["dev", "--help"]] {
        let (code, out, _) = run(args).await;
        assert_eq!(code, 0, "{args:?}");
        assert!(out.contains("Usage"), "{args:?}: {out}");
    }
}

#[tokio::test]
async fn help_with_a_command_prints_the_help_of_that_command() {
    for command in ["cluster", "server", "apiserver", "ctl", "man"] {
        assert_eq!(run(&["help", command]).await, run(&[command, "--help"]).await, "{command}");
    }
}

#[tokio::test]
async fn a_restarted_member_ignores_bootstrap_flags_and_keeps_its_identity_and_data() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let mut spec = MemberSpec::new(folder.path(), "default", port, port + 1);
    let mut server = spec.clone().into_founder().start(engram()).await;
    server.put("a", "1").await;
    let before = server.ids().await;
    spec.name.clear();
    spec.peer_url.clear();
    for bootstrap_flags in [
        &[][..],
        &["--name=new"],
        &["--initial-cluster=old=http://127.0.0.1:1", "--initial-advertise-peer-urls=http://a:1"],
        &["--initial-cluster=default=http://127.0.0.1:1"],
        &["--initial-cluster=no URL"],
        &["--initial-cluster-state=existing", "--initial-cluster-token=new"],
        &["--discovery-srv=example.com"],
    ] {
        server.stop(Signal::TERM).await;
        let child = spec.command(engram()).args(bootstrap_flags).spawn().expect("it starts");
        server = Server::once_logged(child, port, READY).await;
        assert_eq!(server.ids().await, before, "{bootstrap_flags:?}");
        assert_eq!(server.get("a").await.as_deref(), Some("1"), "{bootstrap_flags:?}");
    }
}

mod alone {
    use super::*;

    const EXIT_TIMEOUT: Duration = Duration::from_millis(1500);

    #[tokio::test]
    async fn a_stop_under_load_loses_nothing_and_is_quick() {
        let folder = tempfile::tempdir().expect("a folder");
        let port = free_ports();
        let mut server = start_member(folder.path(), port, "").await;
        let acknowledged: Arc<Mutex<BTreeMap<String, u64>>> = Arc::default();
        let mut writers = Vec::new();
        for writer in 0..8 {
            let (mut kv, acknowledged) = (server.kv().await, Arc::clone(&acknowledged));
            writers.push(tokio::spawn(async move {
                for at in 0u64.. {
                    let key = format!("w{writer}");
                    let request = pb::PutRequest {
                        key: key.clone().into(),
                        value: at.to_string().into(),
                        ..Default::default()
                    };
                    if kv.put(request).await.is_err() {
                        return;
                    }
                    acknowledged.lock().await.insert(key, at);
                }
            }));
        }
        wait_until("all writers", async || acknowledged.lock().await.len() == 8).await;
        let (status, took) = server.stop(Signal::TERM).await;
        assert!(status.success(), "{status}");
        assert!(took < EXIT_TIMEOUT, "{took:?}");
        for writer in writers {
            writer.await.expect("it ends with the server");
        }
        let server = start_member(folder.path(), port, "").await;
        for (key, at) in acknowledged.lock().await.iter() {
            let found: u64 = server.get(key).await.expect("there").parse().expect("a number");
            assert!(found >= *at, "{key}: {found} < {at}");
        }
    }
}
