//! Compares the histories of the two clusters, and keeps their compactions equal, on which the
//! hashes depend.
//!
//! Invariant: a primary takes over a compaction of the source only for a switch back.

use std::sync::atomic::Ordering;

use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use store::{EventKind, Revision};

use crate::error::{FollowError, Result, reject, tolerate};
use crate::follower::Follower;
use crate::link::{SCAN_TIMEOUT, StoreLink, count_all, probe};
use crate::source::SourceMember;

/// The number of revisions in which the check of a new connection looks for a put.
const SEARCHED_REVISIONS_MAX: i64 = 64;
/// How often a comparison is tried. A compaction in either cluster spoils it.
const ATTEMPTS_MAX: usize = 20;
/// Compat: etcd can return a wrong hash during a compaction, so one mismatch proves nothing.
const MISMATCHES_MAX: usize = 3;

impl Follower {
    /// Checks that both clusters have the same last put up to a revision, or else the same number
    /// of keys. A deletion alone proves little, because any store without the key agrees with it.
    ///
    /// *Errors*: `Compacted` if either cluster no longer has the revision.
    pub(crate) async fn compare_history(&self, link: &StoreLink, revision: i64) -> Result {
        self.compare_revision(link, revision).await?;
        let ends_with_put = |revision: &i64| {
            let events = self.events_at(*revision).ok().flatten();
            events.is_some_and(|it| it.events.last().is_some_and(|it| it.kind == EventKind::Put))
        };
        if let Some(put) = (revision - SEARCHED_REVISIONS_MAX..=revision).rev().find(ends_with_put)
            && (put == revision
                || tolerate(EtcdError::Compacted, self.compare_revision(link, put).await)?
                    .is_some())
        {
            return Ok(());
        }
        let count = count_all(revision);
        let own = self.reader.range(&count)?.count;
        match own == link.with_timeout(SCAN_TIMEOUT).range(count).await?.count {
            true => Ok(()),
            false => Err(foreign_write(revision)),
        }
    }

    /// Checks that the last change of a revision is the same in both clusters.
    ///
    /// *Errors*: `Compacted` if either cluster no longer has the revision.
    pub(crate) async fn compare_revision(&self, link: &StoreLink, revision: i64) -> Result {
        let own = self.events_at(revision)?;
        let Some(event) =
            own.as_ref().and_then(|it| it.events.last()).filter(|it| !it.key.is_empty())
        else {
            return link.range(probe(revision)).await.map(drop);
        };
        let request = pb::RangeRequest { key: event.key.clone(), revision, ..Default::default() };
        let found = link.range(request).await?.kvs.first().map(|kv| kv.encode_to_vec());
        match found.as_deref() == (event.kind == EventKind::Put).then_some(&event.kv[..]) {
            true => Ok(()),
            false => Err(foreign_write(revision)),
        }
    }

    /// Repeats the primary's compaction in the copy, once that has the revision. The source's
    /// compacted revision is found by bisection, since no cheap call returns it.
    pub(crate) async fn copy_compaction(&self, link: &StoreLink, source_revision: i64) -> Result {
        let has = |revision| async move {
            tolerate(EtcdError::Compacted, link.range(probe(revision)).await).map(|it| it.is_some())
        };
        if !self.phase().copies_source() {
            let compacted = self.reader.compacted_revision().0;
            let is_due = (2..=source_revision).contains(&compacted) && has(compacted - 1).await?;
            return if is_due { link.compact(compacted).await } else { Ok(()) };
        }
        let (mut gone, mut kept) =
            (self.reader.compacted_revision().0.max(1), source_revision.min(self.revision()));
        // An overtaken copy keeps its history until a seed has checked the source.
        if gone >= kept || has(gone).await? || !has(kept).await? {
            return Ok(());
        }
        while kept - gone > 1 {
            let middle = gone.midpoint(kept);
            *(if has(middle).await? { &mut kept } else { &mut gone }) = middle;
        }
        self.compact(kept).await
    }

    async fn compact(&self, revision: i64) -> Result {
        if revision > self.reader.compacted_revision().0 {
            let request = Request::Compaction(pb::CompactionRequest { revision, physical: false });
            tolerate(EtcdError::Compacted, self.member.propose(request).await)?;
        }
        Ok(())
    }

    /// Compares the copy with every voter of the source, because the member from which it came may
    /// differ from the others. The source had `source_revision` before this call.
    pub(crate) async fn compare_all_members(&self, source_revision: i64) -> Result {
        for SourceMember { endpoint, link, header } in self.dial_members().await? {
            // A member that lacks only the last revisions has the right hash at its own revision.
            let compared = match header.revision < source_revision {
                true => {
                    reject(format!("it has revision {}, not {source_revision}", header.revision))
                }
                false => self.compare_hashes(&link, true).await,
            };
            if let Err(error) = compared {
                return reject(format!(
                    "the source's member at {endpoint} does not confirm this copy: {error}"
                ));
            }
        }
        Ok(())
    }

    /// Compares `HashKV` at the current revision of one member of the source. If that member is
    /// compacted further than this cluster, nothing is compared unless `may_compact` is set.
    pub(crate) async fn compare_hashes(&self, link: &StoreLink, may_compact: bool) -> Result {
        let link = link.with_timeout(SCAN_TIMEOUT);
        let mut mismatches = 0;
        for _ in 0..ATTEMPTS_MAX {
            let compared = self.compare_hashes_once(&link, may_compact).await;
            match tolerate(EtcdError::Compacted, compared) {
                Ok(Some(())) => return Ok(()),
                Ok(None) => {}
                Err(FollowError::Diverged(_)) if mismatches + 1 < MISMATCHES_MAX => mismatches += 1,
                Err(error) => return Err(error),
            }
            tokio::time::sleep(self.settings.election_timeout / 10).await;
        }
        reject("the hashes cannot be compared, because the compacted revisions keep differing")
    }

    async fn wait_for_revision(&self, revision: i64) -> Result {
        let copied = self.until(|| self.revision() >= revision);
        tokio::time::timeout(self.settings.request_timeout, copied).await.or_else(|_| {
            reject(format!("this cluster is still {} revisions behind", revision - self.revision()))
        })
    }

    async fn compare_hashes_once(&self, link: &StoreLink, may_compact: bool) -> Result {
        // Order: a hash pauses the source's writes, so it is requested only if it can be compared.
        let newest = link.header().await?.revision;
        self.wait_for_revision(newest).await?;
        if newest < self.reader.compacted_revision().0 {
            return if may_compact { Err(EtcdError::Compacted.into()) } else { Ok(()) };
        }
        let theirs: pb::HashKvResponse = link.call("Maintenance/HashKV", ()).await?;
        // Compat: before etcd 3.6, only the header has the hashed revision.
        let revision = match theirs.hash_revision {
            0 => theirs.header.unwrap_or_default().revision,
            revision => revision,
        };
        self.wait_for_revision(revision).await?;
        match self.reader.compacted_revision().0 {
            own if own < theirs.compact_revision && !may_compact => return Ok(()),
            own if own > theirs.compact_revision && own <= revision => link.compact(own).await?,
            _ => self.compact(theirs.compact_revision).await?,
        }
        // The compacted revision, if requested by its number, has the hash from before the
        // compaction.
        let own = self
            .member
            .hash(Revision(if revision == theirs.compact_revision { 0 } else { revision }))
            .await?;
        if (own.hash_revision.0, own.compact_revision.0) != (revision, theirs.compact_revision) {
            return Err(EtcdError::Compacted.into());
        }
        // Compat: the hash of a store without keys depends on the progress of its compaction.
        let count = count_all(revision);
        if own.hash != theirs.hash
            && (self.reader.range(&count)?.count > 0 || link.range(count).await?.count > 0)
        {
            return Err(FollowError::Diverged(format!(
                "revision {revision} has the hash {} here, and {} in the source",
                own.hash, theirs.hash
            )));
        }
        self.compared_revision.fetch_max(revision, Ordering::Relaxed);
        Ok(())
    }
}

impl StoreLink {
    /// Compacts the other cluster, unless it is compacted that far already.
    pub(crate) async fn compact(&self, revision: i64) -> Result {
        let request = pb::CompactionRequest { revision, physical: false };
        tolerate::<()>(EtcdError::Compacted, self.call("KV/Compact", request).await).map(drop)
    }
}

pub(crate) fn foreign_write(revision: i64) -> FollowError {
    FollowError::Diverged(format!(
        "the source has another change at revision {revision}: a client has written to it, a lease \
         has expired in it, or it was restored"
    ))
}
