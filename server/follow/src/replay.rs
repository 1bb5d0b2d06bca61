//! Keeps the source current after a switch, by writing each revision to it.
//!
//! Invariant: the replay stores no position. It continues from the source's revision, after it has
//! checked that this revision is its own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use prost::Message as _;
use proto::admin::FollowState;
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use store::LeaseId;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::compare::foreign_write;
use crate::error::{FollowError, Result, tolerate};
use crate::follower::{Follower, is_same_period};
use crate::leases::is_same_ttl;
use crate::link::StoreLink;
use crate::revision::OfferedRevision;
use crate::window::ReplayWindow;

/// The election timeouts for which the fence stays after a switch, to stop writes on their way.
pub(crate) const FENCE_TIMEOUTS: u32 = 3;
/// The least time between two requests in flight. etcd reorders requests that arrive together.
const SPACING: Duration = Duration::from_millis(1);

/// The TTLs of the leases in the source.
type GrantedTtls = BTreeMap<i64, i64>;

/// One attempt to keep the source current.
struct Replay<'a> {
    follower: &'a Follower,
    period: &'a FollowState,
    leases: GrantedTtls,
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
        let is_in_doubt = self.replay_in_doubt.load(Ordering::Relaxed);
        let settled_at = Instant::now() + late * u32::from(is_in_doubt);
        let mut replay = Replay { follower: self, period, leases: GrantedTtls::new() };
        loop {
            let (link, replayed) = self.current_link().await?;
            self.check_replayed(&link, replayed).await?;
            self.replayed_revision.store(replayed, Ordering::Relaxed);
            let link = self.settle_source(&link, period).await?;
            // Order: a late request of an earlier attempt could create a key that this one has
            // deleted, or attach a key to a lease that this one is about to revoke.
            if Instant::now() < settled_at {
                sleep_until(settled_at).await;
                continue;
            }
            self.replay_in_doubt.store(true, Ordering::Relaxed);
            replay.copy_leases(&link).await?;
            replay.send_revisions(&link, replayed).await?;
            self.replay_in_doubt.store(false, Ordering::Relaxed);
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
    async fn send_revisions(&mut self, link: &StoreLink, replayed: i64) -> Result {
        let follower = self.follower;
        let end = Instant::now() + follower.settings.election_timeout;
        let mut window = ReplayWindow::new(replayed);
        // The responses are read in order, but a rejection must stop the sending at once.
        let is_overloaded = AtomicBool::new(false);
        let mut responses: FuturesOrdered<BoxFuture<'_, Result<_>>> = FuturesOrdered::new();
        let mut spacing = interval(SPACING);
        spacing.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut awaits_response = false;
        loop {
            let turn = async {
                follower.until(|| follower.revision() >= window.awaited()).await;
                if window.is_empty() { spacing.reset() } else { _ = spacing.tick().await }
            };
            tokio::select! {
                biased;
                Some(response) = responses.next() => {
                    let (has_written, reached) = response?;
                    window.pop(has_written);
                    // An earlier leader may have written more. The next attempt checks that.
                    if reached >= window.next() {
                        return Err(EtcdError::FollowStateChanged.into());
                    }
                    awaits_response = false;
                    continue;
                }
                () = sleep_until(end) => break,
                () = turn, if !awaits_response => {}
            }
            let next = window.next();
            // The next attempt finds out whether the source still needs a compacted revision.
            let changes = follower.changes_at(next).map_err(|_| EtcdError::FollowStateChanged)?;
            // Order: after a switch back, the store has revisions that came from the source.
            if !is_same_period(self.period, &follower.state()) {
                return Err(EtcdError::FollowStateChanged.into());
            }
            let is_alone = window.is_empty();
            let needs_lease = changes.iter().any(|kv| self.missing_ttl(kv.lease).is_some());
            let must_be_alone =
                is_overloaded.fetch_and(!is_alone, Ordering::Relaxed) || needs_lease;
            awaits_response = must_be_alone && !is_alone || !window.admits(&changes);
            if awaits_response {
                continue;
            }
            for kv in changes.iter().filter(|_| needs_lease) {
                self.ensure_lease(link, kv.lease).await?;
            }
            follower.replayed_revision.fetch_max(next, Ordering::Relaxed);
            responses.push_back(Box::pin(send(link, next, window.push(changes), &is_overloaded)));
        }
        while responses.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

/// Offers the source the revisions up to `newest`. Returns whether it has written one, and a
/// revision that it has reached.
async fn send(
    link: &StoreLink,
    newest: i64,
    offered: Vec<OfferedRevision>,
    is_overloaded: &AtomicBool,
) -> Result<(bool, i64)> {
    let is_first = offered[0].condition.is_none();
    // Repetitions of later requests would take the place of the one that the source needs.
    let mut link = link.clone();
    link.waits_out_overload = is_first;
    let (position, revision) = match link.write_one_of(&offered).await {
        // The window is larger than the source's limit on pending writes.
        Err(error) if !is_first && error.is(EtcdError::TooManyRequests) => {
            is_overloaded.store(true, Ordering::Relaxed);
            return Ok((false, 0));
        }
        written => written.map_err(|error| explain(error, newest))?,
    };
    match position.map(|position| newest - position as i64) {
        Some(written) if written == revision => Ok((true, revision)),
        Some(written) => Err(foreign_write(written)),
        None if is_first && revision < newest => Err(foreign_write(newest)),
        // The request came too early or too late.
        None => Ok((false, revision)),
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
