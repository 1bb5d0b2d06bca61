//! The state of one member's part in a move, and the changes of the replicated record.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use parking_lot::Mutex;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use raft_proto::log::command::Request;
use raft_proto::log::{Mirror, mirror};
use store::{HashKv, Reader, Revision};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::{FollowError, Result, reject};
use crate::link::StoreLink;
use crate::source::{SourceCluster, SourceDialer};

/// The member in which a [`Follower`] runs.
#[tonic::async_trait]
pub trait LocalMember: Send + Sync {
    /// Returns the term if this member is the leader.
    fn leader_term(&self) -> Option<u64>;
    /// Returns whether this member knows a leader.
    fn has_leader(&self) -> bool;
    /// Returns a receiver that is notified after each applied batch.
    fn batches(&self) -> watch::Receiver<()>;
    /// Returns a receiver that is notified at least after each change of the record.
    fn state_changes(&self) -> watch::Receiver<u64>;
    /// Waits until this member has applied everything that was committed before the call.
    async fn read_index(&self) -> Result;
    /// Proposes a command, and waits until this member has applied it.
    async fn propose(&self, request: Request) -> Result;
    /// Returns whether a new state of this size fits into the quota, and on the disk.
    fn has_space_for(&self, state_bytes: u64) -> bool;
    /// Computes `HashKV`.
    async fn hash(&self, revision: Revision) -> Result<HashKv>;
}

/// The settings of a [`Follower`].
#[derive(Debug, Clone, Copy)]
pub struct FollowerSettings {
    /// The ID of this cluster.
    pub cluster_id: u64,
    /// Whether this member was started with a source.
    pub has_source: bool,
    /// Whether this member could log in to the source.
    pub has_credentials: bool,
    /// Whether this member forwards writes instead of rejecting them.
    pub forwards_writes: bool,
    /// The time between two comparisons of hashes.
    pub compare_interval: Duration,
    /// The unit of most timers.
    pub election_timeout: Duration,
    /// The time after which a client's call fails.
    pub request_timeout: Duration,
}

/// The distance between the two clusters, as one member has last seen it.
#[derive(Debug, Clone, Copy, Default)]
pub struct FollowLag {
    /// The number of revisions that the copy lacks.
    pub revisions: u64,
    /// The latest time for which the copy is known to be complete.
    pub complete_at: Option<Instant>,
}

/// One member's part in following a source. It is idle in a cluster without one.
pub struct Follower {
    pub(crate) settings: FollowerSettings,
    pub(crate) reader: Reader,
    pub(crate) member: Box<dyn LocalMember>,
    source: OnceLock<SourceCluster>,
    pub(crate) lag: Mutex<FollowLag>,
    /// The last error of each task of the leader that has not succeeded since.
    pub(crate) problems: Mutex<BTreeMap<&'static str, String>>,
    pub(crate) compared_revision: AtomicI64,
    /// Whether this member or an earlier leader may have replayed a revision without a response.
    pub(crate) replay_in_doubt: AtomicBool,
    /// The status at which the lists of users and roles were last found equal.
    pub(crate) users_listed_at: Mutex<proto::archive::AuthStatus>,
}

impl Follower {
    /// Creates a follower that does nothing until [`Follower::run`] is called.
    pub fn new(settings: FollowerSettings, reader: Reader, member: Box<dyn LocalMember>) -> Self {
        let (source, lag, problems, compared_revision, users_listed_at) = Default::default();
        Self {
            settings,
            reader,
            member,
            source,
            lag,
            problems,
            compared_revision,
            replay_in_doubt: AtomicBool::new(false),
            users_listed_at,
        }
    }

    /// Provides the access to the source.
    pub fn set_dialer(&self, dialer: Box<dyn SourceDialer>) {
        self.source.get_or_init(|| SourceCluster::new(dialer, 2 * self.settings.election_timeout));
    }

    /// Returns the phase. A member with a source is seeding even before the leader has recorded
    /// that.
    pub fn phase(&self) -> Phase {
        match self.reader.follow_phase() {
            Phase::None if self.settings.has_source => Phase::Seeding,
            phase => phase,
        }
    }

    /// Returns whether the cluster has a source.
    pub fn is_active(&self) -> bool {
        !matches!(self.phase(), Phase::None | Phase::Finished)
    }

    /// Returns whether the source may have users that this cluster does not know yet.
    pub fn awaits_users(&self) -> bool {
        self.phase() == Phase::Seeding && self.state().source_cluster_id == 0
    }

    /// Returns the distance between the two clusters.
    pub fn lag(&self) -> FollowLag {
        *self.lag.lock()
    }

    /// Rejects a source for a cluster that has data of its own.
    pub fn check_empty(&self) -> Result {
        let (revision, leases, auth) =
            (self.revision(), self.reader.leases().len(), self.reader.auth());
        let accounts = auth.users().count() + auth.roles().count();
        if self.settings.has_source
            && self.state().sequence == 0
            && (revision > 1 || leases + accounts > 0)
        {
            return reject(format!(
                "--follow needs an empty cluster, but this one is at revision {revision}, with \
                 {leases} leases and {accounts} users and roles; use a new --data-dir"
            ));
        }
        Ok(())
    }

    pub(crate) fn state(&self) -> FollowState {
        self.reader.follow_state()
    }

    pub(crate) async fn current_state(&self) -> Result<FollowState> {
        self.member.read_index().await.map(|()| self.state())
    }

    pub(crate) fn revision(&self) -> i64 {
        self.reader.revision().0
    }

    pub(crate) fn source(&self) -> Result<&SourceCluster> {
        self.source.get().map_or_else(|| reject("a member was started without --follow"), Ok)
    }

    /// Returns a link to a member of the source that has applied all acknowledged writes, and its
    /// revision.
    pub(crate) async fn current_link(&self) -> Result<(StoreLink, i64)> {
        let link = self.source()?.link().await?;
        let header = link.header().await?;
        self.check_cluster(header.cluster_id)?;
        Ok((link.with_timeout(self.settings.request_timeout), header.revision))
    }

    pub(crate) async fn source_revision(&self) -> Result<i64> {
        let header = self.source()?.header().await?;
        self.check_cluster(header.cluster_id).map(|()| header.revision)
    }

    /// Does the same as [`Self::source_revision`], but rejects a primary that has lost revisions.
    pub(crate) async fn checked_source_revision(&self) -> Result<i64> {
        let (own, theirs) = (self.revision(), self.source_revision().await?);
        if theirs < own && self.phase().copies_source() {
            return Err(tonic::Status::unavailable("it is behind this cluster").into());
        }
        Ok(theirs)
    }

    pub(crate) fn check_cluster(&self, found: u64) -> Result {
        match self.state().source_cluster_id {
            _ if found == self.settings.cluster_id => reject(format!(
                "the source has this cluster's own ID {found:x}; check --follow, or create this \
                 cluster with another --initial-cluster-token"
            )),
            known if known != 0 && known != found => {
                reject(format!("--follow names the cluster {found:x}, but the source is {known:x}"))
            }
            _ => Ok(()),
        }
    }

    /// Commits the state that follows `from`, unless another change came first.
    pub(crate) async fn advance(
        &self,
        from: &FollowState,
        change: impl FnOnce(&mut FollowState),
    ) -> Result<FollowState> {
        let mut next = FollowState {
            sequence: from.sequence + 1,
            report: self.state().report,
            ..from.clone()
        };
        change(&mut next);
        if next.phase != from.phase {
            next.phase_sequence = next.sequence;
            next.report.get_or_insert_default().problem.clear();
        }
        self.member.propose(Request::Follow(next.clone())).await?;
        let (phase, revision) = (next.phase().as_str_name(), self.revision());
        tracing::info!(phase, revision, epoch = next.epoch, "changed the state of the move");
        Ok(next)
    }

    pub(crate) async fn mirror(&self, state: &FollowState, part: mirror::Part) -> Result {
        self.member
            .propose(Request::Mirror(Mirror { sequence: state.sequence, part: Some(part) }))
            .await
    }

    /// Waits for a condition on the store.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        wait_for(self.member.batches(), holds).await;
    }

    /// Waits for a condition on the record.
    pub(crate) async fn until_state(&self, holds: impl Fn(&FollowState) -> bool) {
        wait_for(self.member.state_changes(), || holds(&self.state())).await;
    }
}

async fn wait_for<T>(mut changes: watch::Receiver<T>, holds: impl Fn() -> bool) {
    while !holds() {
        if changes.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns whether revisions are copied in the same direction in both states, with no switch
/// between them.
pub(crate) fn is_same_period(one: &FollowState, other: &FollowState) -> bool {
    (one.epoch, one.phase().copies_source()) == (other.epoch, other.phase().copies_source())
}

pub(crate) fn check_no_alarm(state: &FollowState) -> Result {
    match state.alarm.as_str() {
        "" => Ok(()),
        alarm => Err(FollowError::Diverged(format!("the clusters have diverged: {alarm}"))),
    }
}
