//! Fills the store from a snapshot of the source, through the log.
//!
//! Invariants: the revision never decreases. An earlier copy is discarded only after the whole
//! snapshot has arrived. Users are copied before any key.

use futures::TryStreamExt as _;
use prost::Message as _;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::log::mirror::Part;
use proto::log::{KeptRows, MirroredUsers, SourceRow};
use proto::status::EtcdError;

use crate::error::{FollowError, Result};
use crate::follower::{Follower, is_same_period};
use crate::link::{StoreLink, event_revision};
use crate::source::SourceSnapshot;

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
        if before.phase() == Phase::Seeding {
            self.problems.lock().remove("copy");
        } else {
            let own = self.revision();
            self.record_problem("copy", format!("the source has compacted the revisions after {own} before they were copied, so \
                 the copy starts again from a snapshot"));
        }
        if before.source_cluster_id == 0 {
            link.check_not_fenced().await?;
        }
        let cluster_id = link.header().await?.cluster_id;
        let snapshot = self.source()?.dialer.snapshot(link).await?;
        let own = self.revision();
        if before.phase() != Phase::Seeding
            && (snapshot.restored_at > own || snapshot.compacted - own >= REVISION_JUMP)
        {
            return Err(FollowError::Diverged(format!(
                "the source was restored with a raised revision, and may lack changes up to {own}"
            )));
        }
        let users = MirroredUsers { replaces: Some(self.auth_status()), ..snapshot.users.clone() };
        self.mirror(&before, Part::Users(users)).await?;
        let state = self
            .advance(&before, |next| {
                next.set_phase(Phase::Seeding);
                next.source_cluster_id = cluster_id;
            })
            .await?;
        self.import(&state, snapshot).await?;
        // The source may be gone by now, and the keys are worth having without their leases' TTLs.
        if let Err(error) = self.copy_leases(link, &state, false).await {
            tracing::warn!(%error, "the leases of the source will be copied later");
        }
        self.advance(&state, |next| next.set_phase(Phase::Following)).await.map(drop)
    }

    async fn import(&self, state: &FollowState, snapshot: SourceSnapshot) -> Result {
        let SourceSnapshot { compacted, mut rows, .. } = snapshot;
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
