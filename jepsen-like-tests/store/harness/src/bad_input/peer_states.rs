//! Bad-input row 57, with well-formed input: a complete snapshot that is outdated, from another
//! history, or ahead of its own leader; and messages that announce a length of one gigabyte.
//!
//! Invariants: the member's keys are preserved and never rolled back. The member serves again, and
//! keeps nothing that was sent. Its memory does not grow with the announced length.
//!
//! Must not know: the content of a snapshot's files.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raft_proto::peer::{self, snapshot_chunk::Part};

use super::peers::{FakePeer, put, term};
use super::{BadInputOutcome, guard, start_fresh};
use crate::diff::gateway::frames::percent_decode;
use crate::http_client::address;
use crate::process::{Member, POLL, Programs, ServerKind};

/// The maximum memory growth that one case may cause.
const CASE_BYTES_MAX: u64 = 64 << 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time within which the member must serve again. A member that heard from another leader waits
/// for that leader before it starts an election.
const SERVES_WITHIN: Duration = Duration::from_secs(20);

/// The snapshot cases. Each has a name, how far the terms of the snapshot and of its leader are
/// ahead of the member's term, the snapshot's index, and the expected error.
const SNAPSHOTS: &[(&str, u64, u64, u64, &str)] = &[
    (
        "a snapshot of another history",
        1,
        1,
        2,
        "malformed message: a snapshot that contradicts this member's committed entries",
    ),
    (
        "a snapshot beyond its leader",
        9,
        1,
        1 << 20,
        "malformed message: a snapshot of a later term than its leader's",
    ),
    ("a snapshot behind its announced position", 0, 0, 1 << 20, WRONG_POSITION),
    ("a snapshot beyond its announced position", 0, 1, 2, WRONG_POSITION),
];
/// The cases in which the Raft core skips a sound snapshot. Each has a name, and how far the term
/// of the leader is ahead of the member's term.
const SKIPPED_SNAPSHOTS: [(&str, u64); 2] = [
    ("a snapshot of a leader that was not elected", 0),
    ("a snapshot older than what is applied", 1),
];
/// A bound on the entries that a new member writes for its start and one put.
const FIRST_ENTRIES_MAX: u64 = 20;
/// The error for a snapshot whose state is not at the position that its header announces.
const WRONG_POSITION: &str = "received checkpoint rejected: the state is at";

/// The message length that an oversized request announces.
const ANNOUNCED: u32 = 1 << 30;
/// The gRPC paths that get an oversized message, each with the expected status. A stream that
/// delivers no message ends without a response.
const ANNOUNCED_TO: [(&str, &str); 2] =
    [("/engram.peer.Peer/Heartbeat", "11 *1073741824*"), ("/engram.peer.Peer/Append", "0 ")];
/// How many of the announced bytes are really sent.
const SENT: usize = 4 << 20;

/// Runs all these cases on one member.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let mut member = start_fresh(programs, ServerKind::Engram, &folder.join("one"), &[]).await?;
    put(&member).await?;
    let older_term = term(&member).await?;
    member.terminate().await?;
    let state = folder.join("one/m0/member/state");
    let older = files(&state.join("1"))?;
    member.start()?;
    member.ready().await?;
    for _ in 0..20 {
        put(&member).await?;
    }
    for (path, expected) in ANNOUNCED_TO {
        let result = check_oversized_message(&member, path, expected).await;
        outcome.check(57, "an append announced with a gigabyte", result);
    }
    for &(name, later, leads, index, expected) in SNAPSHOTS {
        let is_rejected = async {
            let position = peer::LogId { term: term(&member).await? + later, index };
            let response = send_snapshot(&member, &older, leads, position).await?;
            let is_expected = response.as_ref().is_err_and(|it| it.message().contains(expected));
            ensure!(is_expected, "expected {expected:?}, got {response:?}");
            Ok(())
        };
        outcome.check(57, name, check_state_is_kept(&member, &state, is_rejected).await);
    }
    for (name, leads) in SKIPPED_SNAPSHOTS {
        let is_skipped = send_at_true_position(&member, &older, leads, older_term);
        outcome.check(57, name, check_state_is_kept(&member, &state, is_skipped).await);
    }
    guard::check_no_panic(&member)?;
    member.kill()
}

/// A file of a snapshot.
struct Piece {
    name: String,
    content: Vec<u8>,
}

/// Returns the files of a stopped member's state that a snapshot sender would transfer.
fn files(folder: &Path) -> Result<Vec<Piece>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().context("a name")?.to_string_lossy().into_owned();
        let sent = ["CURRENT", "MANIFEST", "OPTIONS"].iter().any(|kind| name.starts_with(kind));
        if sent || name.ends_with(".sst") {
            found.push(Piece { name, content: std::fs::read(&path)? });
        }
    }
    ensure!(found.len() > 3, "only {} files in a state", found.len());
    Ok(found)
}

/// Tries each index, because a member also writes entries of its own until it stops.
async fn send_at_true_position(
    member: &Member,
    files: &[Piece],
    leads: u64,
    term: u64,
) -> Result<()> {
    for index in 2..FIRST_ENTRIES_MAX {
        match send_snapshot(member, files, leads, peer::LogId { term, index }).await? {
            Ok(()) => return Ok(()),
            Err(status) => ensure!(status.message().contains(WRONG_POSITION), "{status:?}"),
        }
    }
    anyhow::bail!("the member rejected the snapshot at every position")
}

async fn send_snapshot(
    member: &Member,
    files: &[Piece],
    leads: u64,
    position: peer::LogId,
) -> Result<tonic::Result<()>> {
    let term = term(member).await?;
    let mut stranger = FakePeer::connect(member, 0x5742).await?;
    let announced = files.iter().map(|file| peer::SnapshotFile {
        name: file.name.clone(),
        size_bytes: file.content.len() as u64,
        crc32c: crc32c(&file.content),
    });
    // An encoded membership with one voter.
    let membership = Bytes::from_static(b"\x0a\x03\x0a\x01\x01\x12\x02\x08\x01");
    let begin = peer::SnapshotBegin {
        header: Some(stranger.header.clone()),
        vote: Some(peer::Vote { term: term + leads, ..stranger.leader }),
        last_log_id: Some(position),
        membership: Some(peer::SnapshotMembership { log_id: None, membership }),
        files: announced.collect(),
        is_offer: false,
    };
    let mut parts = vec![Part::Begin(begin)];
    for (file, of) in files.iter().enumerate() {
        parts.push(Part::Data(peer::SnapshotData {
            file: u32::try_from(file)?,
            offset_bytes: 0,
            data: of.content.clone().into(),
            crc32c: crc32c(&of.content),
        }));
    }
    let total_bytes = files.iter().map(|file| file.content.len() as u64).sum();
    parts.push(Part::End(peer::SnapshotEnd { total_bytes }));
    let chunks = parts.into_iter().map(|part| peer::SnapshotChunk { part: Some(part) });
    let sending = stranger.client.snapshot(tokio_stream::iter(chunks.collect::<Vec<_>>()));
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, sending).await.context("no response")?;
    Ok(response.map(drop))
}

/// Runs a case, and checks that the member then serves its own state again.
async fn check_state_is_kept(
    member: &Member,
    state: &Path,
    case: impl Future<Output = Result<()>>,
) -> Result<()> {
    let before = guard::before(member).await?;
    case.await?;
    let began = Instant::now();
    while let Err(error) = put_once(member).await {
        ensure!(began.elapsed() < SERVES_WITHIN, "the member does not serve again: {error:#}");
        crate::pause::pause(POLL).await;
    }
    // The put only rewrites its own key with the value that it already had.
    guard::after(member, before.with_pairs_of(member).await?, CASE_BYTES_MAX).await?;
    let revision = guard::before(member).await?.revision();
    ensure!(revision > before.revision(), "from revision {} to {revision}", before.revision());
    check_no_leftovers(state)
}

async fn put_once(member: &Member) -> Result<()> {
    tokio::time::timeout(RESPONSE_TIMEOUT, put(member)).await?
}

/// Checks that the state directory has no leftovers of the sent snapshot, and that the old state
/// was not replaced.
fn check_no_leftovers(state: &Path) -> Result<()> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(state)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    ensure!(names == ["1", "CURRENT"], "the state has {names:?}");
    Ok(())
}

/// Checks that a message that announces one gigabyte is rejected immediately, and that the bytes
/// actually sent are not retained.
async fn check_oversized_message(member: &Member, path: &str, expected: &str) -> Result<()> {
    let before = guard::before(member).await?;
    let urls = member.arguments().iter();
    let url = urls.filter_map(|flag| flag.strip_prefix("--listen-peer-urls=")).next();
    let url = url.context("a peer URL")?;
    let stream = tokio::net::TcpStream::connect(address(url)).await?;
    let http2 = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = http2.await?;
    let driving = tokio::spawn(connection);
    let body = [&[0][..], &ANNOUNCED.to_be_bytes(), &vec![7; SENT]].concat();
    let request = Request::builder()
        .method("POST")
        .uri(format!("http://{}{path}", address(url)))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(Bytes::from(body)))?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let trailers = body.collect().await?.trailers().cloned().unwrap_or_default();
        let lookup = |name: &str| trailers.get(name).or_else(|| head.headers.get(name)).cloned();
        let values = ["grpc-status", "grpc-message"].map(lookup);
        let texts =
            values.map(|raw| raw.map(|raw| percent_decode(raw.as_bytes())).unwrap_or_default());
        anyhow::Ok(texts.join(" "))
    };
    let response =
        tokio::time::timeout(RESPONSE_TIMEOUT, response).await.context("no response")??;
    driving.abort();
    ensure!(rig::glob(expected, &response), "unexpected response: {response}");
    guard::after(member, before, CASE_BYTES_MAX).await
}

/// Computes the CRC-32C checksum. *Source*: RFC 3720, B.4.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |sum: u32, byte| {
        (0..8).fold(sum ^ u32::from(*byte), |sum, _| {
            sum >> 1 ^ if sum & 1 == 1 { 0x82f6_3b78 } else { 0 }
        })
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn crc32c_matches_the_standard_check_value() {
        assert_eq!(super::crc32c(b"123456789"), 0xe306_9283);
    }
}
