//! Tracks every lease: how long it was promised to live, and when it ended.
//!
//! Invariants checked: a lease never ends before the time that its grant or last acknowledged
//! renewal promised, unless a client revoked it. No response reports an ended lease as renewed, or
//! a live lease as gone. The keys of a lease are all deleted in one revision, which changes nothing
//! else. A leader that took over now would keep every promise, because no checkpoint is too short.
//!
//! Must not know: members, links, or who holds a lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use bytes::Bytes;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use store::{EventKind, LeaseId, LeaseInfo, RevisionEvents};
use tokio::time::Instant;

use crate::ledger::Ledger;

/// The least time that a new leader adds to every lease.
const EXTENSION_MIN: Duration = Duration::from_secs(1);

/// The record of all leases in a run, used to check the lease invariants.
#[derive(Default)]
pub(crate) struct LeaseBook {
    /// Whether leases can end in a source, before the observed members learn of it.
    pub(crate) has_source: bool,
    /// The highest log index whose state was checked.
    index: u64,
    /// The highest revision that was processed.
    revision: i64,
    leases: BTreeMap<i64, LeaseNote>,
    /// The IDs of all leases at `index`, including those that are not in `leases`.
    existing: BTreeSet<i64>,
    /// The ID of the lease that each key is currently attached to.
    attached: BTreeMap<Bytes, i64>,
}

struct LeaseNote {
    ttl: Duration,
    /// The earliest time at which the lease may expire.
    promised: Instant,
    /// Whether the lease has appeared in a member's state.
    seen: bool,
    ended: Option<Instant>,
    /// Whether a client requested to revoke the lease.
    revoke_requested: bool,
    /// The revisions that removed keys from the lease, and whether each changed nothing else.
    freed: BTreeMap<i64, bool>,
    /// The remaining time in the newest state, if that has a checkpoint.
    checkpoint: Option<Duration>,
}

impl LeaseNote {
    fn check_checkpoint(&self, id: i64) -> Result<()> {
        let Some(remaining) = self.checkpoint.filter(|_| self.ended.is_none()) else {
            return Ok(());
        };
        let early = self.promised.duration_since(Instant::now() + remaining + EXTENSION_MIN);
        ensure!(early.is_zero(), "a new leader would end lease {id} {early:?} early");
        Ok(())
    }
}

impl LeaseBook {
    /// Records a grant request for a new, unique lease ID.
    pub(crate) fn record_grant_request(&mut self, id: i64, ttl: Duration) {
        let note = LeaseNote {
            ttl,
            promised: Instant::now() + ttl,
            seen: false,
            ended: None,
            revoke_requested: false,
            freed: BTreeMap::new(),
            checkpoint: None,
        };
        self.leases.insert(id, note);
    }

    /// Records that a client requested to revoke a lease.
    pub(crate) fn record_revoke_request(&mut self, id: i64) {
        if let Some(noted) = self.leases.get_mut(&id) {
            noted.revoke_requested = true;
        }
    }

    /// Records and checks a renewal that was sent at `sent` and acknowledged with `ttl`.
    pub(crate) fn renewed(&mut self, id: i64, sent: Instant, ttl: Duration) -> Result<()> {
        let Some(noted) = self.leases.get_mut(&id) else { return Ok(()) };
        if ttl != noted.ttl {
            bail!("lease {id} was renewed for {ttl:?}, but granted {:?}", noted.ttl);
        }
        let promised = sent + ttl;
        if let Some(ended) = noted.ended {
            if ended < sent {
                let late = sent - ended;
                bail!("lease {id} was renewed {late:?} after its end");
            }
            if !noted.revoke_requested && ended < promised {
                let early = promised - ended;
                bail!("lease {id} was renewed, and ended {early:?} early");
            }
        }
        noted.promised = noted.promised.max(promised);
        noted.check_checkpoint(id)
    }

    /// Records and checks the checkpoints in a member's state, unless a newer state is known.
    pub(crate) fn record_checkpoints(&mut self, index: u64, leases: &[LeaseInfo]) -> Result<()> {
        if index < self.index || self.has_source {
            return Ok(());
        }
        for LeaseInfo { id: LeaseId(id), remaining_ttl_s, .. } in leases {
            let Some(noted) = self.leases.get_mut(id) else { continue };
            let remaining = Duration::from_secs(remaining_ttl_s.unsigned_abs());
            noted.checkpoint = Some(remaining).filter(|it| !it.is_zero());
            noted.check_checkpoint(*id)?;
        }
        Ok(())
    }

    /// Checks that a lease has really ended, after a member reported to a client that it is gone.
    pub(crate) fn reported_gone(&self, id: i64) -> Result<()> {
        match self.leases.get(&id) {
            // A lease ends in the source before it ends in the copy.
            Some(noted) if self.has_source && noted.revoke_requested => Ok(()),
            Some(noted) if self.has_source && Instant::now() >= noted.promised => Ok(()),
            Some(noted) if (noted.seen || self.has_source) && noted.ended.is_none() => {
                Err(anyhow!("lease {id} is live, but was reported as expired"))
            }
            _ => Ok(()),
        }
    }

    /// Checks a lease that has ended although a renewal reached a stable leader at `arrived`.
    pub(crate) fn check_renewal_was_late(&self, id: i64, arrived: Instant) -> Result<()> {
        let Some(noted) = self.leases.get(&id).filter(|_| !self.has_source) else { return Ok(()) };
        if arrived < noted.promised && noted.ended.is_some_and(|at| at < arrived + noted.ttl) {
            let early = noted.promised - arrived;
            bail!("lease {id} expired although its renewal reached the leader {early:?} early");
        }
        Ok(())
    }

    /// Returns whether a lease exists in the newest state, or `None` if a source may know better.
    pub(crate) fn exists(&self, id: i64) -> Option<bool> {
        (!self.has_source).then(|| self.existing.contains(&id))
    }

    /// Follows new revisions to track which lease holds which key. Revisions that were already seen
    /// are skipped.
    pub(crate) fn follow(&mut self, events: &[RevisionEvents]) -> Result<()> {
        for made in events {
            if made.revision.0 > self.revision {
                self.revision = made.revision.0;
                self.follow_one(made)?;
            }
        }
        Ok(())
    }

    fn follow_one(&mut self, made: &RevisionEvents) -> Result<()> {
        let mut freed = BTreeSet::new();
        for event in made.events.iter() {
            let lease = match event.kind {
                EventKind::Delete => 0,
                EventKind::Put => lease_of(&event.kv)?,
            };
            let before = match lease {
                0 => self.attached.remove(&event.key),
                _ => self.attached.insert(event.key.clone(), lease),
            };
            freed.insert(before.filter(|before| *before != lease || lease == 0).unwrap_or(0));
        }
        let alone = freed.len() == 1;
        for lease in freed {
            if let Some(noted) = self.leases.get_mut(&lease) {
                noted.freed.insert(made.revision.0, alone);
            }
        }
        Ok(())
    }

    /// Takes the keys of all leases from the ledger, because a seed has skipped revisions.
    pub(crate) fn skip_to(&mut self, revision: i64, ledger: &Ledger) {
        if revision > self.revision {
            self.revision = revision;
            let keys = ledger.range(&[0], &[0], revision).into_iter().filter(|kv| kv.lease != 0);
            self.attached = keys.map(|kv| (kv.key.clone(), kv.lease)).collect();
        }
    }

    /// Checks the leases in a member's state at a log index; an index that was already seen is
    /// skipped.
    ///
    /// The keys of the leases in the book are deleted only together with their lease.
    pub(crate) fn state(&mut self, index: u64, living: &BTreeSet<i64>) -> Result<()> {
        if index <= self.index {
            return Ok(());
        }
        self.index = index;
        self.existing.clone_from(living);
        let now = Instant::now();
        for (id, noted) in &mut self.leases {
            let lives = living.contains(id);
            noted.seen |= lives;
            if lives || !noted.seen || noted.ended.is_some() {
                continue;
            }
            noted.ended = Some(now);
            if let Some((key, _)) = self.attached.iter().find(|(_, lease)| *lease == id) {
                bail!("lease {id} has ended, but its key {key:?} still exists");
            }
            if noted.freed.len() > 1 || noted.freed.values().any(|alone| !alone) {
                let freed = &noted.freed;
                bail!("the keys of lease {id} were not deleted together and alone: {freed:?}");
            }
            if !noted.revoke_requested && now < noted.promised {
                let early = noted.promised - now;
                bail!("lease {id} of {:?} ended {early:?} early", noted.ttl);
            }
        }
        Ok(())
    }

    /// Returns the number of leases that existed, and the number of them that expired without a
    /// revoke request.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let seen = self.leases.values().filter(|noted| noted.seen);
        let expired = seen.clone().filter(|noted| noted.ended.is_some() && !noted.revoke_requested);
        (seen.count(), expired.count())
    }

    /// Returns a lease that is still alive, if any. Call it once no client renews leases.
    pub(crate) fn living(&self) -> Option<i64> {
        let living = |noted: &LeaseNote| noted.seen && noted.ended.is_none();
        self.leases.iter().find(|(_, noted)| living(noted)).map(|(id, _)| *id)
    }
}

/// Returns the set of the IDs of `leases`.
pub(crate) fn ids(leases: &[LeaseInfo]) -> BTreeSet<i64> {
    leases.iter().map(|lease| lease.id.0).collect()
}

fn lease_of(kv: &Bytes) -> Result<i64> {
    let kv = KeyValue::decode(kv.clone());
    kv.map(|kv| kv.lease).map_err(|error| anyhow!("an event is not a valid key-value: {error}"))
}

#[cfg(test)]
mod tests {
    use store::{Event, Revision};

    use super::*;

    const TTL: Duration = Duration::from_secs(5);

    fn granted(id: i64) -> LeaseBook {
        let mut book = LeaseBook::default();
        book.record_grant_request(id, TTL);
        book.state(1, &BTreeSet::from([id])).expect("granted");
        book
    }

    fn event(kind: EventKind, key: &str, lease: i64) -> Event {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let kv = KeyValue { key: key.clone(), lease, ..KeyValue::default() };
        let kv = kv.encode_to_vec().into();
        Event { kind, key, kv, created: false, lease: LeaseId(lease) }
    }

    fn revision(number: i64, events: &[Event]) -> RevisionEvents {
        RevisionEvents { revision: Revision(number), events: events.into() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_ends_no_earlier_than_promised() {
        let mut book = granted(7);
        tokio::time::advance(TTL).await;
        book.state(2, &BTreeSet::new()).expect("no violation");
        let mut book = granted(7);
        let sent = Instant::now();
        tokio::time::advance(TTL / 2).await;
        assert!(book.state(2, &BTreeSet::new()).is_err());
        assert!(book.renewed(7, sent, TTL).is_err(), "it ended before that time was over");
        assert!(book.renewed(7, sent, TTL * 2).is_err(), "this was not granted");
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_extends_the_lease_and_is_invalid_after_expiry() {
        let mut book = granted(7);
        tokio::time::advance(TTL / 2).await;
        book.renewed(7, Instant::now(), TTL).expect("no violation");
        assert!(book.reported_gone(7).is_err());
        tokio::time::advance(TTL).await;
        book.state(2, &BTreeSet::new()).expect("no violation");
        book.reported_gone(7).expect("no violation");
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(book.renewed(7, Instant::now(), TTL).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_is_acknowledged_only_after_its_checkpoint_is_cleared() {
        let lease =
            |remaining_ttl_s| [LeaseInfo { id: LeaseId(7), granted_ttl_s: 5, remaining_ttl_s }];
        let mut book = granted(7);
        tokio::time::advance(Duration::from_secs(3)).await;
        book.record_checkpoints(2, &lease(2)).expect("no violation");
        assert!(book.renewed(7, Instant::now(), TTL).is_err());
        book.record_checkpoints(3, &lease(0)).expect("no violation");
        book.renewed(7, Instant::now(), TTL).expect("no violation");
        assert!(book.record_checkpoints(4, &lease(2)).is_err(), "the checkpoint came late");
    }

    #[tokio::test(start_paused = true)]
    async fn revoked_lease_may_end_before_its_ttl() {
        let mut book = granted(7);
        book.record_revoke_request(7);
        book.state(2, &BTreeSet::new()).expect("no violation");
    }

    #[tokio::test(start_paused = true)]
    async fn keys_of_a_lease_must_be_deleted_in_one_revision() {
        let put = |key| event(EventKind::Put, key, 7);
        let delete = |key| event(EventKind::Delete, key, 0);
        let ends_with = |events: &[RevisionEvents]| {
            let mut book = granted(7);
            book.record_revoke_request(7);
            let puts =
                [revision(2, &[put("a")]), revision(3, &[put("b")]), revision(4, &[put("a")])];
            book.follow(&puts).expect("attached");
            book.follow(events).expect("followed");
            book.follow(&puts).expect("nothing new");
            book.state(2, &BTreeSet::new())
        };
        let together = revision(5, &[delete("a"), delete("b")]);
        ends_with(&[together]).expect("no violation");
        let apart = [revision(5, &[delete("a")]), revision(6, &[delete("b")])];
        assert!(ends_with(&apart).is_err());
        assert!(ends_with(&[]).is_err(), "both stay");
        let with_another = revision(5, &[delete("a"), delete("b"), event(EventKind::Put, "c", 0)]);
        assert!(ends_with(&[with_another]).is_err());
    }
}
