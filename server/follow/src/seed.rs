//! Brings the copy to the state of a snapshot of the source, through the log.
//!
//! Invariants: the earlier copy stays whole, readable and fit for a promotion until one command
//! installs the new rows. Users are copied before any key.

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _, future};
use prost::Message as _;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::status::EtcdError;
use raft_proto::log::mirror::Part;
use raft_proto::log::{MirroredUsers, SourceRow, StagedRows, StagedSeed};
use tokio::time::timeout;

use crate::error::{FollowError, Result, reject};
use crate::follower::{Follower, is_same_period};
use crate::link::{StoreLink, event_revision};

/// The size at which a command is full.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// The least distance by which Engram raises the revision in a restore or a promotion.
pub(crate) const REVISION_JUMP: i64 = 1_000_000_000;

impl Follower {
    pub(crate) async fn seed(&self, link: &StoreLink, period: &FollowState) -> Result {
        let upgraded = self.until(|| self.is_upgraded());
        if timeout(self.settings.request_timeout, upgraded).await.is_err() {
            return reject(
                "a seed needs all members to respond, and to run release 0.4.0 or later",
            );
        }
        let (before, base) = (self.state(), self.revision());
        if !is_same_period(period, &before) || before.phase() == Phase::Switching {
            return Err(EtcdError::FollowStateChanged.into());
        }
        let has_copy = before.phase() != Phase::Seeding;
        if has_copy {
            self.record_problem("copy", describe_compaction(base));
        } else {
            self.problems.lock().remove("copy");
        }
        link.check_not_fenced().await?;
        let header = link.header().await?;
        let snapshot = self.dialer()?.snapshot(link).await?;
        if has_copy && (snapshot.restored_at > base || snapshot.compacted - base >= REVISION_JUMP) {
            return Err(FollowError::Diverged(format!(
                "the source was restored with a raised revision, and may lack changes up to {base}"
            )));
        }
        let plan = snapshot.plan(&self.reader, base, header.revision).await;
        // An earlier leader's last command may have changed the copy during the comparison.
        if self.revision() != base {
            return Err(EtcdError::FollowStateChanged.into());
        }
        if !has_copy && matches!(plan, Err(FollowError::Diverged(_))) {
            let alarm = "a seed of release 0.3.0 has not finished; create the copy again";
            return Err(FollowError::Diverged(alarm.to_owned()));
        }
        let plan = plan?;
        if !self.member.has_space_for(plan.state_bytes, plan.staged_bytes) {
            return Err(FollowError::UnusableSnapshot(format!(
                "its {} MiB exceed --quota-backend-bytes, or the free disk space",
                plan.state_bytes.div_ceil(1 << 20)
            )));
        }
        let users = MirroredUsers { replaces: Some(self.auth_status()), ..snapshot.users.clone() };
        self.mirror(&before, Part::Users(users)).await?;
        // The new sequence number keeps out the delayed commands of an earlier attempt.
        let state =
            self.advance(&before, |next| next.source_cluster_id = header.cluster_id).await?;
        let is_new = move |row: &SourceRow| row.event.as_ref().map_or(0, event_revision) > base;
        let rows = (snapshot.read_rows)().try_filter(move |row| future::ready(is_new(row)));
        self.stage(&state, base, rows.boxed()).await?;
        self.stage(&state, base, stream::iter(plan.deletions).map(Ok).boxed()).await?;
        // The source may be gone by now, and the keys are worth having without their leases' TTLs.
        if let Err(error) = self.copy_leases(link, &state, false).await {
            tracing::warn!(%error, "the leases of the source will be copied later");
        }
        let (revision, compacted_revision) = (plan.revision, snapshot.compacted);
        let seed = StagedSeed { base_revision: base, revision, compacted_revision };
        self.mirror(&state, Part::Install(seed)).await?;
        self.problems.lock().remove("copy");
        tracing::info!(revision, "installed a snapshot of the source");
        Ok(())
    }

    async fn stage(
        &self,
        state: &FollowState,
        base_revision: i64,
        mut rows: BoxStream<'static, Result<SourceRow>>,
    ) -> Result {
        loop {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES
                && let Some(row) = rows.try_next().await?
            {
                bytes += row.encoded_len();
                batch.push(row);
            }
            if !batch.is_empty() {
                self.mirror(state, Part::Stage(StagedRows { base_revision, rows: batch })).await?;
            }
            if bytes < BATCH_BYTES {
                return Ok(());
            }
        }
    }
}

fn describe_compaction(revision: i64) -> String {
    format!(
        "the source has compacted the revisions after {revision} before they were copied, so the \
         copy continues from a snapshot"
    )
}
