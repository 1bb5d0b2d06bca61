//! Tests clusters of several `engram server` processes, started with etcd's flags.

use std::path::Path;
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::Channel;

use crate::support::*;

pub(crate) async fn quorum(folder: &Path, size: usize) -> Vec<Server> {
    let ports: Vec<u16> = (0..size).map(|_| free_ports()).collect();
    let specs = MemberSpec::cluster(folder, &ports).into_iter().map(MemberSpec::with_log);
    let members = start_members(&Vec::from_iter(specs)).await;
    // A member is ready when it has applied its own client URLs; the others do so a moment later.
    let mut backoff = Backoff::start();
    for member in &members {
        while member_list(member).await.iter().any(|known| known.client_urls.is_empty()) {
            backoff.pause("a member's client URLs stay unknown").await;
        }
    }
    members
}

async fn member_list(member: &Server) -> Vec<pb::Member> {
    let mut client = ClusterClient::new(member.channel().await);
    client.member_list(pb::MemberListRequest::default()).await.expect("a list").into_inner().members
}

#[tokio::test]
async fn an_initial_member_that_never_started_is_listed_by_name() {
    let folder = tempfile::tempdir().expect("a folder");
    let ports = [free_ports(), free_ports(), free_ports()];
    let members = start_members(&MemberSpec::cluster(folder.path(), &ports)[..2]).await;
    let mut names: Vec<_> =
        member_list(&members[0]).await.into_iter().map(|known| known.name).collect();
    names.sort();
    assert_eq!(names, ["n0", "n1", "n2"]);
}

/// Returns the index of the member that is the leader.
pub(crate) async fn leader(members: &[Server]) -> usize {
    let mut backoff = Backoff::start();
    loop {
        for (at, member) in members.iter().enumerate() {
            let status = member.status().await;
            if status.leader == status.header.expect("a header").member_id {
                return at;
            }
        }
        backoff.pause("no member is the leader").await;
    }
}

#[tokio::test]
async fn three_healthy_members_log_no_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = quorum(folder.path(), 3).await;
    for (at, member) in members.iter().enumerate() {
        member.put("a", &at.to_string()).await;
        let mut maintenance = member.maintenance().await;
        maintenance.defragment(pb::DefragmentRequest {}).await.expect("it is done");
    }
    let compaction = pb::CompactionRequest { revision: 3, physical: true };
    members[0].kv().await.compact(compaction).await.expect("it is done");
    let led = leader(&members).await;
    members.swap(led, 2);
    // The leader stops last: it looks for a successor and finds none.
    for member in &mut members {
        let (status, _) = member.stop(Signal::TERM).await;
        assert!(status.success(), "{status}");
    }
    for at in 0..3 {
        let log = std::fs::read_to_string(folder.path().join(format!("n{at}.log")));
        let log = log.expect("a log");
        assert!(log.contains("closed etcd server"), "it is whole:\n{log}");
        let errors: Vec<_> =
            log.lines().filter(|line| line.contains(r#""level":"error""#)).collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }
}

#[tokio::test]
async fn a_five_member_cluster_survives_the_loss_of_two_members() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = quorum(folder.path(), 5).await;
    members[4].put("a", "1").await;
    for _ in 0..2 {
        let at = leader(&members).await;
        members.remove(at).kill().await;
        // The remaining members must elect a new leader before they can serve requests.
        leader(&members).await;
    }
    members[0].put("a", "2").await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("2"));
}

mod alone {
    use super::*;

    /// The time within which a stopped leader must exit.
    const EXIT_TIMEOUT: Duration = Duration::from_millis(1500);

    /// The time within which a leadership transfer must produce a new leader.
    const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

    #[tokio::test]
    async fn a_stopped_leader_transfers_leadership_and_exits_in_time() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut members = quorum(folder.path(), 3).await;
        members[0].put("a", "1").await;
        let mut old = members.remove(leader(&members).await);
        let (status, took) = old.stop(Signal::TERM).await;
        assert!(status.success(), "{status}");
        assert!(took < EXIT_TIMEOUT, "the leader took {took:?} to end");
        let began = Instant::now();
        members[0].put("a", "2").await;
        assert!(began.elapsed() < EXIT_TIMEOUT, "no leader for {:?}", began.elapsed());
        assert_eq!(members[1].get("a").await.as_deref(), Some("2"));
    }

    /// Returns the leader and term that a member reports, over an existing connection.
    async fn status(client: &mut MaintenanceClient<Channel>) -> (u64, u64) {
        let status = client.status(pb::StatusRequest {}).await.expect("a status").into_inner();
        (status.leader, status.raft_term)
    }

    #[tokio::test]
    async fn a_stopped_leader_is_replaced_within_half_a_second_in_the_next_term() {
        let mut took = Vec::new();
        // Allow three attempts, because other load on the machine may delay one or two.
        while took.iter().all(|took| *took >= TRANSFER_TIMEOUT) {
            assert!(took.len() < 3, "the next leaders took {took:?}");
            took.push(handover().await);
        }
    }

    /// Returns the time from sending SIGTERM to the leader until another member is the leader.
    async fn handover() -> Duration {
        let folder = tempfile::tempdir().expect("a folder");
        let mut members = quorum(folder.path(), 3).await;
        let mut old = members.remove(leader(&members).await);
        let mut other = members[0].maintenance().await;
        let (before, term) = status(&mut other).await;
        let began = Instant::now();
        old.signal(Signal::TERM);
        let mut pause = tokio::time::interval(Duration::from_millis(5));
        let (took, next_term) = loop {
            let (now, term) = status(&mut other).await;
            if now != before && now != 0 {
                break (began.elapsed(), term);
            }
            assert!(began.elapsed() < TIMEOUT, "no new leader");
            pause.tick().await;
        };
        assert_eq!(next_term, term + 1);
        let status = old.wait_for_exit().await;
        assert!(status.success(), "{status}");
        took
    }
}
