//! The state of one member's part in a move, and the changes of the replicated record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use parking_lot::Mutex;
use proto::admin::follow_state::Phase;
use proto::admin::{FollowSource, FollowState};
use raft_proto::log::command::Request;
use raft_proto::log::{Mirror, mirror};
use store::limits::SUCCESSION_VERSION;
use store::{EventLimits, HashKv, Reader, Revision, RevisionEvents};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backlog::Backlog;
use crate::dialer::SourceDialer;
use crate::error::{FollowError, Result, reject};
use crate::observed::{LagMeter, SourceAlarms, SourceConnection};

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
    /// Returns whether a new state fits into the quota, and its new rows on the disks.
    fn has_space_for(&self, state_bytes: u64, staged_bytes: u64) -> bool;
    /// Computes `HashKV`.
    async fn hash(&self, revision: Revision) -> Result<HashKv>;
}

/// The settings of a [`Follower`].
#[derive(Debug, Clone)]
pub struct FollowerSettings {
    /// The ID of this cluster.
    pub cluster_id: u64,
    /// The source that this member's flags name, if any.
    pub source: Option<FollowSource>,
    /// The time between two comparisons of hashes.
    pub compare_interval: Duration,
    /// The unit of most timers.
    pub election_timeout: Duration,
    /// The time after which a client's call fails.
    pub request_timeout: Duration,
}

/// One member's part in following a source. It is idle in a cluster without one.
pub struct Follower {
    pub(crate) settings: FollowerSettings,
    pub(crate) reader: Reader,
    pub(crate) member: Box<dyn LocalMember>,
    pub(crate) connection: SourceConnection,
    pub(crate) meter: Mutex<LagMeter>,
    pub(crate) backlog: Arc<Backlog>,
    /// The time at which the next write may pass, while a switch back slows the writers.
    pub(crate) next_write_at: Mutex<Option<Instant>>,
    /// The source's alarms, once this member has read them as the leader.
    pub(crate) source_alarms: Mutex<Option<SourceAlarms>>,
    /// The last error of each task of the leader that has not succeeded since.
    pub(crate) problems: Mutex<BTreeMap<&'static str, String>>,
    pub(crate) compared_revision: AtomicI64,
    /// Whether this member or an earlier leader may have replayed a revision without a response.
    pub(crate) replay_in_doubt: AtomicBool,
    /// The last revision that this leader's replay has sent or found in the source, or 0.
    pub(crate) replayed_revision: AtomicI64,
    /// The status at which the lists of users and roles were last found equal.
    pub(crate) users_listed_at: Mutex<proto::archive::AuthStatus>,
}

impl Follower {
    /// Creates a follower that does nothing until [`Follower::run`] is called. The member must add
    /// each applied batch to `backlog`.
    pub fn new(
        settings: FollowerSettings,
        reader: Reader,
        backlog: Arc<Backlog>,
        member: Box<dyn LocalMember>,
    ) -> Self {
        Self {
            settings,
            reader,
            member,
            backlog,
            connection: SourceConnection::default(),
            meter: Mutex::default(),
            next_write_at: Mutex::default(),
            source_alarms: Mutex::default(),
            problems: Mutex::default(),
            compared_revision: AtomicI64::default(),
            replay_in_doubt: AtomicBool::default(),
            replayed_revision: AtomicI64::default(),
            users_listed_at: Mutex::default(),
        }
    }

    /// Provides the access to other clusters.
    pub fn set_dialer(&self, dialer: Box<dyn SourceDialer>) {
        self.connection.dialer.get_or_init(|| dialer);
    }

    /// Returns the phase. A member with a source is seeding even before the leader has recorded
    /// that.
    pub fn phase(&self) -> Phase {
        match self.reader.follow_phase() {
            Phase::None if self.settings.source.is_some() => Phase::Seeding,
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

    /// Returns whether this member forwards writes instead of rejecting them.
    pub fn forwards_writes(&self) -> bool {
        match &self.settings.source {
            Some(source) => source.forwards_writes,
            None => self.source().is_ok_and(|source| source.forwards_writes),
        }
    }

    /// Rejects a source for a cluster that has data of its own.
    pub fn check_empty(&self) -> Result {
        let (revision, leases, auth) =
            (self.revision(), self.reader.leases().len(), self.reader.auth());
        let accounts = auth.users().count() + auth.roles().count();
        if self.settings.source.is_some()
            && self.reader.follow_phase() == Phase::None
            && (revision > 1 || leases + accounts > 0)
        {
            return reject(format!(
                "--follow needs an empty cluster, but this one is at revision {revision}, with \
                 {leases} leases and {accounts} users and roles. To keep this data, as after a \
                 restore, remove --follow. To copy the source again, use a new --data-dir"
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

    /// Returns whether every member understands the commands and fields of release 0.4.0.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.reader.state_machine_version() >= SUCCESSION_VERSION
    }

    /// Returns the changes of a revision, or `None` if it has none.
    ///
    /// *Errors*: `Compacted` if neither the history nor the backlog has the revision.
    pub(crate) fn events_at(&self, revision: i64) -> Result<Option<RevisionEvents>> {
        if let Some(events) = self.backlog.get(revision) {
            return Ok(Some(events));
        }
        let limits = EventLimits { revisions_max: 1, bytes_max: 0 };
        Ok(self.reader.events(Revision(revision), Revision(revision), limits)?.pop())
    }

    /// Commits the state that follows `from`, unless another change came first. This also ends an
    /// unfinished seed, and the slowing of writers.
    pub(crate) async fn advance(
        &self,
        from: &FollowState,
        change: impl FnOnce(&mut FollowState),
    ) -> Result<FollowState> {
        let mut next = FollowState {
            sequence: from.sequence + 1,
            report: self.state().report,
            has_staged_rows: false,
            write_interval_us: 0,
            ..from.clone()
        };
        change(&mut next);
        if next.phase != from.phase {
            next.phase_sequence = next.sequence;
            next.report.get_or_insert_default().problem.clear();
        }
        self.member.propose(Request::Follow(Box::new(next.clone()))).await?;
        let (phase, revision) = (next.phase().as_str_name(), self.revision());
        tracing::info!(phase, revision, epoch = next.epoch, "changed the state of the move");
        Ok(next)
    }

    pub(crate) async fn mirror(&self, state: &FollowState, part: mirror::Part) -> Result {
        self.member
            .propose(Request::Mirror(Box::new(Mirror {
                sequence: state.sequence,
                part: Some(part),
            })))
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

pub(crate) fn end_move(state: &mut FollowState) {
    state.set_phase(Phase::Finished);
    state.alarm.clear();
    state.keeps_fence = false;
    state.epoch += 1;
}

pub(crate) fn check_no_alarm(state: &FollowState) -> Result {
    match state.alarm.as_str() {
        "" => Ok(()),
        alarm => Err(FollowError::Diverged(format!("the clusters have diverged: {alarm}"))),
    }
}
