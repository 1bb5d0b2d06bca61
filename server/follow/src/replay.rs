//! Keeps the source current after a switch, by writing each revision to it.
//!
//! Invariant: the replay stores no position. It continues from the source's revision, after it has
//! checked that this revision is its own.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use prost::Message as _;
use proto::admin::FollowState;
use proto::mvccpb::KeyValue;
use proto::status::EtcdError;
use store::{EventLimits, LeaseId, Revision, RevisionEvents};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::compare::foreign_write;
use crate::error::{FollowError, Result};
use crate::follower::{Follower, is_same_period};
use crate::leases::is_same_ttl;
use crate::link::StoreLink;

const READ_LIMITS: EventLimits = EventLimits { revisions_max: 64, bytes_max: 1 << 20 };
/// The election timeouts for which the fence stays after a switch, to stop writes on their way.
pub(crate) const FENCE_TIMEOUTS: u32 = 3;

/// The TTLs of the leases in the source.
type GrantedTtls = BTreeMap<i64, i64>;

impl Follower {
    /// Replays revisions until that fails.
    pub(crate) async fn replay_revisions(&self, period: &FollowState) -> Result {
        let settled_at = Instant::now() + FENCE_TIMEOUTS * self.settings.election_timeout;
        if period.keeps_fence {
            self.wait_for_late_writes(settled_at).await;
            let release =
                |next: &mut FollowState| (next.keeps_fence, next.epoch) = (false, next.epoch + 1);
            return self.advance(period, release).await.map(drop);
        }
        self.lift_old_fences(&self.current_link().await?.0, period).await?;
        let mut leases = GrantedTtls::new();
        loop {
            let (link, mut replayed) = self.current_link().await?;
            self.check_replayed(&link, replayed).await?;
            self.push_leases(&link, period).await?;
            let listed = link.leases().await?;
            leases.retain(|id, _| listed.contains(id));
            let unknown = listed.iter().filter(|id| !leases.contains_key(id)).copied().collect();
            leases.extend(link.granted_ttls(unknown).await?);
            for id in listed {
                self.ensure_lease(&link, id, &mut leases).await?;
            }
            let end = Instant::now() + self.settings.election_timeout;
            while Instant::now() < end
                && timeout_at(end, self.until(|| self.revision() > replayed)).await.is_ok()
            {
                let revisions =
                    self.reader.events(Revision(replayed + 1), Revision(i64::MAX), READ_LIMITS)?;
                // Order: after a switch back, the store has revisions that came from the source.
                if !is_same_period(period, &self.state()) {
                    return Ok(());
                }
                if revisions.first().is_some_and(|it| self.may_be_written_twice(it)) {
                    self.wait_for_late_writes(settled_at).await;
                    // The source may have the revision now.
                    break;
                }
                for revision in revisions {
                    self.replay(&link, &revision, &mut leases).await?;
                    replayed = revision.revision.0;
                }
            }
            self.problems.lock().remove("copy");
        }
    }

    /// Returns whether an earlier request with the source's next revision may be on its way, and
    /// could take effect after a second one. No comparison tells a new key from a deleted key.
    fn may_be_written_twice(&self, next: &RevisionEvents) -> bool {
        self.replay_in_doubt.load(Ordering::Relaxed) && next.events.iter().all(|it| it.created)
    }

    /// Gives the writes that were sent to the source time to arrive. A write that is later still
    /// raises the alarm.
    async fn wait_for_late_writes(&self, settled_at: Instant) {
        sleep_until(settled_at).await;
        self.replay_in_doubt.store(false, Ordering::Relaxed);
    }

    /// Checks that the source's newest revision came from this cluster.
    pub(crate) async fn check_replayed(&self, link: &StoreLink, revision: i64) -> Result {
        self.member.read_index().await?;
        if revision > self.revision() {
            return Err(foreign_write(revision));
        }
        let compacted = self.reader.compacted_revision().0;
        if revision < compacted && link.header().await?.revision < compacted {
            return Err(FollowError::Diverged(format!(
                "the source is at revision {revision}, but this cluster is compacted at {compacted}"
            )));
        }
        self.compare_revision(link, revision).await
    }

    /// Grants a lease that the source lacks, or whose ID a client has reused with another TTL.
    async fn ensure_lease(&self, link: &StoreLink, id: i64, leases: &mut GrantedTtls) -> Result {
        let ttl_s = self.reader.lease(LeaseId(id)).map_or(0, |it| it.granted_ttl_s);
        let is_missing = match leases.get(&id) {
            Some(&known) => {
                ttl_s != 0 && !is_same_ttl(ttl_s, known) && link.revoke_unused(id).await?
            }
            None => true,
        };
        if is_missing {
            link.grant(id, ttl_s).await?;
            leases.insert(id, ttl_s);
        }
        Ok(())
    }

    async fn replay(
        &self,
        link: &StoreLink,
        events: &RevisionEvents,
        leases: &mut GrantedTtls,
    ) -> Result {
        let changes = events.events.iter().map(|event| KeyValue::decode(event.kv.clone()));
        let changes = Vec::from_iter(changes.map(|kv| kv.expect("the store has parsed the row")));
        for kv in changes.iter().filter(|kv| kv.lease != 0) {
            self.ensure_lease(link, kv.lease, leases).await?;
        }
        let expected = events.revision.0;
        self.replay_in_doubt.store(true, Ordering::Relaxed);
        let written = link.write_revision(&changes).await;
        // After a failed comparison, an earlier leader may have sent the next revision too.
        self.replay_in_doubt.store(!matches!(written, Ok((true, _))), Ordering::Relaxed);
        match written.map_err(|error| explain(error, expected))? {
            (true, revision) if revision == expected => Ok(()),
            // An earlier leader may have written it. The next attempt checks that.
            (false, revision) if revision >= expected => Err(EtcdError::FollowStateChanged.into()),
            _ => Err(foreign_write(expected)),
        }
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
