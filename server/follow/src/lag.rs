//! Measures the distance to the source, and decides whether this member is current.
//!
//! Invariant: the source has no effect on the health of a cluster that accepts writes.

use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use tokio::time::{Instant, timeout};

use crate::error::{Result, reject};
use crate::follower::{Follower, check_no_alarm};
use crate::observed::{FollowLag, LagMeter};

/// The election timeouts after which a copy that may lack writes is no longer current.
const CURRENT_TIMEOUTS: u32 = 5;
/// The election timeouts without the source after which a member is no candidate for a handover.
const CANDIDATE_TIMEOUTS: u32 = 2;
/// The election timeouts without the source after which a leader offers its leadership. This is
/// later, so that the leader stays if no member reaches the source.
const LEADER_TIMEOUTS: u32 = 4;
const SAMPLES_MAX: usize = 4096;

impl Follower {
    /// Returns the distance between the two clusters.
    pub fn lag(&self) -> FollowLag {
        self.meter.lock().lag
    }

    /// Returns the reason why this member may lack recent writes of its source, or cannot confirm
    /// that it has them. Watches, probes and metrics all depend on this result.
    pub fn check_current(&self) -> Result {
        if !self.phase().copies_source() {
            return Ok(());
        }
        self.check_readable()?;
        check_source_is_primary(&self.state())?;
        let limit = CURRENT_TIMEOUTS * self.settings.election_timeout;
        let (reached_at, complete_at) = (self.reached_at(), self.lag().complete_at);
        match (reached_at.filter(|at| at.elapsed() < limit), complete_at) {
            (Some(_), Some(at)) if at.elapsed() < limit => Ok(()),
            (Some(_), _) => reject("this member is behind its source"),
            (None, _) => reject("this member cannot reach its source"),
        }
    }

    /// Returns whether this member's writes go to a source that has a NOSPACE alarm.
    pub fn forwards_to_full_source(&self) -> bool {
        self.phase().copies_source()
            && self.forwards_writes()
            && self.state().report.is_some_and(|report| report.source_is_full)
    }

    /// Returns whether this member should leave the leadership to one that can copy the source.
    pub fn lacks_source(&self) -> bool {
        let is_leader = self.member.leader_term().is_some();
        let timeouts = if is_leader { LEADER_TIMEOUTS } else { CANDIDATE_TIMEOUTS };
        let since = self.reached_at().or(self.lag().complete_at);
        self.phase().copies_source()
            && since.is_some_and(|at| at.elapsed() > timeouts * self.settings.election_timeout)
    }

    pub(crate) fn reached_at(&self) -> Option<Instant> {
        self.meter.lock().reached_at
    }

    /// Samples the distance twice in each election timeout, and after each change of the record.
    pub(crate) async fn measure_lag(&self) {
        self.meter.lock().lag.complete_at = Some(Instant::now());
        self.backlog.keep_from(0);
        loop {
            let state = self.state();
            if !state.alarm.is_empty() {
                self.backlog.keep_from(i64::MAX);
            }
            drop(self.sample_lag().await);
            let changed = self.until_state(|now| now.sequence != state.sequence);
            drop(timeout(self.settings.election_timeout / 2, changed).await);
        }
    }

    /// Reads the source's revision, and updates the distance with it.
    pub(crate) async fn sample_lag(&self) -> Result<i64> {
        let (began, before) = (Instant::now(), self.revision());
        let source = self.source_revision().await?;
        let (primary, copy) = match self.phase() {
            Phase::Seeding => (source, self.revision().min(source - 1)),
            phase if phase.copies_source() => (source, self.revision()),
            Phase::Finished => return Ok(source),
            _ => (before, source),
        };
        if self.state().alarm.is_empty() {
            self.backlog.keep_from(source);
        }
        let LagMeter { lag, reached_at, samples } = &mut *self.meter.lock();
        samples.truncate(SAMPLES_MAX);
        samples.push_back((primary, began));
        let reached = samples.partition_point(|(revision, _)| *revision <= copy);
        lag.complete_at = samples.drain(..reached).map(|(_, at)| at).chain(lag.complete_at).max();
        lag.revisions = (primary - copy).max(0).unsigned_abs();
        *reached_at = Some(Instant::now());
        Ok(source)
    }
}

/// Rejects a source whose revision proves nothing about the newest writes.
pub(crate) fn check_source_is_primary(state: &FollowState) -> Result {
    check_no_alarm(state)?;
    match state.report.as_ref().is_some_and(|report| report.source_is_fenced) {
        true => reject(FENCED),
        false => Ok(()),
    }
}

/// The message for a source with a fence or a successor that is not due to this cluster.
pub(crate) const FENCED: &str =
    "the source has a CORRUPT alarm, or another cluster has taken over from it";
