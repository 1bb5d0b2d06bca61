//! Runs a Lock or Campaign call that must wait for earlier waiters, to compare whether it blocks
//! and what it returns once they are gone.
//!
//! Must not know: how responses are compared.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::call::DiffCall;
use super::generate::WaiterPlace;
use super::peer::{DiffPeer, DiffResponse};
use super::turn::Turn;

/// How long a call may take to join the queue or to return.
const DEADLINE: Duration = Duration::from_secs(30);

/// The interval between two checks of the queue.
const POLL: Duration = Duration::from_millis(2);

/// The error prefixes that etcd returns when it rejects its internal watch for a waiting caller.
const REJECTED_WATCHES: [&str; 2] =
    ["rpc error: code = Unauthenticated", "rpc error: code = PermissionDenied"];

/// Sends a Lock or Campaign call to both servers and returns their responses. Returns `None`
/// without calling if the caller is already queued behind others, because the result would depend
/// on timing. Also returns `None` if etcd authorized the wait with another waiter's token; see
/// `MASKS`.
pub(super) async fn send_queued(
    peers: &mut [DiffPeer; 2],
    turn: &Turn,
    call: &DiffCall,
    place: &WaiterPlace,
) -> Result<Option<[DiffResponse; 2]>> {
    let keys = peers[0].queue(&place.queue).await?;
    let before: Vec<_> = keys.iter().take_while(|key| **key != place.key).cloned().collect();
    if !before.is_empty() && before.len() < keys.len() {
        return Ok(None);
    }
    let [etcd, engram] = &mut *peers;
    let etcd_call = etcd.prepare_call(turn.caller, turn.member, call)?;
    let engram_call = engram.prepare_call(turn.caller, turn.member, call)?;
    let calls = [tokio::spawn(etcd_call.send()), tokio::spawn(engram_call.send())];
    let mut etcd_waits = false;
    if !before.is_empty() {
        let deadline = Instant::now() + DEADLINE;
        for (peer, task) in peers.iter().zip(&calls) {
            // Wait until the call is either rejected or queued behind the other waiters.
            while !task.is_finished() && !peer.queue(&place.queue).await?.contains(&place.key) {
                if Instant::now() > deadline {
                    bail!("{call:?} neither waits nor returns");
                }
                crate::pause::pause(POLL).await;
            }
        }
        etcd_waits = peers[0].queue(&place.queue).await?.contains(&place.key);
        if calls.iter().any(|call| !call.is_finished()) {
            for peer in peers.iter() {
                for key in &before {
                    peer.remove(key).await?;
                }
            }
        }
    }
    let mut responses = Vec::new();
    for (peer, task) in peers.iter_mut().zip(calls) {
        let reply = tokio::time::timeout(DEADLINE, task).await??;
        responses.push(peer.read(call, reply).await?);
    }
    let is_rejected = |prefix: &&str| responses[0].text.contains(*prefix);
    // Skip the comparison only if Engram granted the lock, as it must once the earlier waiters are
    // gone.
    if etcd_waits && responses[1].succeeded && REJECTED_WATCHES.iter().any(is_rejected) {
        return Ok(None);
    }
    Ok(<[DiffResponse; 2]>::try_from(responses).ok())
}
