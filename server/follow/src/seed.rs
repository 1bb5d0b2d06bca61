//! Fills the store from a snapshot of the source, through the log.
//!
//! Invariants: the revision never decreases. An earlier copy is discarded only for a snapshot that
//! has arrived, has been read to its end, and fits. Users are copied before any key.

use futures::TryStreamExt as _;
use prost::Message as _;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::status::EtcdError;
use raft_proto::log::mirror::Part;
use raft_proto::log::{KeptRows, MirroredUsers, SourceRow};

use crate::error::{FollowError, Result};
use crate::follower::{Follower, is_same_period};
use crate::link::{StoreLink, event_revision};
use crate::snapshot::SourceSnapshot;

/// The size at which a command is full. A revision is never split.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// The least distance by which Engram raises the revision in a restore or a promotion.
pub(crate) const REVISION_JUMP: i64 = 1_000_000_000;

impl Follower {
    pub(crate) async fn seed(&self, link: &StoreLink, period: &FollowState) -> Result {
        let before = self.state();
        if !is_same_period(period, &before) {
            return Err(EtcdError::FollowStateChanged.into());
        }
        let has_copy = before.phase() != Phase::Seeding;
        if has_copy {
            self.record_problem("copy", describe_compaction(self.revision()));
        } else {
            self.problems.lock().remove("copy");
        }
        if before.source_cluster_id == 0 || has_copy {
            link.check_not_fenced().await?;
        }
        let header = link.header().await?;
        let snapshot = self.source()?.dialer.snapshot(link).await?;
        let own = self.revision();
        if has_copy && (snapshot.restored_at > own || snapshot.compacted - own >= REVISION_JUMP) {
            return Err(FollowError::Diverged(format!(
                "the source was restored with a raised revision, and may lack changes up to {own}"
            )));
        }
        // Order: from the next command on, the earlier copy is given up.
        if has_copy {
            self.check_replacement(&snapshot, header.revision).await?;
        }
        let users = MirroredUsers { replaces: Some(self.auth_status()), ..snapshot.users.clone() };
        self.mirror(&before, Part::Users(users)).await?;
        let state = self
            .advance(&before, |next| {
                next.set_phase(Phase::Seeding);
                next.source_cluster_id = header.cluster_id;
            })
            .await?;
        self.import(&state, snapshot).await?;
        // The source may be gone by now, and the keys are worth having without their leases' TTLs.
        if let Err(error) = self.copy_leases(link, &state, false).await {
            tracing::warn!(%error, "the leases of the source will be copied later");
        }
        self.advance(&state, |next| next.set_phase(Phase::Following)).await.map(drop)
    }

    /// Rejects a snapshot whose import would fail, or that lacks a revision that the source had.
    async fn check_replacement(&self, snapshot: &SourceSnapshot, source_revision: i64) -> Result {
        let bytes = snapshot.verify(source_revision, &self.reader).await?;
        if !self.member.has_space_for(bytes) {
            return Err(FollowError::UnusableSnapshot(format!(
                "its {} MiB exceed --quota-backend-bytes, or the free disk space",
                bytes.div_ceil(1 << 20)
            )));
        }
        Ok(())
    }

    async fn import(&self, state: &FollowState, snapshot: SourceSnapshot) -> Result {
        let (compacted, mut rows) = (snapshot.compacted, (snapshot.read_rows)());
        // An interrupted import is continued if it has got past the compacted revision.
        let starts_over = self.revision() <= compacted.max(self.reader.compacted_revision().0);
        if starts_over {
            self.mirror(state, Part::Reset(compacted)).await?;
        }
        let revision_of = |row: &SourceRow| row.event.as_ref().map_or(0, event_revision);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        loop {
            let row = rows.try_next().await?;
            if row.as_ref().is_none_or(|row| {
                bytes >= BATCH_BYTES && batch.last().map(revision_of) != Some(revision_of(row))
            }) {
                let mut kept = std::mem::take(&mut batch);
                let later =
                    kept.split_off(kept.partition_point(|row| revision_of(row) <= compacted));
                if starts_over && !kept.is_empty() {
                    self.mirror(state, Part::Kept(KeptRows { rows: kept })).await?;
                }
                self.commit_events(state, later.into_iter().filter_map(|row| row.event).collect())
                    .await?;
                bytes = 0;
            }
            let Some(row) = row else { return Ok(()) };
            bytes += row.encoded_len();
            batch.push(row);
        }
    }
}

fn describe_compaction(revision: i64) -> String {
    format!(
        "the source has compacted the revisions after {revision} before they were copied, so the \
         copy starts again from a snapshot"
    )
}
