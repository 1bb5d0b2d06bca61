//! Sends invalid requests to the peer port: from another cluster, for another member, with maximal
//! terms and indexes, above the size limits, or with invalid snapshots. Also sends requests from a
//! removed member.
//!
//! Invariants: each request is rejected with the expected message, and the member keeps its role,
//! its term and its keys.
//!
//! Must not know: how consensus works.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use peer_service::peer_client::PeerClient;
use proto::etcdserverpb as pb;
use raft_proto::log::{Blank, Entry, entry};
use raft_proto::peer::{self, snapshot_chunk::Part};
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use tonic::Status;
use tonic::transport::Channel;

use super::{BadInputOutcome, guard, start_fresh};
use crate::process::{Member, POLL, Programs, ServerKind, cluster, dial};

/// The maximum memory growth that one case may cause. It is less than the size of the largest
/// message.
const CASE_BYTES_MAX: u64 = 64 << 20;

/// The time within which the member discards a broken snapshot transfer.
const BUSY_FOR: Duration = Duration::from_secs(10);

/// The kind of invalid peer request to send.
#[derive(Debug, Clone, Copy)]
enum InvalidPeerRequest {
    NoHeader,
    OtherCluster,
    OtherMember,
    FromItself,
    ShortIdentity,
    VoteOfLastTerm,
    LeaderOfLastTerm,
    AfterLastIndex,
    CommitOfLastIndex,
    EntryOfLastIndex,
    EntriesWithGap,
    EntryWithoutKind,
    TooLarge,
    SnapshotWithoutBegin,
    SnapshotOutside,
    SnapshotOfNoFile,
    SnapshotAltered,
    SnapshotBrokenOff,
    ProposeNothing,
}

const CASES: &[(&str, InvalidPeerRequest, &str)] = &[
    ("a call without a header", InvalidPeerRequest::NoHeader, "FailedPrecondition: *no header"),
    (
        "a call of another cluster",
        InvalidPeerRequest::OtherCluster,
        "FailedPrecondition: *call for cluster 1 reached cluster *",
    ),
    ("a call for another member", InvalidPeerRequest::OtherMember, "FailedPrecondition: *"),
    (
        "a call in the member's own name",
        InvalidPeerRequest::FromItself,
        "FailedPrecondition: *a second member * is running",
    ),
    (
        "a call without a data directory",
        InvalidPeerRequest::ShortIdentity,
        "FailedPrecondition: *names no data directory",
    ),
    (
        "a vote in the maximum term",
        InvalidPeerRequest::VoteOfLastTerm,
        "Aborted: *malformed message: the term 18446744073709551615 is out of range",
    ),
    (
        "a leader of the maximum term",
        InvalidPeerRequest::LeaderOfLastTerm,
        "Aborted: *malformed message: the term 18446744073709551615 is out of range",
    ),
    (
        "entries after the maximum index",
        InvalidPeerRequest::AfterLastIndex,
        "Aborted: *malformed message: the index 18446744073709551615 is out of range",
    ),
    (
        "a commit of the maximum index",
        InvalidPeerRequest::CommitOfLastIndex,
        "Aborted: *malformed message: the index 18446744073709551615 is out of range",
    ),
    (
        "an entry at the maximum index",
        InvalidPeerRequest::EntryOfLastIndex,
        "Aborted: *malformed message: entries with non-consecutive indexes",
    ),
    (
        "entries with a gap",
        InvalidPeerRequest::EntriesWithGap,
        "Aborted: *malformed message: entries with non-consecutive indexes",
    ),
    (
        "an entry of an unknown kind",
        InvalidPeerRequest::EntryWithoutKind,
        "Aborted: *malformed message: an entry of an unknown kind",
    ),
    ("an append of 120 MiB", InvalidPeerRequest::TooLarge, "OutOfRange: *"),
    (
        "a snapshot without a beginning",
        InvalidPeerRequest::SnapshotWithoutBegin,
        "Aborted: *malformed message: a snapshot without a header",
    ),
    (
        "a snapshot with a file outside of its folder",
        InvalidPeerRequest::SnapshotOutside,
        "Aborted: *",
    ),
    (
        "a snapshot chunk that belongs to no file",
        InvalidPeerRequest::SnapshotOfNoFile,
        "Aborted: *malformed message: a snapshot chunk of an unknown file",
    ),
    (
        "a snapshot with an altered chunk",
        InvalidPeerRequest::SnapshotAltered,
        "Aborted: *a snapshot chunk does not match its checksum",
    ),
    (
        "a truncated snapshot stream",
        InvalidPeerRequest::SnapshotBrokenOff,
        "Aborted: *the snapshot stream ended early",
    ),
    (
        "a proposal without a command",
        InvalidPeerRequest::ProposeNothing,
        "Aborted: *malformed message: no command",
    ),
];

/// Runs all peer port cases.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let mut member = start_fresh(programs, ServerKind::Engram, &folder.join("one"), &[]).await?;
    let mut fake_peer = FakePeer::connect(&member, 0x5742).await?;
    for (name, send, expected) in CASES {
        let result = run_case(&member, &mut fake_peer, *send, expected).await;
        outcome.check(57, name, result);
    }
    let left = std::fs::read_dir(folder)?.count();
    let result =
        (left == 1).then_some(()).ok_or(format!("{left} files beside the member's folder"));
    outcome.check(57, "nothing is written outside of the member's folder", result);
    member.kill()?;
    let result = removed_member(programs, &folder.join("three")).await;
    outcome.check(57, "a vote for a member that was removed", result);
    Ok(())
}

async fn run_case(
    member: &Member,
    fake_peer: &mut FakePeer,
    send: InvalidPeerRequest,
    expected: &str,
) -> Result<()> {
    let before = guard::before(member).await?;
    let term = term(member).await?;
    let deadline = Instant::now() + BUSY_FOR;
    let reply = loop {
        let reply = fake_peer.send(send).await;
        let reply = reply.err().map_or_else(
            || "it was accepted".to_owned(),
            |status| format!("{:?}: {}", status.code(), status.message()),
        );
        // Retry while the member is still discarding the previous snapshot transfer.
        if Instant::now() > deadline || !reply.contains("is being received") {
            break reply;
        }
        crate::pause::pause(POLL).await;
    };
    ensure!(rig::glob(expected, &reply), "expected {expected}, got {reply}");
    put(member).await.context("a put afterwards")?;
    ensure!(self::term(member).await? == term, "the term has changed");
    guard::after(member, before.with_pairs_of(member).await?, CASE_BYTES_MAX).await
}

/// Returns a member's Raft term, read from a response header.
pub(super) async fn term(member: &Member) -> Result<u64> {
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let header = kv.range(range).await?.into_inner().header.context("a header")?;
    Ok(header.raft_term)
}

pub(super) async fn put(member: &Member) -> Result<()> {
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    kv.put(pb::PutRequest { key: "a".into(), value: "b".into(), ..Default::default() }).await?;
    Ok(())
}

/// A client that knows a member's cluster and poses as one of its peers.
pub(super) struct FakePeer {
    pub(super) client: PeerClient<Channel>,
    pub(super) header: peer::PeerHeader,
    pub(super) leader: peer::Vote,
}

impl FakePeer {
    pub(super) async fn connect(member: &Member, id: u64) -> Result<Self> {
        let url =
            member.arguments().iter().find_map(|flag| flag.strip_prefix("--listen-peer-urls="));
        let channel = dial(url.context("a peer URL")?).await?;
        let mut client = PeerClient::new(channel).max_encoding_message_size(usize::MAX);
        let hello = client.hello(peer::HelloRequest::default()).await?.into_inner();
        let header = peer::PeerHeader {
            cluster_id: hello.cluster_id,
            from_member_id: id,
            to_member_id: hello.member_id,
            from_identity: Bytes::from_static(&[7; 16]),
            to_identity: hello.identity,
            from_leader: false,
        };
        let term = term(member).await?;
        let leader = peer::Vote { term, voted_for: id, committed: true };
        Ok(Self { client, header, leader })
    }

    fn append(&self) -> peer::AppendRequest {
        let (header, vote) = (Some(self.header.clone()), Some(self.leader));
        peer::AppendRequest { header, vote, ..Default::default() }
    }

    fn vote(&self) -> peer::VoteRequest {
        let vote = peer::Vote { term: self.leader.term, committed: false, ..self.leader };
        let header = Some(self.header.clone());
        peer::VoteRequest { header, vote: Some(vote), ..Default::default() }
    }

    /// Sends an invalid request. *Errors*: the status with which the member rejects it.
    async fn send(&mut self, send: InvalidPeerRequest) -> Result<(), Status> {
        match send {
            InvalidPeerRequest::NoHeader
            | InvalidPeerRequest::OtherCluster
            | InvalidPeerRequest::OtherMember
            | InvalidPeerRequest::FromItself
            | InvalidPeerRequest::ShortIdentity => self.send_as_another(send).await,
            InvalidPeerRequest::VoteOfLastTerm => {
                let vote = peer::Vote { term: u64::MAX, committed: false, ..self.leader };
                let request = peer::VoteRequest { vote: Some(vote), ..self.vote() };
                self.client.vote(request).await.map(drop)
            }
            InvalidPeerRequest::ProposeNothing => {
                let header = Some(self.header.clone());
                let propose = peer::ProposeRequest { header, ..Default::default() };
                self.client.propose(propose).await.map(drop)
            }
            InvalidPeerRequest::SnapshotWithoutBegin
            | InvalidPeerRequest::SnapshotOutside
            | InvalidPeerRequest::SnapshotOfNoFile
            | InvalidPeerRequest::SnapshotAltered
            | InvalidPeerRequest::SnapshotBrokenOff => self.send_snapshot(send).await,
            _ => self.client.heartbeat(self.wrong_append(send)).await.map(drop),
        }
    }

    async fn send_as_another(&mut self, send: InvalidPeerRequest) -> Result<(), Status> {
        let own = self.header.clone();
        let header = match send {
            InvalidPeerRequest::OtherCluster => Some(peer::PeerHeader { cluster_id: 1, ..own }),
            InvalidPeerRequest::OtherMember => Some(peer::PeerHeader { to_member_id: 1, ..own }),
            InvalidPeerRequest::FromItself => {
                Some(peer::PeerHeader { from_member_id: own.to_member_id, ..own })
            }
            InvalidPeerRequest::ShortIdentity => {
                Some(peer::PeerHeader { from_identity: Bytes::from_static(b"x"), ..own })
            }
            _ => None,
        };
        self.client.heartbeat(peer::AppendRequest { header, ..self.append() }).await.map(drop)
    }

    fn wrong_append(&self, send: InvalidPeerRequest) -> peer::AppendRequest {
        let last = peer::LogId { term: 1, index: u64::MAX };
        let blank = || Some(entry::Payload::Blank(Blank {}));
        let at = |index, payload| Entry { term: 1, index, payload };
        let usual = self.append();
        match send {
            InvalidPeerRequest::LeaderOfLastTerm => {
                let vote = peer::Vote { term: u64::MAX, ..self.leader };
                peer::AppendRequest { vote: Some(vote), ..usual }
            }
            InvalidPeerRequest::AfterLastIndex => {
                peer::AppendRequest { prev_log_id: Some(last), ..usual }
            }
            InvalidPeerRequest::CommitOfLastIndex => {
                peer::AppendRequest { leader_commit: Some(last), ..usual }
            }
            InvalidPeerRequest::EntryOfLastIndex => {
                peer::AppendRequest { entries: vec![at(u64::MAX, blank())], ..usual }
            }
            InvalidPeerRequest::EntriesWithGap => {
                let entries = vec![at(0, blank()), at(2, blank())];
                peer::AppendRequest { entries, ..usual }
            }
            InvalidPeerRequest::EntryWithoutKind => {
                peer::AppendRequest { entries: vec![at(0, None)], ..usual }
            }
            _ => {
                let batch = Bytes::from(vec![7; 1 << 20]);
                let payload = Some(entry::Payload::Batch(batch));
                let entries = (0..120).map(|index| at(index, payload.clone())).collect();
                peer::AppendRequest { entries, ..usual }
            }
        }
    }

    async fn send_snapshot(&mut self, send: InvalidPeerRequest) -> Result<(), Status> {
        let file =
            |name: &str| peer::SnapshotFile { name: name.to_owned(), size_bytes: 4, crc32c: 0 };
        let name = match send {
            InvalidPeerRequest::SnapshotOutside => "../../../../outside",
            _ => "000001.sst",
        };
        // An encoded membership with one voter.
        let membership = Bytes::from_static(b"\x0a\x03\x0a\x01\x01\x12\x02\x08\x01");
        let begin = peer::SnapshotBegin {
            header: Some(self.header.clone()),
            vote: Some(self.leader),
            last_log_id: Some(peer::LogId { term: 1, index: 1 }),
            membership: Some(peer::SnapshotMembership { log_id: None, membership }),
            files: vec![file(name)],
            is_offer: false,
        };
        let piece = peer::SnapshotData {
            file: if matches!(send, InvalidPeerRequest::SnapshotOfNoFile) { 9 } else { 0 },
            offset_bytes: 0,
            data: Bytes::from_static(b"abcd"),
            // The CRC-32C of `abcd`, or a wrong checksum for the altered case.
            crc32c: if matches!(send, InvalidPeerRequest::SnapshotAltered) {
                1
            } else {
                0x92c8_0a31
            },
        };
        let mut parts = Vec::new();
        if !matches!(send, InvalidPeerRequest::SnapshotWithoutBegin) {
            parts.push(Part::Begin(begin));
        }
        parts.push(Part::Data(piece));
        let chunks = parts.into_iter().map(|part| peer::SnapshotChunk { part: Some(part) });
        self.client.snapshot(tokio_stream::iter(chunks.collect::<Vec<_>>())).await.map(drop)
    }
}

/// Removes one of three members, and checks that later requests in its name do not affect the other
/// two.
async fn removed_member(programs: &Programs, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    // Disable the reconfiguration check, because the member is removed right after it starts.
    let at_once = ["--strict-reconfig-check=false"];
    let mut members = cluster(programs, ServerKind::Engram, folder, 3, &at_once)?;
    members.iter_mut().try_for_each(Member::start)?;
    for member in &mut members {
        member.ready().await?;
    }
    let mut client = ClusterClient::new(dial(members[0].client_url()).await?);
    let gone = FakePeer::connect(&members[2], 1).await?.header;
    let id = gone.to_member_id;
    client.member_remove(pb::MemberRemoveRequest { id }).await?;
    members[2].wait_for_exit().await.context("the removed member")?;
    for member in &members[..2] {
        while term_of(member).await.is_none() {
            crate::pause::pause(POLL).await;
        }
    }
    let before = term(&members[0]).await?;
    for member in &members[..2] {
        let mut removed = FakePeer::connect(member, id).await?;
        removed.header.from_identity = gone.to_identity.clone();
        removed.leader.term += 5;
        let reply = removed.client.vote(removed.vote()).await;
        let is_rejected = reply.as_ref().is_err_and(|it| it.message().contains("was removed"));
        ensure!(is_rejected, "the call of the removed member was not rejected: {reply:?}");
        put(member).await?;
    }
    ensure!(term(&members[0]).await? == before, "the term has changed");
    for member in &mut members[..2] {
        guard::check_no_panic(member)?;
        member.kill()?;
    }
    Ok(())
}

async fn term_of(member: &Member) -> Option<u64> {
    term(member).await.ok()
}
