//! Sends the same sequence of requests to both servers and compares the responses.
//!
//! Must not know: how steps are generated.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use prost::Message as _;
use proto::etcdserverpb::{PutRequest, StatusResponse};
use tokio::time::timeout;

use super::caller::CallerKind;
use super::generate::{ConversationPosition, DiffStep, STREAMS};
use super::peer::{DiffPeer, DiffResponse};
use super::queue;
use super::streams::DeliveredLines;
use super::turn::{ConversationPlan, Turn, TurnGenerator};
use crate::process;

/// The timeout for a response. Exceeding it counts as a difference.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(30);

/// How long etcd may take after startup to allow membership changes and to write its storage
/// version.
const SETTLED_DEADLINE: Duration = Duration::from_secs(20);

/// The number of steps between two quiet points, at which the watch streams are drained and
/// compared.
const QUIET_EVERY: u64 = 50;

/// The first difference between the two servers.
#[derive(Debug)]
pub struct Difference {
    /// The step's number, from 0.
    pub step: u64,
    /// The request that was sent.
    pub request: String,
    /// etcd's response.
    pub etcd: String,
    /// Engram's response.
    pub engram: String,
}

/// The statistics and result of a conversation.
#[derive(Debug, Default)]
pub struct ConversationOutcome {
    /// Requests sent to each server.
    pub requests: u64,
    /// The RPCs that were called.
    pub rpcs: BTreeSet<&'static str>,
    /// The number of watch output lines that were compared.
    pub watch_lines: u64,
    /// The number of HashKV responses that were compared.
    pub hashes: u64,
    /// The difference that ended the conversation early, if any.
    pub difference: Option<Difference>,
}

/// Runs `steps` steps generated from `seed` against two fresh clusters.
///
/// *Errors*: only failures of the runner itself; a difference is part of the outcome.
pub async fn run(
    etcd_urls: &[&str],
    engram_urls: &[&str],
    plan: ConversationPlan,
    (seed, steps): (u64, u64),
) -> Result<ConversationOutcome> {
    let json = plan.json.then_some(seed);
    let mut peers = [
        DiffPeer::of_members(etcd_urls, json).await?,
        DiffPeer::of_members(engram_urls, json).await?,
    ];
    let mut turns = TurnGenerator::new(seed, plan);
    let mut at = ConversationPosition { revision: 1, compacted: 0 };
    let mut outcome = ConversationOutcome::default();
    for number in 0..steps {
        let turn = turns.turn(at);
        let difference = match needs_quiet_watches(&turn.step) || number % QUIET_EVERY == 0 {
            true => settle(&mut peers, at, number, &mut outcome).await?,
            false => None,
        };
        let difference = match difference {
            None => take_turn(&mut peers, &turn, number, &mut at, &mut turns)
                .await
                .with_context(|| format!("step {number}: {turn:?}"))?,
            some => some,
        };
        outcome.requests += 1;
        outcome.rpcs.insert(turn.step.rpc());
        outcome.hashes += u64::from(matches!(turn.step, DiffStep::HashKv(_)));
        if difference.is_some() {
            outcome.difference = difference;
            return Ok(outcome);
        }
    }
    outcome.difference = settle(&mut peers, at, steps, &mut outcome).await?;
    // Write one more revision, so that the hash is not requested at exactly the compacted revision.
    let last = DiffStep::Put(PutRequest { key: "last".into(), ..PutRequest::default() });
    for step in [last, DiffStep::HashKv(0)] {
        if outcome.difference.is_none() && (at.revision > at.compacted || is_put(&step)) {
            outcome.hashes += u64::from(!is_put(&step));
            let turn = Turn { caller: CallerKind::Keeper, member: 0, step };
            outcome.difference = take_turn(&mut peers, &turn, steps, &mut at, &mut turns).await?;
        }
    }
    Ok(outcome)
}

fn is_put(step: &DiffStep) -> bool {
    matches!(step, DiffStep::Put(_))
}

/// Returns whether the watches must be caught up before this step. That applies to compactions and
/// hashes, whose effect on a lagging watch is unspecified, and to steps that reopen the streams.
fn needs_quiet_watches(step: &DiffStep) -> bool {
    match step {
        DiffStep::Compact(_) | DiffStep::HashKv(_) => true,
        DiffStep::Other(call) => {
            call.rpc.ends_with("/AuthEnable") || call.rpc.ends_with("/AuthDisable")
        }
        _ => false,
    }
}

/// Sends one request to both etcd and Engram, and returns the difference between the responses, if
/// any. If the responses agree, updates the latest and the compacted revision in `at`.
async fn take_turn(
    peers: &mut [DiffPeer; 2],
    turn: &Turn,
    number: u64,
    at: &mut ConversationPosition,
    turns: &mut TurnGenerator,
) -> Result<Option<Difference>> {
    for peer in peers.iter() {
        peer.catch_up(turn.member).await?;
    }
    let Some([from_etcd, from_engram]) = send_to_both(peers, turn).await? else { return Ok(None) };
    if turns.traces() {
        println!("  {number}: {turn:?}\n    {}", from_etcd.text);
    }
    if !super::mask::agree(&from_etcd.text, &from_engram.text) {
        let request = format!("{turn:?}");
        return Ok(Some(Difference {
            step: number,
            request,
            etcd: from_etcd.text,
            engram: from_engram.text,
        }));
    }
    at.revision = at.revision.max(from_etcd.revision);
    if let (DiffStep::Compact(request), true) = (&turn.step, from_etcd.succeeded) {
        at.compacted = request.revision;
    }
    turns.record_response(&turn.step, from_etcd.message.as_ref());
    Ok(None)
}

/// Returns the responses of both servers, or `None` if the turn cannot be compared now.
async fn send_to_both(peers: &mut [DiffPeer; 2], turn: &Turn) -> Result<Option<[DiffResponse; 2]>> {
    match &turn.step {
        DiffStep::Queue(call, place) => return queue::send_queued(peers, turn, call, place).await,
        // Skip Observe on an election without a leader, because it would block.
        DiffStep::Observe(request) => {
            let queue = [request.name.as_ref(), b"/"].concat();
            if peers[0].queue(&queue).await?.is_empty() {
                return Ok(None);
            }
        }
        step if step.rpc().starts_with("etcdserverpb.Cluster/Member") => {
            let early = |response: &DiffResponse| response.text.contains("unhealthy cluster");
            return send_until_settled(peers, turn, early).await.map(Some);
        }
        step if step.rpc() == "etcdserverpb.Maintenance/Status" => {
            let early = |response: &DiffResponse| {
                let status = response.message.clone().map(StatusResponse::decode);
                status.is_some_and(|it| process::has_stale_storage_version(&it.unwrap_or_default()))
            };
            return send_until_settled(peers, turn, early).await.map(Some);
        }
        _ => {}
    }
    let [etcd, engram] = peers;
    let limit = |peer: &'static str| move |_| anyhow!("{peer} did not respond");
    let (from_etcd, from_engram) = tokio::join!(
        timeout(RESPONSE_DEADLINE, etcd.take(turn)),
        timeout(RESPONSE_DEADLINE, engram.take(turn))
    );
    Ok(Some([from_etcd.map_err(limit("etcd"))??, from_engram.map_err(limit("engram"))??]))
}

/// In the first seconds both servers report an unhealthy cluster, and etcd reports an older storage
/// version. Repeats the request to each server until that phase is over.
async fn send_until_settled(
    peers: &mut [DiffPeer; 2],
    turn: &Turn,
    is_early: impl Fn(&DiffResponse) -> bool,
) -> Result<[DiffResponse; 2]> {
    let deadline = Instant::now() + SETTLED_DEADLINE;
    let [etcd, engram] = peers;
    let from_etcd = take_settled(etcd, turn, &is_early, deadline).await?;
    Ok([from_etcd, take_settled(engram, turn, &is_early, deadline).await?])
}

async fn take_settled(
    peer: &mut DiffPeer,
    turn: &Turn,
    is_early: impl Fn(&DiffResponse) -> bool,
    deadline: Instant,
) -> Result<DiffResponse> {
    let mut response = peer.take(turn).await?;
    while is_early(&response) && Instant::now() < deadline {
        crate::pause::pause(process::POLL).await;
        response = peer.take(turn).await?;
    }
    Ok(response)
}

/// Waits until both servers have delivered all watch events, then compares each watch.
async fn settle(
    peers: &mut [DiffPeer; 2],
    at: ConversationPosition,
    number: u64,
    outcome: &mut ConversationOutcome,
) -> Result<Option<Difference>> {
    // The response to a revoke does not include the revision that it created, so query the
    // revision.
    let revision = peers[0].revision().await?.max(at.revision);
    for stream in 0..STREAMS {
        for (peer, name) in peers.iter().zip(["etcd", "engram"]) {
            // The last stream holds watches at future revisions, which can block a progress
            // response.
            if stream + 1 < STREAMS {
                let context = || format!("{name}, stream {stream}, step {number}");
                peer.streams[stream].wait_until_quiet(revision).await.with_context(context)?;
            }
        }
        if stream + 1 == STREAMS {
            continue;
        }
        let (from_etcd, from_engram) =
            (peers[0].streams[stream].take(), peers[1].streams[stream].take());
        outcome.watch_lines += from_etcd.values().map(|lines| lines.len() as u64).sum::<u64>();
        if let Some((etcd, engram)) = first_difference(&from_etcd, &from_engram) {
            let request = format!("watch stream {stream}");
            return Ok(Some(Difference { step: number, request, etcd, engram }));
        }
    }
    settle_future(peers, number, outcome).await
}

/// Compares the watches at future revisions. They must deliver the same lines, but there is no
/// completion signal, so this polls until they match.
async fn settle_future(
    peers: &mut [DiffPeer; 2],
    number: u64,
    outcome: &mut ConversationOutcome,
) -> Result<Option<Difference>> {
    let deadline = Instant::now() + RESPONSE_DEADLINE;
    let mut lines = [DeliveredLines::new(), DeliveredLines::new()];
    loop {
        for (peer, lines) in peers.iter().zip(&mut lines) {
            for (watch, more) in peer.streams[STREAMS - 1].take() {
                lines.entry(watch).or_default().extend(more);
            }
        }
        let difference = first_difference(&lines[0], &lines[1]);
        match difference {
            None => {
                outcome.watch_lines +=
                    lines[0].values().map(|lines| lines.len() as u64).sum::<u64>();
                return Ok(None);
            }
            Some((etcd, engram)) if Instant::now() > deadline => {
                let request = "watch stream for future revisions".to_owned();
                return Ok(Some(Difference { step: number, request, etcd, engram }));
            }
            Some(_) => crate::pause::pause(process::POLL).await,
        }
    }
}

fn first_difference(
    from_etcd: &DeliveredLines,
    from_engram: &DeliveredLines,
) -> Option<(String, String)> {
    let watches: BTreeSet<_> = from_etcd.keys().chain(from_engram.keys()).collect();
    let none = Vec::new();
    for watch in watches {
        let (from_etcd, from_engram) =
            (from_etcd.get(watch).unwrap_or(&none), from_engram.get(watch).unwrap_or(&none));
        if from_etcd != from_engram {
            let at = from_etcd.iter().zip(from_engram).take_while(|(a, b)| a == b).count();
            let show = |lines: &[String]| {
                format!("watch {watch}, line {at} of {}: {:#?}", lines.len(), lines.get(at))
            };
            return Some((show(from_etcd), show(from_engram)));
        }
    }
    None
}
