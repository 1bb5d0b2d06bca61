//! Tests a cluster that archives to an S3 server, while leaders die and the bucket fails.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use proto::etcdserverpb as pb;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::net::TcpListener;
use tonic::transport::Channel;

use super::*;
use crate::quorum::leader;

const WORKS: u8 = 0;
const LOSES_REQUESTS: u8 = 1;
/// The server carries a request out, but the client does not learn that.
const LOSES_RESPONSES: u8 = 2;
/// Snapshots move to a storage class such as Glacier after [`READABLE_MS`].
const FREEZES_OLD_SNAPSHOTS: u8 = 3;
const READABLE_MS: i64 = 3000;
const FORBIDS_DELETION: u8 = 4;

/// The requests that a proxy has seen while it forbids deletions.
static DELETIONS: AtomicUsize = AtomicUsize::new(0);
static SNAPSHOT_READS: AtomicUsize = AtomicUsize::new(0);

/// Starts an S3 server behind a proxy that has the given fault. Returns it with the archive's URL.
async fn start_bucket(shell: &Shell, fault: Arc<AtomicU8>) -> (Server, String) {
    let (program, port) = (
        rig::peers_with(&["start-s3"]).join("start-s3"),
        rig::free_port_with(&[1, 2, 3, 4, 5, 6, 7]).expect("free ports"),
    );
    let mut start = command(&program, &["s3", &port.to_string()]);
    start.current_dir(&shell.0).envs(CREDENTIALS).env("PATH", "/usr/bin:/bin");
    let server = Server::once_logged(start.spawn().expect("it starts"), port, "S3 is ready").await;
    let link = Link::with_filter(port, move |direction, bytes| {
        match (fault.load(Ordering::Relaxed), direction) {
            (LOSES_REQUESTS, Direction::Request) | (LOSES_RESPONSES, Direction::Response) => {
                LinkAction::Close
            }
            (fault, _) if is_forbidden(fault, bytes) => {
                LinkAction::Reply(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n")
            }
            _ => LinkAction::Forward,
        }
    });
    (server, format!("s3://backups/a/b?endpoint={}", loopback_url(link.await.port)))
}

fn is_forbidden(fault: u8, request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    let Some((method, rest)) = text.split_once(' ') else { return false };
    let path = rest.split(' ').next().unwrap_or_default();
    let snapshot = Some(path).filter(|it| method == "GET" && it.contains("/snapshots/"));
    let time_ms = snapshot.and_then(|it| it.rsplit('-').next()?.parse::<i64>().ok());
    match fault {
        FREEZES_OLD_SNAPSHOTS => time_ms.is_some_and(|it| it + READABLE_MS < archive::now_ms()),
        FORBIDS_DELETION => {
            let is_deletion = method == "DELETE" || path.contains("?delete");
            DELETIONS.fetch_add(is_deletion.into(), Ordering::Relaxed);
            SNAPSHOT_READS.fetch_add(snapshot.is_some().into(), Ordering::Relaxed);
            is_deletion
        }
        _ => false,
    }
}

/// Makes a few random changes, and returns the hash after them. No compaction can follow at the
/// revision of that hash, because each round begins with a put.
async fn change_and_hash(
    channel: Channel,
    random: &mut StdRng,
    key: String,
) -> Result<pb::HashKvResponse, tonic::Status> {
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    let lease = leases.lease_grant(pb::LeaseGrantRequest { id: 0, ttl: 2 }).await?.into_inner().id;
    let put = |key: String, lease| pb::PutRequest {
        value: key.clone().into(),
        key: key.into(),
        lease,
        ..Default::default()
    };
    let revision = kv.put(put(key, 0)).await?.into_inner().header.expect("a header").revision;
    let puts = [0, 0, lease, lease]
        .map(|lease| (kv.clone(), put(format!("k{}", random.random_range(0..40)), lease)));
    join_all(puts.map(async |(mut kv, put)| kv.put(put).await)).await;
    let range = pb::DeleteRangeRequest { key: "k1".into(), range_end: "k3".into(), prev_kv: false };
    match random.random_range(0..10) {
        0 => _ = kv.compact(pb::CompactionRequest { revision, physical: false }).await?,
        1 => _ = kv.delete_range(range).await?,
        2 => _ = leases.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await?,
        _ => {}
    }
    Ok(MaintenanceClient::new(channel)
        .hash_kv(pb::HashKvRequest { revision: 0 })
        .await?
        .into_inner())
}

#[tokio::test]
#[ignore = "needs seaweedfs"]
async fn a_hundred_revisions_restore_to_their_hashes_despite_killed_leaders_and_a_failing_bucket() {
    let (shell, fault, ports) =
        (Shell::new(), Arc::new(AtomicU8::new(WORKS)), [(); 3].map(|()| free_ports()));
    let (_s3, url) = start_bucket(&shell, Arc::clone(&fault)).await;
    let flags = format!("--backup-url={url} --backup-snapshot-interval=4s");
    let mut members = join_all((0..3).map(|at| shell.member(&ports, at, &flags))).await;
    shell.until(&format!("backup list {url}"), "TIMELINE").await;
    shell.fails(&format!("backup list {}", url.replace("backups", "none")), "(NoSuchBucket)").await;
    let channels = join_all(members.iter().map(Server::channel)).await;
    let (mut random, mut hashes, rounds) = (StdRng::seed_from_u64(1), Vec::new(), Cell::new(0));
    let load = async {
        loop {
            let (channel, key) = (
                channels.choose(&mut random).unwrap().clone(),
                format!("acknowledged/{}/", hashes.len()),
            );
            hashes.extend(change_and_hash(channel, &mut random, key).await);
            rounds.set(hashes.len());
            pause(Duration::from_millis(30)).await;
        }
    };
    let write_more = async || {
        let before = rounds.get();
        wait_until("writes", async || rounds.get() > before + 20).await;
    };
    let wait_for_archive = async |member: &Server| {
        let revision = member.status().await.header.unwrap().revision;
        shell
            .until(
                &format!("backup restore {url} --revision={revision} --output={}", now()),
                "found revision",
            )
            .await;
    };
    let faults = async {
        for next in [WORKS, LOSES_REQUESTS, LOSES_RESPONSES] {
            fault.store(next, Ordering::Relaxed);
            write_more().await;
            let at = leader(&members).await;
            members[at].kill().await;
            write_more().await;
            fault.store(WORKS, Ordering::Relaxed);
            wait_for_archive(&members[(at + 1) % 3]).await;
            members[at] = shell.member(&ports, at, &flags).await;
        }
    };
    tokio::select! { () = load => {}, () = faults => {} }
    members[0].put("last", "").await;
    wait_for_archive(&members[0]).await;
    drop(members);
    check_restores(&shell, &url, &hashes, random).await;
}

async fn check_restores(
    shell: &Shell,
    url: &str,
    hashes: &[pb::HashKvResponse],
    mut random: StdRng,
) {
    assert_eq!(
        shell.ok(&format!("backup list --verify {url}")).await.lines().count(),
        2,
        "one range without a gap"
    );

    for live in hashes.sample(&mut random, 100) {
        let revision = live.hash_revision;
        shell
            .ok(&format!(
                "backup restore {url} --revision={revision} --keep-revision --data-dir=r{revision}"
            ))
            .await;
        let restored = shell.ok(&format!("util hashkv r{revision}")).await;
        assert_eq!(
            restored.trim(),
            format!("{}, {revision}, {}", live.hash, live.compact_revision)
        );
    }
    shell.ok(&format!("backup restore {url} --data-dir=latest")).await;
    let keys = shell.ok("util dump state --data-dir=latest").await;
    assert!(
        hashes.len() > 100
            && (0..hashes.len()).all(|at| keys.contains(&format!("acknowledged/{at}/")))
    );
}

#[tokio::test]
#[ignore = "needs seaweedfs"]
async fn pruning_continues_if_the_bucket_makes_old_snapshots_unreadable() {
    let shell = Shell::new();
    let (_s3, url) = start_bucket(&shell, Arc::new(AtomicU8::new(FREEZES_OLD_SNAPSHOTS))).await;
    let flags = format!("--backup-url={url} --backup-snapshot-interval=1s --backup-retention=6s");
    let member = shell.member(&[free_ports()], 0, &flags).await;
    shell.until(&format!("backup list {url}"), "TIMELINE").await;
    wait_until("the pruning", async || {
        member.put("key", "value").await;
        let restore = format!("backup restore {url} --revision=1 --output={}", now());
        shell.run(&restore).await.1.contains("before the first point")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs seaweedfs"]
async fn a_rejected_deletion_does_not_download_the_snapshot_again() {
    let shell = Shell::new();
    let (_s3, url) = start_bucket(&shell, Arc::new(AtomicU8::new(FORBIDS_DELETION))).await;
    let flags = format!("--backup-url={url} --backup-retention=2s");
    let member = shell.member(&[free_ports()], 0, &flags).await;
    shell.until(&format!("backup list {url}"), "TIMELINE").await;
    member.put("key", "value").await;
    wait_until("six attempts", async || DELETIONS.load(Ordering::Relaxed) >= 6).await;
    // The start of the member can cause further snapshots.
    assert!((1..=4).contains(&SNAPSHOT_READS.load(Ordering::Relaxed)));
}

#[tokio::test]
async fn a_bucket_that_hangs_delays_no_write_and_is_reported() {
    let (shell, ports, silent) =
        (Shell::new(), [free_ports()], TcpListener::bind("127.0.0.1:0").await.unwrap());
    let flags = format!(
        "--backup-url=s3://b?endpoint=http://{} --backup-buffer-bytes=1048576",
        silent.local_addr().unwrap()
    );
    let mut member = shell.member(&ports, 0, &flags).await;
    for _ in 0..20 {
        member.put("large", &"x".repeat(500_000)).await;
    }
    shell
        .until(
            &format!("ctl --endpoints=127.0.0.1:{} doctor", ports[0]),
            "the shared archive of n0 lacks the last",
        )
        .await;
    assert!(member.stop(rustix::process::Signal::TERM).await.0.success());
}

#[tokio::test]
async fn a_planned_stop_does_not_wait_for_the_retries_of_a_bucket() {
    const BUSY: &[u8] = b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    static REQUESTS: AtomicUsize = AtomicUsize::new(0);
    let (shell, silent) = (Shell::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let link = Link::with_filter(silent.local_addr().unwrap().port(), |_, _| {
        REQUESTS.fetch_add(1, Ordering::Relaxed);
        LinkAction::Reply(BUSY)
    });
    let flags = format!("--backup-url=s3://b?endpoint={}", loopback_url(link.await.port));
    let mut member = shell.member(&[free_ports()], 0, &flags).await;
    member.put("key", "value").await;
    wait_until("retries", async || REQUESTS.load(Ordering::Relaxed) > 3).await;
    // The retries last for two minutes.
    let stop = member.stop(rustix::process::Signal::TERM);
    assert!(tokio::time::timeout(Duration::from_secs(60), stop).await.unwrap().0.success());
}

/// Archives a snapshot of several parts and a later change, and restores them.
async fn check_large_restore(shell: &Shell, url: &str, variables: &[(&str, &str)]) {
    let (ports, mut random) = ([free_ports()], StdRng::seed_from_u64(1));
    let prepare = |line: &str| {
        let mut command = shell.command(line);
        command.envs(variables.iter().copied());
        command
    };
    let mut member = shell.member(&ports, 0, "").await;
    for key in 0..12 {
        member.put(&key.to_string(), &Alphanumeric.sample_string(&mut random, 1 << 20)).await;
    }
    member.stop(rustix::process::Signal::TERM).await;
    let child = prepare(&format!("{} --backup-url={url}", member_line(&ports, 0))).spawn();
    let mut member = Server::once_logged(child.expect("it starts"), ports[0], READY).await;
    let list = format!("backup list {url}");
    wait_until("a snapshot", async || {
        run_combined(&mut prepare(&list)).await.1.contains("TIMELINE")
    })
    .await;
    member.put("last", "change").await;
    member.stop(rustix::process::Signal::TERM).await;
    let restore = format!("backup restore {url} --keep-revision --data-dir=restored");
    let (code, output) = run_combined(&mut prepare(&restore)).await;
    assert_eq!(code, 0, "{output}");
    assert_eq!(shell.ok("util hashkv restored").await, shell.ok("util hashkv n0.etcd").await);
}

#[tokio::test]
#[ignore = "needs seaweedfs"]
async fn a_large_store_is_restored_from_seaweedfs() {
    let shell = Shell::new();
    let (_s3, url) = start_bucket(&shell, Arc::new(AtomicU8::new(WORKS))).await;
    check_large_restore(&shell, &url, &[]).await;
}

#[tokio::test]
#[ignore = "needs rclone"]
async fn a_large_store_is_restored_from_rclone_with_a_self_signed_certificate() {
    let (shell, port, key) = (
        Shell::new(),
        free_ports(),
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    let mut wanted = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    // `openssl req -x509` marks its certificate as a CA.
    wanted.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    std::fs::write(shell.path("s3.crt"), wanted.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(shell.path("s3.key"), key.serialize_pem()).unwrap();
    std::fs::create_dir_all(shell.path("s3/backups")).unwrap();
    let [(_, id), (_, secret)] = CREDENTIALS;
    let line = format!(
        "serve s3 s3 --addr=127.0.0.1:{port} --cert=s3.crt --key=s3.key --auth-key={id},{secret} \
         --config=/dev/null --cache-dir=cache"
    );
    let program = rig::peers_with(&["rclone"]).join("rclone");
    let child = command(&program, &Vec::from_iter(line.split(' '))).current_dir(&shell.0).spawn();
    let _s3 = Server::once_logged(child.expect("it starts"), port, "Starting s3 server").await;
    let url = format!("s3://backups/a/b?endpoint=https://127.0.0.1:{port}");
    shell.fails(&format!("backup list {url}"), "certificate").await;
    // A bundle for other servers does not hide the system's CAs.
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap().cert.pem();
    std::fs::write(shell.path("other.crt"), other).unwrap();
    let variables = [("SSL_CERT_FILE", "s3.crt"), ("AWS_CA_BUNDLE", "other.crt")];
    check_large_restore(&shell, &url, &variables).await;
}
