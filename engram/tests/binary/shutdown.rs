//! Tests that shutdown works as in etcd: which events stop a member and which do not, and how much
//! TTL leases keep.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;

use proto::etcdserverpb as pb;
use rustix::process::Signal;

use crate::support::*;

/// Starts a member with SIGHUP at its default, as under a terminal, or ignored, as under `nohup`.
async fn with_hang_up(option: &str, data_dir: &Path, port: u16) -> Server {
    let mut env = command(Path::new("/usr/bin/env"), &[option]);
    env.arg(engram()).arg("server").args(MemberSpec::single(data_dir, port).flags());
    Server::once_logged(env.spawn().expect("it starts"), port, READY).await
}

#[tokio::test]
async fn member_survives_the_signals_that_go_programs_ignore() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let mut process = with_hang_up("--default-signal=HUP", folder.path(), port).await;
    for signal in [Signal::USR1, Signal::USR2, Signal::ALARM, Signal::XFSZ, Signal::PIPE] {
        process.signal(signal);
        process.put("a", "1").await;
    }
    let (status, _) = process.stop(Signal::HUP).await;
    assert!(status.success(), "a hang-up ends it cleanly: {status}");
    let mut process = with_hang_up("--ignore-signal=HUP", folder.path(), port).await;
    process.signal(Signal::HUP);
    assert_eq!(process.get("a").await.as_deref(), Some("1"), "nohup keeps it alive");
    process.signal(Signal::TERM);
    let (status, _) = process.stop(Signal::TERM).await;
    assert!(status.success(), "two simultaneous signals count as one: {status}");
}

/// Starts a member whose log goes to `stderr`, and waits until it accepts connections.
async fn with_log_to(stderr: Stdio, data_dir: &Path) -> Server {
    let port = free_ports();
    let mut command = MemberSpec::single(data_dir, port).command(engram());
    let child = command.stderr(stderr).spawn().expect("it starts");
    let mut process = Server { child, port };
    let mut backoff = Backoff::start();
    while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
        let ended = process.child.try_wait().expect("its status is readable");
        assert!(ended.is_none(), "it ended: {ended:?}");
        backoff.pause("it does not serve").await;
    }
    process
}

/// Makes a member write log lines, and checks that it keeps serving and then stops cleanly.
async fn assert_survives_logging(process: &mut Server) {
    let mut maintenance = process.maintenance().await;
    for _ in 0..3 {
        process.put("a", "1").await;
        maintenance.defragment(pb::DefragmentRequest {}).await.expect("done");
    }
    assert_eq!(process.get("a").await.as_deref(), Some("1"));
    let (status, _) = process.stop(Signal::TERM).await;
    assert!(status.success(), "{status}");
}

#[tokio::test]
async fn member_keeps_serving_when_its_log_cannot_be_written() {
    let folder = tempfile::tempdir().expect("a folder");
    let full = File::options().write(true).open("/dev/full").expect("Linux has it");
    let mut process = with_log_to(full.into(), &folder.path().join("full")).await;
    assert_survives_logging(&mut process).await;

    let (mut reader, writer) = std::io::pipe().expect("a pipe");
    let mut process = with_log_to(writer.into(), &folder.path().join("gone")).await;
    reader.read_exact(&mut [0; 16]).expect("it writes a log line");
    drop(reader);
    assert_survives_logging(&mut process).await;
}

async fn time_left(process: &Server, id: i64) -> i64 {
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let response = process.lease().await.lease_time_to_live(request).await;
    response.expect("a response").into_inner().ttl
}

#[tokio::test]
async fn lease_keeps_its_remaining_ttl_after_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let mut process = start_member(folder.path(), port, "").await;
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 30 };
    process.lease().await.lease_grant(grant).await.expect("granted");
    wait_until("five seconds pass", async || time_left(&process, 7).await <= 25).await;
    process.stop(Signal::TERM).await;
    let process = start_member(folder.path(), port, "").await;
    // A second is added for the time in which no client could renew the lease.
    let left = time_left(&process, 7).await;
    assert!((1..=26).contains(&left), "{left} of 30 seconds");
}
