//! Clients that compete for a lock and an election. Both services use the same queue of keys.
//!
//! Each acquisition has its own lease, so the ledger shows the whole life of its key. Invariants
//! checked: a call succeeds only if its key was the oldest of the queue during the call. Until its
//! client gives up, the oldest key is not deleted, and a waiting call does not lose its key. A call
//! that fails with `no leader` has written no key.
//!
//! Must not know: which faults are active.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use proto::etcdserverpb::ResponseHeader;
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use proto::v3electionpb::{self as election, LeaderKey, LeaderResponse};
use proto::v3lockpb as lock;
use tokio::time::Instant;

use super::SimLoad;
use super::kv_model::check_revision;
use super::rpc::{CallFailure, Retry, RpcClient, RpcReply, expect_equal, once};
use crate::ledger::Ledger;
use crate::rare::RareState;

const NAME: &str = "lock";
/// The number of calls for one acquisition. With more calls in flight, a cancelled call stops
/// yielding to the others, and may take the key from the call that repeats it.
const CALLS_MAX: usize = 4;
/// The longest time for which a call waits for the lock.
const WAIT_MAX: Duration = Duration::from_secs(30);
const KEY_LOST: [&str; 2] = ["mutex: session is expired", "election: not leader"];

/// Acquires and releases the lock, again and again.
pub(super) async fn compete(load: Arc<SimLoad>, mut rpc: RpcClient) {
    // In some runs, the waiters stay behind one holder throughout a fault.
    let hold_max_ms = *rpc.world().dice("lock holders").pick(&[0, 0, 4_000, 60_000]);
    while load.goes_on().await {
        rpc.pause(300).await;
        let Some(lease) = rpc.grant().await else { continue };
        let mut session = LockSession {
            key: format!("{NAME}/{lease:x}").into(),
            lease,
            campaigns: rpc.dice.chance(500),
            gives_up: rpc.dice.chance(150),
            rpc: rpc.fork(),
        };
        session.rpc.timeout = rpc.dice.chance(700).then_some(WAIT_MAX);
        if session.gives_up {
            let revocation = async {
                rpc.pause(300).await;
                rpc.revoke(lease).await
            };
            tokio::join!(session.acquire(), revocation);
        } else {
            session.hold(&load, hold_max_ms).await;
        }
        while !rpc.revoke(lease).await && load.goes_on().await {
            rpc.pause(300).await;
        }
    }
}

/// One attempt of a client to hold the lock.
struct LockSession {
    rpc: RpcClient,
    lease: i64,
    key: Bytes,
    /// Whether the client uses the Election service instead of the Lock service.
    campaigns: bool,
    /// Whether the client revokes its lease while it waits.
    gives_up: bool,
}

impl LockSession {
    async fn hold(&mut self, load: &SimLoad, longest_ms: u64) {
        let acquired = self.acquire().await;
        let end = Instant::now() + self.rpc.dice.millis(0, longest_ms);
        self.rpc.pause(400).await;
        while acquired.is_some() && Instant::now() < end && load.goes_on().await {
            self.rpc.pause(400).await;
        }
        let leader = acquired.map(|rev| LeaderKey {
            name: NAME.into(),
            key: self.key.clone(),
            rev,
            lease: self.lease,
        });
        if self.campaigns && leader.is_some() {
            self.proclaim(leader.clone()).await;
        }
        let kept = check_holder_keeps_key(&self.rpc.world().ledger.lock(), &self.key);
        self.rpc.world().check("a lock", kept);
        if leader.is_some() && self.rpc.dice.chance(800) {
            self.release(leader).await;
        }
    }

    /// Returns the create revision of the key with which the client holds the lock.
    async fn acquire(&mut self) -> Option<i64> {
        let mut may_have_key = false;
        for _ in 0..CALLS_MAX {
            let is_impatient = self.rpc.dice.chance(300);
            let timeout = self.rpc.dice.millis(0, if is_impatient { 400 } else { 60_000 });
            let Ok(reply) = tokio::time::timeout(timeout, self.call()).await else {
                may_have_key = true;
                continue;
            };
            let world = self.rpc.world();
            match reply.result {
                Ok(create_revision) => {
                    if may_have_key {
                        world.reach(RareState::LockAcquiredByRepeatedCall);
                    }
                    return Some(create_revision);
                }
                Err(CallFailure::Rejected(_)) => {
                    let mut reasons =
                        KEY_LOST.into_iter().chain([EtcdError::LeaseNotFound.message()]);
                    let is_lost = reasons.any(|reason| reply.is_rejected_with(reason));
                    self.rpc.check_rejection(&reply, is_lost && self.gives_up);
                    return None;
                }
                Err(CallFailure::NotAccepted(EtcdError::NoLeader)) => {
                    if !may_have_key && !world.ledger.lock().versions(&self.key).is_empty() {
                        world.report(format_args!(
                            "{} was not accepted, but wrote its key",
                            reply.rpc
                        ));
                    }
                }
                Err(_) => may_have_key = true,
            }
        }
        None
    }

    /// Calls `Lock` or `Campaign`, and checks a success.
    async fn call(&mut self) -> RpcReply<i64> {
        let (name, lease) = (NAME.into(), self.lease);
        let reply = if self.campaigns {
            let request = election::CampaignRequest { name, lease, value: "candidate".into() };
            let reply = self.rpc.call("Election/Campaign", &request, Retry::Never).await;
            reply.map(|won: election::CampaignResponse| won.leader.unwrap_or_default())
        } else {
            let request = lock::LockRequest { name, lease };
            let reply = self.rpc.call("Lock/Lock", &request, Retry::Never).await;
            reply.map(|lock::LockResponse { header, key }| {
                let ledger = self.rpc.world().ledger.lock();
                let rev = holder(&ledger, revision(header)).map_or(0, |kv| kv.create_revision);
                LeaderKey { key, rev, ..Default::default() }
            })
        };
        if reply.result.is_ok() {
            self.rpc.check(&reply, |LeaderKey { key, rev, .. }| {
                let ledger = self.rpc.world().ledger.lock();
                let mut holders =
                    (reply.floor..=ledger.newest()).rev().filter_map(|at| holder(&ledger, at));
                let has_held = holders.any(|kv| kv.key == *key && kv.create_revision == *rev);
                ensure!(has_held, "{key:?} did not hold the lock during the call");
                expect_equal(key, &self.key)
            });
        }
        reply.map(|leader| leader.rev)
    }

    async fn proclaim(&mut self, leader: Option<LeaderKey>) {
        let request =
            election::ProclaimRequest { leader, value: format!("leader-{}", self.lease).into() };
        let reply = self.rpc.call("Election/Proclaim", &request, Retry::IfNotAccepted).await;
        self.rpc.check(&reply, |response: &election::ProclaimResponse| {
            let (ledger, at) = (self.rpc.world().ledger.lock(), revision(response.header));
            let leader = holder(&ledger, at).map(|kv| (&kv.key, &kv.value, kv.mod_revision));
            expect_equal(leader, Some((&self.key, &request.value, at)))
        });
    }

    async fn release(&mut self, leader: Option<LeaderKey>) {
        let reply = if self.campaigns {
            let request = election::ResignRequest { leader };
            let reply = self.rpc.call("Election/Resign", &request, Retry::IfNotAccepted).await;
            reply.map(|response: election::ResignResponse| revision(response.header))
        } else {
            let request = lock::UnlockRequest { key: self.key.clone() };
            let reply = self.rpc.call("Lock/Unlock", &request, Retry::IfNotAccepted).await;
            reply.map(|response: lock::UnlockResponse| revision(response.header))
        };
        self.rpc.check(&reply, |&at| {
            let ledger = self.rpc.world().ledger.lock();
            let holds = |at| holder(&ledger, at).is_some_and(|kv| kv.key == self.key);
            ensure!(holds(at - 1) && !holds(at), "revision {at} did not release {:?}", self.key);
            Ok(())
        });
    }
}

/// Queries and observes the leader of the election.
pub(super) async fn observe(load: Arc<SimLoad>, mut rpc: RpcClient) {
    let request = election::LeaderRequest { name: NAME.into() };
    while load.goes_on().await {
        let reply = rpc.call("Election/Leader", &request, Retry::Always).await;
        check_leader(&rpc, &reply);
        let mut reply = rpc.open("Election/Observe", once(&request)).await;
        let mut last = (0, 0);
        for _ in 0..4 {
            let longest_ms = *rpc.dice.pick(&[0, 1_000]);
            let timeout = rpc.dice.millis(0, longest_ms);
            if let Some(LeaderResponse { header, kv }) = rpc.receive(&mut reply, timeout).await {
                rpc.check(&reply, |_| {
                    let (ledger, kv) = (rpc.world().ledger.lock(), kv.unwrap_or_default());
                    let mut revisions = (reply.floor..=revision(header)).rev();
                    ensure!(
                        revisions.any(|at| holder(&ledger, at) == Some(&kv)),
                        "{kv:?} did not lead"
                    );
                    let before =
                        std::mem::replace(&mut last, (kv.create_revision, kv.mod_revision));
                    ensure!(before < last, "{kv:?} follows the leader of the revisions {before:?}");
                    Ok(())
                });
            }
            rpc.pause(300).await;
        }
        rpc.check_rejection(&reply, false);
    }
}

fn check_leader(rpc: &RpcClient, reply: &RpcReply<LeaderResponse>) {
    let ledger = rpc.world().ledger.lock();
    if reply.is_rejected_with("election: no leader") {
        let was_empty = (reply.floor..=ledger.newest()).any(|at| holder(&ledger, at).is_none());
        return rpc.check_rejection(reply, was_empty);
    }
    rpc.check(reply, |response| {
        check_revision(&ledger, reply.floor, revision(response.header))?;
        expect_equal(response.kv.as_ref(), holder(&ledger, revision(response.header)))
    });
}

/// Checks a key whose client has not given it up yet.
fn check_holder_keeps_key(ledger: &Ledger, key: &Bytes) -> Result<()> {
    for deletion in ledger.versions(key).iter().filter(|kv| kv.version == 0) {
        let at = deletion.mod_revision;
        let was_holder = holder(ledger, at - 1).is_some_and(|kv| kv.key == *key);
        ensure!(!was_holder, "revision {at} deleted its holder {key:?}, which had not released it");
    }
    Ok(())
}

/// Returns the key that holds the lock at a revision.
fn holder(ledger: &Ledger, revision: i64) -> Option<&KeyValue> {
    ledger.range(b"lock/", b"lock0", revision).into_iter().min_by_key(|kv| kv.create_revision)
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}
