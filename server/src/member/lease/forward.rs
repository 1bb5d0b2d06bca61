//! Forwards lease requests no faster than the leader can take them. The leader serves them on the
//! thread that sends its heartbeats, so an unlimited burst would depose it.
//!
//! Invariants: busy streams take turns with the others. A request that waits for the leader's disk
//! keeps no further renewal from extending its lease.

use std::time::Duration;

use raft_proto::peer::ask_leader_request::Request;
use raft_proto::peer::ask_leader_response::Response;
use tokio::sync::Mutex;

use crate::member::Member;

/// The maximum number of a follower's requests that may still need the leader's processor.
pub(super) const TURNS_MAX: usize = 256;
/// The number of batched renewals that cost the leader about as much as a request of its own.
const RENEWALS_PER_TURN: usize = 16;
/// The time without a response after which a follower checks whether the leader is busy.
const PROBE_DELAY: Duration = Duration::from_millis(20);

/// The requests of one stream, of which only the first competes for a turn.
#[derive(Default)]
pub(crate) struct ForwardQueue(Mutex<()>);

impl ForwardQueue {
    /// Forwards a request to the leader once, and returns its response if there is one.
    pub(super) async fn forward(&self, member: &Member, request: Request) -> Option<Response> {
        if member.leadership().is_leader {
            return None;
        }
        let turns = match &request {
            Request::RenewLeases(batch) => batch.ids.len().div_ceil(RENEWALS_PER_TURN),
            _ => 1,
        };
        let turn = {
            let _first = self.0.lock().await;
            member.leases().forwarding_turns.acquire_many(turns as u32).await
        };
        let end_turn_early = async {
            wait_for_heartbeats(member).await;
            drop(turn);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            result = member.consensus().call_leader(request) => result.ok()?.response,
            never = end_turn_early => never,
        }
    }
}

/// Waits until the leader has had time for a round of heartbeats.
async fn wait_for_heartbeats(member: &Member) {
    loop {
        tokio::time::sleep(PROBE_DELAY).await;
        if member.consensus().probe_leader().await {
            return;
        }
    }
}
