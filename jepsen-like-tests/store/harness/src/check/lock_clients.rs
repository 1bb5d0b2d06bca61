//! Clients that contend for locks through the Lock service, and record when they held them.
//!
//! Invariant: each acquisition has a new lease, because an `Unlock` with an unknown outcome may
//! release a later acquisition with the same lease.
//!
//! Must not know: which results are correct.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use checkers::lease::LeaseRecord;
use checkers::lock::LockHold;
use proto::v3lockpb::{LockRequest, UnlockRequest};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use services::v3lockpb::lock_client::LockClient;
use tokio::task::JoinHandle;

use super::lease_clients::{LeaseSession, RoundRobin};
use crate::access::ClientChannel;
use crate::pause::pause;
use crate::rounds::load::RoundLoad;
use crate::rounds::requests::CallOptions;

const CLIENTS_PER_LOCK: usize = 2;
/// The first random stream of these clients, which no other client uses.
const FIRST_STREAM: usize = 500;
/// The TTL of a lease, which outlasts an election.
const TTL_S: i64 = 5;
const HOLD_MS: Range<u64> = 0..1200;
/// The time after which a client cancels a `Lock` call.
const CANCEL_AFTER_MS: Range<u64> = 100..3000;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The number of locks, and the maximum number of `Lock` calls with one lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockPlan {
    locks: usize,
    calls_max: usize,
}

impl LockPlan {
    pub(super) const NONE: Self = Self { locks: 0, calls_max: 0 };
    /// One lock for a cluster in use. No call is repeated, because that is not safe with etcd.
    pub(super) const ONE: Self = Self { locks: 1, calls_max: 1 };
    pub(super) const MANY: Self = Self { locks: 12, calls_max: 20 };
}

/// Starts the clients. Each client finishes soon after the load has stopped.
pub(super) fn start(
    connections: &[ClientChannel],
    load: &Arc<RoundLoad>,
    plan: LockPlan,
) -> Vec<JoinHandle<Vec<LockHold>>> {
    let start = |number| {
        let client = LockUser {
            load: Arc::clone(load),
            members: RoundRobin::new(connections, number),
            random: load.random(FIRST_STREAM + number),
            name: format!("{}locks/{}", load.prefix(), number / CLIENTS_PER_LOCK),
            calls_max: plan.calls_max,
        };
        tokio::spawn(client.work())
    };
    (0..plan.locks * CLIENTS_PER_LOCK).map(start).collect()
}

struct LockUser {
    load: Arc<RoundLoad>,
    members: RoundRobin,
    random: ChaCha8Rng,
    name: String,
    calls_max: usize,
}

impl LockUser {
    async fn work(mut self) -> Vec<LockHold> {
        let mut holds = Vec::new();
        while !self.load.is_stopped() {
            if let Ok(session) = LeaseSession::grant(&self.load, &mut self.members, TTL_S).await {
                holds.extend(self.use_lock(session).await);
            }
            pause(RETRY_PAUSE).await;
        }
        holds
    }

    /// Acquires the lock, holds it for a while, unlocks it, and revokes the lease.
    async fn use_lock(&mut self, mut session: LeaseSession) -> Option<LockHold> {
        let load = Arc::clone(&self.load);
        let lease = session.record.id;
        let mut acquired = None;
        let acquire_and_hold = async {
            acquired = self.acquire(lease).await;
            if acquired.is_some() {
                pause(Duration::from_millis(self.random.random_range(HOLD_MS))).await;
            }
        };
        tokio::select! {
            () = acquire_and_hold => {}
            () = session.keep_alive(usize::MAX) => {}
            () = load.wait_until_stopped() => {}
        }
        let released_ns = load.now_ns();
        if let Some(hold) = &acquired {
            let unlock = UnlockRequest { key: hold.lease.key.clone().into() };
            let mut client = LockClient::new(self.members.take_turn());
            // Ignore errors: the end of the lease releases the lock too.
            let _ = client.unlock(CallOptions::PLAIN.request(unlock)).await;
        }
        let record = session.revoke().await;
        let hold = acquired?;
        Some(LockHold { lease: LeaseRecord { key: hold.lease.key, ..record }, released_ns, ..hold })
    }

    /// Calls `Lock` until it succeeds. After an error or a cancellation, the call is repeated with
    /// the same lease on the next member.
    async fn acquire(&mut self, lease: i64) -> Option<LockHold> {
        for failed_calls in 0..self.calls_max {
            let options = CallOptions {
                timeout: Duration::from_millis(self.random.random_range(CANCEL_AFTER_MS)),
                requires_leader: self.random.random_bool(0.5),
            };
            let request = options.request(LockRequest { name: self.name.clone().into(), lease });
            let Ok(response) = LockClient::new(self.members.take_turn()).lock(request).await else {
                pause(RETRY_PAUSE.mul_f64(self.random.random())).await;
                continue;
            };
            let acquired_ns = self.load.now_ns();
            let response = response.into_inner();
            let key = String::from_utf8_lossy(&response.key).into_owned();
            return Some(LockHold {
                name: self.name.clone(),
                lease: LeaseRecord { key, ..LeaseRecord::default() },
                failed_calls,
                acquired_ns,
                revision: response.header.map_or(0, |header| header.revision),
                released_ns: acquired_ns,
            });
        }
        None
    }
}
