//! Tests that a member's vote survives a crash, and that a member that has lost its vote does not
//! start.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engram_raft::StartError;
use engram_raft::log::{Log, LogEntry, LogFiles, LogLimits, LogOwner, LogStart, MemoryLogFiles};
use prost::Message as _;
use raft_proto::peer;
use store::engine::MemoryEngines;

use crate::cluster::{TestCluster, sleep_virtual};

/// A log entry with its payload left encoded.
#[derive(Clone)]
struct RawEntry {
    term: u64,
    index: u64,
    message: Bytes,
}

impl LogEntry for RawEntry {
    fn term(&self) -> u64 {
        self.term
    }

    fn index(&self) -> u64 {
        self.index
    }

    fn encoded_len(&self) -> usize {
        self.message.len()
    }

    fn encode(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.message);
    }

    fn bytes(&self) -> usize {
        self.message.len()
    }

    fn decode(message: Bytes) -> Option<Self> {
        let entry = raft_proto::log::Entry::decode(message.clone()).ok()?;
        Some(RawEntry { term: entry.term, index: entry.index, message })
    }
}

/// Returns a copy of the log directory with the same entries, but with all votes replaced by
/// `vote`.
fn with_vote(files: &MemoryLogFiles, owner: LogOwner, vote: Option<Bytes>) -> MemoryLogFiles {
    let limits = LogLimits { segment_bytes: 256 << 10, ..LogLimits::default() };
    let open = |files: MemoryLogFiles| {
        let (log, driver, _) =
            Log::<RawEntry>::open(Arc::new(files), owner, limits, LogStart::default())
                .expect("sound");
        (log, driver)
    };
    let left = MemoryLogFiles::new();
    for name in files
        .list()
        .expect("a list")
        .iter()
        .filter(|name| !name.ends_with(".log") && *name != "newest-segment")
    {
        if let Some(content) = files.read_file(name).expect("read") {
            left.write_file(name, &content).expect("written");
        }
    }
    let (before, _driver) = open(files.fork(|| true));
    let entries = before.read(before.first_index(), u64::MAX, usize::MAX).expect("sound entries");
    assert!(entries.iter().any(|entry| entry.term > 0), "a log with entries of a leader");
    let (log, mut driver) = open(left.clone());
    if let Some(vote) = vote {
        log.save_vote(vote, Box::new(drop)).expect("taken");
    }
    log.append(entries, Box::new(drop)).expect("they follow one another");
    driver.step_untimed();
    driver.run_idle_work();
    left
}

/// Sends a vote request to `voter` on behalf of `candidate`, and returns whether the vote was
/// granted.
async fn request_vote(cluster: &TestCluster, candidate: usize, voter: usize, term: u64) -> bool {
    let hello = async |number: usize| {
        let handler = cluster.consensus(number).peer_handler();
        handler.hello(peer::HelloRequest::default()).await.expect("a response")
    };
    let (of, to) = (hello(candidate).await, hello(voter).await);
    let header = peer::PeerHeader {
        cluster_id: of.cluster_id,
        from_member_id: of.member_id,
        to_member_id: to.member_id,
        from_identity: of.identity,
        to_identity: to.identity,
        from_leader: false,
    };
    let request = peer::VoteRequest {
        header: Some(header),
        vote: Some(peer::Vote { term, voted_for: of.member_id, committed: false }),
        last_log_id: Some(peer::LogId { term: term - 1, index: 1000 }),
        leadership_transfer: true,
    };
    let response = cluster.consensus(voter).peer_handler().vote(request).await.expect("a response");
    response.vote_granted
}

#[tokio::test(start_paused = true)]
async fn vote_survives_a_crash_and_a_member_with_a_lost_vote_does_not_start() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let voter = cluster.follower().await;
    let third = 3 - leader - voter;
    cluster.put(leader, "key", "value").await.expect("accepted");
    cluster.assert_consistent().await;
    cluster.isolate(voter);
    sleep_virtual(Duration::from_secs(5)).await;
    let term = cluster.consensus(voter).leadership().term + 50;
    assert!(request_vote(&cluster, leader, voter, term).await, "the voter has not voted yet");
    assert!(!request_vote(&cluster, third, voter, term).await, "a second vote in one term");
    cluster.kill(voter).await;
    cluster.start(voter).await.expect("the member starts again");
    cluster.isolate(voter);
    assert!(!request_vote(&cluster, third, voter, term).await, "a second vote in one term");
    // The log has its entries but has lost its vote, and there is no state that records a term.
    let (cluster_id, id) = cluster.consensus(voter).ids();
    let owner = LogOwner { cluster_id: cluster_id.0, member_id: id.0 };
    cluster.kill(voter).await;
    let intact = cluster.nodes[voter].files.clone();
    let old = encode_test_vote(0);
    for (vote, text) in [(None, "there is no vote in it"), (Some(old), "is from term 0 in it")] {
        cluster.nodes[voter].files = with_vote(&intact, owner, vote);
        cluster.nodes[voter].engines = MemoryEngines::new();
        let error = cluster.start(voter).await.expect_err("it must not vote again");
        assert!(matches!(error, StartError::LogDamaged(_)), "{error:?}");
        let error = error.to_string();
        assert!(error.contains(text) && error.contains("must be replaced"), "{error}");
    }
    cluster.network.restore_all_links();
    cluster.put(leader, "key", "again").await.expect("two of three still agree");
}

/// Encodes a vote in the on-disk format: version 1, the term, the candidate's ID and the committed
/// flag.
fn encode_test_vote(term: u64) -> Bytes {
    [&[1][..], &term.to_le_bytes(), &7u64.to_le_bytes(), &[0]].concat().into()
}
