//! Tests member processes that are far apart, dead, behind a slow link, or rolled back to old data.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use proto::etcdserverpb as pb;
use rand::Rng as _;
use rustix::process::Signal;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tempfile::TempDir;
use tonic::transport::Channel;

use crate::quorum::leader;
use crate::support::*;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Three members, each of which the others reach through its own proxied link.
struct Distant {
    folder: TempDir,
    specs: Vec<MemberSpec>,
    lines: Vec<Arc<Link>>,
}

impl Distant {
    async fn new(speed: LinkSpeed, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut specs = MemberSpec::cluster(folder.path(), &[(); 3].map(|()| free_ports()));
        let mut lines = Vec::new();
        for spec in &mut specs {
            let link = Link::open(spec.port + 1).await;
            link.set_speed(speed);
            spec.peer_url = loopback_url(link.port);
            lines.push(link);
        }
        let specs = form_cluster(specs.into_iter().map(|it| it.with_log().with(&flags.join(" "))));
        Self { folder, specs, lines }
    }

    async fn start(&self, at: usize) -> Server {
        self.specs[at].start(engram()).await
    }

    /// Returns a member's log, across all its restarts.
    fn log(&self, at: usize) -> String {
        std::fs::read_to_string(self.specs[at].log()).expect("a log")
    }

    fn count(&self, at: usize, text: &str) -> usize {
        self.log(at).lines().filter(|line| line.contains(text)).count()
    }
}

/// Returns the leader and the term that each member reports.
async fn reports(clients: &mut [MaintenanceClient<Channel>]) -> Vec<(u64, u64)> {
    let mut reports = Vec::new();
    for client in clients {
        let status = client.status(pb::StatusRequest {}).await.expect("a response").into_inner();
        reports.push((status.leader, status.raft_term));
    }
    reports
}

/// Asserts that all members report the same leader and term throughout four idle seconds and ten
/// writes.
async fn keep_one_leader(speed: LinkSpeed, flags: &[&str]) {
    let distant = Distant::new(speed, flags).await;
    let members = start_members(&distant.specs).await;
    let mut clients = Vec::new();
    for member in &members {
        clients.push(member.maintenance().await);
    }
    let mut backoff = Backoff::start();
    let first = loop {
        let reports = reports(&mut clients).await;
        if reports[0].0 != 0 && reports.iter().all(|report| *report == reports[0]) {
            break reports;
        }
        backoff.pause(&format!("no agreement: {reports:?}")).await;
    };
    let mut pause = tokio::time::interval(ms(50));
    for _ in 0..80 {
        pause.tick().await;
        assert_eq!(reports(&mut clients).await, first, "at rest");
    }
    for number in 0..10 {
        members[number % 3].put("key", &number.to_string()).await;
        assert_eq!(reports(&mut clients).await, first, "after write {number}");
    }
}

/// Puts a value of random, incompressible bytes.
async fn put_noise(member: &Server, key: &str, bytes: usize) {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    let key = key.to_owned().into();
    let request = pb::PutRequest { key, value: value.into(), ..Default::default() };
    member.kv().await.put(request).await.expect("accepted");
}

#[tokio::test]
async fn dead_member_triggers_no_snapshot_and_recovers_over_a_slow_flaky_link() {
    const LARGE: u64 = 500_000;
    let distant = Distant::new(LinkSpeed::LOCAL, &["--snapshot-count=2"]).await;
    let mut members = start_members(&distant.specs).await;
    members[2].kill().await;
    for number in 0..6 {
        put_noise(&members[0], &format!("large{number}"), LARGE as usize).await;
    }
    for number in 0..4 {
        // Write small entries last, so that the few entries that the log retains are small.
        members[0].put("small", &number.to_string()).await;
    }
    // Stopping flushes the state, and the log is truncated up to the flushed index.
    for at in [0, 1] {
        assert!(members[at].stop(Signal::TERM).await.0.success());
    }
    let (first, second) = tokio::join!(distant.start(0), distant.start(1));
    let running = [first, second];
    let leads = leader(&running).await;
    running[leads].put("key", "value").await;

    // A peer is considered dead after two seconds.
    let (began, mut ticks) = (Instant::now(), tokio::time::interval(ms(100)));
    while began.elapsed() < ms(3000) {
        ticks.tick().await;
        assert_eq!(
            distant.count(leads, "saved snapshot to disk"),
            0,
            "no member could receive a snapshot"
        );
    }
    let warnings = distant.count(leads, "peer does not respond");
    assert!(warnings <= 2, "{warnings} lines, one for each start at most");

    distant.lines[2].set_speed(LinkSpeed { bytes_per_s: 2 * LARGE, ..LinkSpeed::LOCAL });
    let before = distant.lines[2].delivered_bytes();
    let brought = || distant.lines[2].delivered_bytes() - before;
    let breaks = async {
        wait_until("half of the snapshot", async || brought() > 4 * LARGE).await;
        distant.lines[2].cut();
    };
    let (late, ()) = tokio::join!(distant.start(2), breaks);
    assert_eq!(late.get("key").await.as_deref(), Some("value"));
    // The interrupted 1 MiB chunk is sent again, but not the four chunks that had arrived.
    assert!(brought() < 19 * LARGE / 2, "{} bytes for {} of data", brought(), 6 * LARGE);
    assert_eq!(distant.count(leads, "saved snapshot to disk"), 1, "the second attempt resumed");
}

#[tokio::test]
async fn rolled_back_data_directory_is_reported_with_advice_by_member_and_leader() {
    let distant = Distant::new(LinkSpeed::LOCAL, &[]).await;
    let mut members = start_members(&distant.specs).await;
    let leads = leader(&members).await;
    let set_back = (leads + 1) % 3;
    assert!(members[set_back].stop(Signal::TERM).await.0.success());
    let data_dir = distant.specs[set_back].data_dir.clone();
    let old = distant.folder.path().join("yesterday");
    let mut copy = command(Path::new("cp"), &["-a"]);
    assert_eq!(run_combined(copy.args([&data_dir, &old])).await, (0, String::new()));
    members[set_back] = distant.start(set_back).await;
    // With the third member stopped, a write commits only if this member acknowledges it.
    let third = 3 - leads - set_back;
    assert!(members[third].stop(Signal::TERM).await.0.success());
    members[leads].put("key", "today").await;
    members[third] = distant.start(third).await;
    members[set_back].kill().await;
    std::fs::remove_dir_all(&data_dir).expect("removed");
    std::fs::rename(&old, &data_dir).expect("put back");

    let (code, _, stderr) = run_to_end(&mut distant.specs[set_back].command(engram())).await;
    assert_ne!(code, 0);
    for text in ["rolled back to an older state", "Remove the member from the cluster"] {
        assert!(stderr.contains(text), "no {text:?} in:\n{stderr}");
        wait_until("the leader logs it", async || distant.log(leads).contains(text)).await;
    }
    members[leads].put("key", "tomorrow").await;
}

mod alone {
    use super::*;

    #[tokio::test]
    async fn members_60_ms_apart_keep_one_leader_with_the_default_timers() {
        keep_one_leader(LinkSpeed { delay: ms(60), ..LinkSpeed::LOCAL }, &[]).await;
    }

    #[tokio::test]
    async fn members_keep_one_leader_with_timers_tuned_for_a_jittery_round_trip() {
        let speed = LinkSpeed { delay: ms(55), jitter: ms(40), ..LinkSpeed::LOCAL };
        keep_one_leader(speed, &["--heartbeat-interval=150", "--election-timeout=1500"]).await;
    }

    #[tokio::test]
    async fn all_leases_of_a_client_are_renewed_within_a_few_round_trips() {
        const LEASES: i64 = 50;
        let speed = LinkSpeed { delay: ms(60), ..LinkSpeed::LOCAL };
        let distant = Distant::new(speed, &[]).await;
        let members = start_members(&distant.specs).await;
        for member in &members {
            let mut client = member.lease().await;
            let grants = (0..LEASES).map(|_| {
                let mut client = client.clone();
                async move { client.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await }
            });
            let ids = futures::future::join_all(grants).await.into_iter();
            let ids: Vec<i64> = ids.map(|grant| grant.expect("granted").into_inner().id).collect();
            let requests = ids.clone().into_iter().map(|id| pb::LeaseKeepAliveRequest { id });
            let began = Instant::now();
            let responses = client.lease_keep_alive(futures::stream::iter(requests)).await;
            let responses: Vec<_> = responses.expect("taken").into_inner().collect().await;
            let took = began.elapsed();
            let renewed = responses.into_iter().map(|response| response.expect("renewed"));
            assert!(renewed.map(|response| response.id).eq(ids), "in the order of the requests");
            // Sequential renewals would take at least six seconds.
            assert!(took < ms(2000), "{took:?}");
        }
    }
}
