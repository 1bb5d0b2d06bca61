//! Keeps the source current after a switch, by writing each revision to it.
//!
//! Invariants: the replay stores no position. It continues from the source's revision, after it has
//! checked that this revision is its own. A request that overtakes its predecessor has no effect.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use prost::Message as _;
use proto::admin::FollowState;
use proto::etcdserverpb::Compare;
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use store::LeaseId;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::compare::foreign_write;
use crate::error::{FollowError, Result, tolerate};
use crate::follower::{Follower, is_same_period};
use crate::leases::is_same_ttl;
use crate::link::StoreLink;
use crate::revision::{is_self_contained, is_written};

/// The election timeouts for which the fence stays after a switch, to stop writes on their way.
pub(crate) const FENCE_TIMEOUTS: u32 = 3;
/// The limits of the revisions in flight.
const WINDOW_REVISIONS_MAX: usize = 128;
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The least time between two requests in flight. etcd reorders requests that arrive together.
const SPACING: Duration = Duration::from_millis(1);

/// The TTLs of the leases in the source.
type GrantedTtls = BTreeMap<i64, i64>;
/// The changes of the revisions in flight, in order.
type Window = VecDeque<Vec<KeyValue>>;

/// One attempt to keep the source current.
struct Replay<'a> {
    follower: &'a Follower,
    period: &'a FollowState,
    leases: GrantedTtls,
    /// The time after which no request of an earlier attempt is expected to arrive. One that is
    /// later still raises the alarm.
    settled_at: Instant,
}

/// The way in which the next revision can be sent.
#[derive(Debug, PartialEq)]
enum NextStep {
    /// The request takes effect if this condition on its predecessor holds.
    Send(Option<Compare>),
    /// The revisions in flight must be confirmed first.
    Drain,
}

impl Follower {
    /// Replays revisions until that fails.
    pub(crate) async fn replay_revisions(&self, period: &FollowState) -> Result {
        let late = FENCE_TIMEOUTS * self.settings.election_timeout;
        if period.keeps_fence {
            sleep_until(Instant::now() + late).await;
            self.replay_in_doubt.store(false, Ordering::Relaxed);
            let state = self.state();
            let release =
                |next: &mut FollowState| (next.keeps_fence, next.epoch) = (false, next.epoch + 1);
            return match is_same_period(period, &state) {
                true => self.advance(&state, release).await.map(drop),
                false => Ok(()),
            };
        }
        // The way back may be lost while the source is down.
        let replayed = self.replayed_revision.load(Ordering::Relaxed);
        if replayed > 0 {
            let needed = replayed.saturating_add(1)..self.reader.compacted_revision().0;
            self.backlog
                .first_missing(needed)
                .map_or(Ok(()), |it| self.changes_at(it).map(drop))?;
        }
        let is_in_doubt = self.replay_in_doubt.swap(true, Ordering::Relaxed);
        let settled_at = Instant::now() + late * u32::from(is_in_doubt);
        let mut replay = Replay { follower: self, period, leases: GrantedTtls::new(), settled_at };
        loop {
            let (link, replayed) = self.current_link().await?;
            self.check_replayed(&link, replayed).await?;
            self.replayed_revision.store(replayed, Ordering::Relaxed);
            let link = self.settle_source(&link, period).await?;
            replay.copy_leases(&link).await?;
            replay.send_revisions(&link, replayed).await?;
            self.problems.lock().remove("copy");
        }
    }

    /// Returns the changes of a revision that the source needs. A deletion has version 0.
    fn changes_at(&self, revision: i64) -> Result<Vec<KeyValue>> {
        let Some(events) = tolerate(EtcdError::Compacted, self.events_at(revision))? else {
            return Err(FollowError::Diverged(format!(
                "this cluster has compacted revision {revision} before the source had it"
            )));
        };
        let changes = events.iter().flat_map(|it| it.events.iter());
        let changes = changes.map(|event| KeyValue::decode(event.kv.clone()));
        Ok(changes.map(|kv| kv.expect("the store has parsed the row")).collect())
    }

    /// Checks that the source's newest revision came from this cluster.
    pub(crate) async fn check_replayed(&self, link: &StoreLink, revision: i64) -> Result {
        self.member.read_index().await?;
        if revision > self.revision() {
            return Err(foreign_write(revision));
        }
        tolerate(EtcdError::Compacted, self.compare_revision(link, revision).await)?;
        let next = self.changes_at(revision + 1);
        // An earlier leader may have replayed more revisions since the source was read.
        if next.is_err() && link.header().await?.revision > revision {
            return Err(EtcdError::FollowStateChanged.into());
        }
        next.map(drop)
    }
}

impl Replay<'_> {
    async fn copy_leases(&mut self, link: &StoreLink) -> Result {
        self.follower.push_leases(link, self.period).await?;
        let listed = link.leases().await?;
        self.leases.retain(|id, _| listed.contains(id));
        let unknown = listed.iter().filter(|id| !self.leases.contains_key(id)).copied().collect();
        self.leases.extend(link.granted_ttls(unknown).await?);
        for id in listed {
            self.ensure_lease(link, id).await?;
        }
        Ok(())
    }

    /// Returns the TTL with which the source must be granted a lease, unless it has that lease. A
    /// client can reuse an ID with another TTL.
    fn missing_ttl(&self, id: i64) -> Option<i64> {
        let ttl_s = self.follower.reader.lease(LeaseId(id)).map_or(0, |it| it.granted_ttl_s);
        let is_known = |known: &i64| ttl_s == 0 || is_same_ttl(ttl_s, *known);
        (id != 0 && !self.leases.get(&id).is_some_and(is_known)).then_some(ttl_s)
    }

    async fn ensure_lease(&mut self, link: &StoreLink, id: i64) -> Result {
        if let Some(ttl_s) = self.missing_ttl(id)
            && (!self.leases.contains_key(&id) || link.revoke_unused(id).await?)
        {
            link.grant(id, ttl_s).await?;
            self.leases.insert(id, ttl_s);
        }
        Ok(())
    }

    /// Sends the revisions after `replayed` for one election timeout, and waits for all responses.
    async fn send_revisions(&mut self, link: &StoreLink, mut replayed: i64) -> Result {
        let follower = self.follower;
        let end = Instant::now() + follower.settings.election_timeout;
        let mut window = Window::new();
        let mut responses: FuturesOrdered<BoxFuture<'_, Result<Option<i64>>>> =
            FuturesOrdered::new();
        let mut spacing = interval(SPACING);
        spacing.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Whether no request is added until the window is empty.
        let mut drains = false;
        loop {
            drains &= !window.is_empty();
            let (next, is_first) = (replayed + 1 + window.len() as i64, window.is_empty());
            let turn = async {
                follower.until(|| follower.revision() >= next).await;
                if is_first { spacing.reset() } else { _ = spacing.tick().await }
            };
            tokio::select! {
                biased;
                Some(written) = responses.next() => {
                    window.pop_front();
                    match written? {
                        Some(revision) => replayed = revision,
                        None => drains = true,
                    }
                    continue;
                }
                () = sleep_until(end), if is_first || !drains => match is_first {
                    true => return Ok(()),
                    false => drains = true,
                },
                () = turn, if !drains => {}
            }
            if drains {
                continue;
            }
            // The next attempt finds out whether the source still needs a compacted revision.
            let changes = follower.changes_at(next).map_err(|_| EtcdError::FollowStateChanged)?;
            // Order: after a switch back, the store has revisions that came from the source.
            if !is_same_period(self.period, &follower.state()) {
                return Err(EtcdError::FollowStateChanged.into());
            }
            // No comparison tells a new key from a deleted key, so a late request could create it
            // again.
            let is_in_doubt =
                Instant::now() < self.settled_at && changes.iter().all(|kv| kv.version == 1);
            let needs_lease = changes.iter().any(|kv| self.missing_ttl(kv.lease).is_some());
            let NextStep::Send(condition) =
                plan_next(&window, &changes, is_in_doubt || needs_lease)
            else {
                drains = true;
                continue;
            };
            if is_in_doubt {
                sleep_until(self.settled_at).await;
                // The source may have the revision now.
                return Ok(());
            }
            for kv in changes.iter().filter(|_| needs_lease) {
                self.ensure_lease(link, kv.lease).await?;
            }
            follower.replayed_revision.fetch_max(next, Ordering::Relaxed);
            window.push_back(changes.clone());
            responses.push_back(Box::pin(send(link, next, changes, condition)));
        }
    }
}

/// Writes a revision, and returns it unless the request has overtaken its predecessor.
async fn send(
    link: &StoreLink,
    expected: i64,
    changes: Vec<KeyValue>,
    condition: Option<Compare>,
) -> Result<Option<i64>> {
    let has_predecessor = condition.is_some();
    let written = match link.write_revision_if(&changes, condition).await {
        // The window is larger than the source's limit on pending writes.
        Err(error) if has_predecessor && error.is(EtcdError::TooManyRequests) => return Ok(None),
        written => written.map_err(|error| explain(error, expected))?,
    };
    match written {
        (true, revision) if revision == expected => Ok(Some(revision)),
        (false, _) if has_predecessor => Ok(None),
        // An earlier leader may have written it. The next attempt checks that.
        (false, revision) if revision >= expected => Err(EtcdError::FollowStateChanged.into()),
        _ => Err(foreign_write(expected)),
    }
}

/// Decides whether a revision can join the window, and on which condition.
fn plan_next(window: &Window, changes: &[KeyValue], needs_empty_window: bool) -> NextStep {
    let Some(predecessor) = window.back() else { return NextStep::Send(None) };
    let in_flight = window.iter().flatten();
    let bytes: usize = in_flight.chain(changes).map(|kv| kv.key.len() + kv.value.len()).sum();
    let fits = window.len() < WINDOW_REVISIONS_MAX && bytes <= WINDOW_BYTES_MAX;
    if needs_empty_window || !fits || !is_self_contained(changes) || !is_self_contained(predecessor)
    {
        return NextStep::Drain;
    }
    // A key's absence proves its deletion only if no other revision in flight concerns the key.
    let is_proof = |kv: &&KeyValue| {
        let mut earlier = window.iter().rev().skip(1).flatten();
        kv.version > 0 || !earlier.any(|other| other.key == kv.key)
    };
    match predecessor.last().filter(is_proof) {
        Some(kv) => NextStep::Send(Some(is_written(kv))),
        None => NextStep::Drain,
    }
}

fn explain(error: FollowError, revision: i64) -> FollowError {
    if error.is(EtcdError::DuplicateKey) {
        FollowError::Diverged(format!(
            "revision {revision} both puts and deletes a key, and cannot be replayed"
        ))
    } else if error.is_too_large() {
        FollowError::Rejected(format!(
            "revision {revision} needs a higher --max-request-bytes: {error}"
        ))
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a change whose version 0 stands for a deletion.
    fn change(key: &'static str, mod_revision: i64, version: i64) -> KeyValue {
        KeyValue { key: key.into(), mod_revision, version, ..Default::default() }
    }

    #[test]
    fn a_revision_joins_the_window_only_with_a_proof_of_its_predecessor() {
        let (put, deletion) = (change("a", 5, 1), change("a", 6, 0));
        let large = KeyValue { value: vec![0; WINDOW_BYTES_MAX].into(), ..put.clone() };
        let after = |kv| NextStep::Send(Some(is_written(kv)));
        for (in_flight, expected) in [
            (vec![], NextStep::Send(None)),
            (vec![&put], after(&put)),
            (vec![&change("b", 5, 1), &deletion], after(&deletion)),
            // The key is absent before its creation too.
            (vec![&put, &deletion], NextStep::Drain),
            (vec![&large], NextStep::Drain),
            (vec![&put; WINDOW_REVISIONS_MAX], NextStep::Drain),
        ] {
            let window = in_flight.into_iter().map(|kv| vec![kv.clone()]).collect();
            assert_eq!(plan_next(&window, &[change("c", 7, 1)], false), expected);
        }
    }
}
