//! A member's small background tasks, such as leader monitoring and auto-compaction. Each runs
//! until the member stops.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::etcdserverpb::{AlarmType, CompactionRequest};
use proto::status::EtcdError;
use raft::Corruption;
use raft_proto::log::command;
use store::Revision;
use tokio::sync::watch as channel;
use tokio::time::MissedTickBehavior;

use super::Member;
use super::auth::Caller;
use super::error::ServeError;
use crate::clock::{Moment, since_1970};
use crate::config::AutoCompaction;
use crate::limits::NO_LEADER_TIMEOUTS_MAX;

/// Waits for the next tick. Returns `false` if the member stops first.
pub(crate) async fn tick(
    ticks: &mut tokio::time::Interval,
    stopped: &mut channel::Receiver<bool>,
) -> bool {
    tokio::select! {
        _ = stopped.wait_for(|stopped| *stopped) => false,
        _ = ticks.tick() => true,
    }
}

/// Returns a timer that does not catch up on missed ticks.
pub(crate) fn every(period: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Counts election timeouts without a leader. Compat: etcd ends streams that require a leader only
/// after three timeouts, because reopening streams costs more than a rejected request.
pub(crate) async fn monitor_leader_loss(member: Arc<Member>) {
    let mut ticks = every(member.config().election_timeout);
    let mut stopped = member.stopped();
    let mut leaderless_timeouts = 0;
    while tick(&mut ticks, &mut stopped).await {
        leaderless_timeouts = match member.leadership().leader {
            // A member with a full disk or without its source gets no events either.
            Some(_) if member.full_disk().is_none() && member.follower.check_current().is_ok() => 0,
            _ => leaderless_timeouts + 1,
        };
        let leaderless = leaderless_timeouts >= NO_LEADER_TIMEOUTS_MAX;
        member.leaderless.send_if_modified(|was| std::mem::replace(was, leaderless) != leaderless);
    }
}

/// Raises the CORRUPT alarm for each member whose state is corrupt. Only the leader receives all
/// members' digests. A cleared alarm is raised again while the states still differ.
///
/// Compat: etcd names member 0 when it is not known which state is right.
pub(crate) async fn raise_corruption_alarms(member: Arc<Member>) {
    let mut ticks = every(member.config().election_timeout);
    let mut stopped = member.stopped();
    while tick(&mut ticks, &mut stopped).await {
        if !member.leadership().is_leader {
            continue;
        }
        let corrupt = match member.consensus().corruption() {
            Corruption::None => continue,
            Corruption::Members(members) => members.into_iter().map(|member| member.0).collect(),
            Corruption::Undecided => vec![0],
        };
        for member_id in corrupt {
            if member.has_alarm(member_id, AlarmType::Corrupt) {
                continue;
            }
            tracing::error!(
                member_id = format!("{member_id:x}"),
                "the data of this member is corrupt: it must be replaced (member 0 means that \
                 two members differ and it is not known which is right)"
            );
            if let Err(error) = member.raise_alarm(member_id, AlarmType::Corrupt).await {
                tracing::warn!(%error, "failed to raise the alarm for a corrupt member");
            }
        }
    }
}

/// Measures how long each compaction takes to delete the obsolete key versions.
pub(crate) async fn time_compactions(member: Arc<Member>) {
    let (counts, mut stopped) = (member.applied_counts(), member.stopped());
    loop {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return,
            () = counts.compaction_started.notified() => {}
        }
        let began = member.clock().now();
        if member.wait_physically_compacted(member.reader().compacted_revision()).await.is_err() {
            return;
        }
        counts.compaction_times_ms.observe(began.until(member.clock().now()) * 1000);
        counts.last_compaction_s.store(since_1970().as_secs(), Ordering::Relaxed);
    }
}

/// Counts and logs leader changes.
pub(crate) async fn count_leader_changes(member: Arc<Member>) {
    let mut changes = member.consensus().leadership_changes();
    let mut stopped = member.stopped();
    let mut last = None;
    loop {
        let leader = changes.borrow_and_update().leader;
        if leader.is_some() && leader != last {
            log_leader_change(&member, last, leader);
            last = leader;
            member.metrics().leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => return,
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Logs a leader change. Compat: these are the lines that etcd's raft library logs.
fn log_leader_change(
    member: &Member,
    before: Option<store::MemberId>,
    leader: Option<store::MemberId>,
) {
    let own = member.ids().member_id;
    let Some(leader) = leader.map(|leader| leader.0) else { return };
    let term = member.leadership().term;
    if leader == own {
        tracing::info!("{own:x} became leader at term {term}");
    }
    match before {
        None => tracing::info!("raft.node: {own:x} elected leader {leader:x} at term {term}"),
        Some(before) => tracing::info!(
            "raft.node: {own:x} changed leader from {:x} to {leader:x} at term {term}",
            before.0
        ),
    }
}

/// Runs auto-compaction as configured. Only the leader proposes compactions.
pub(crate) async fn run_auto_compaction(member: Arc<Member>) {
    let (period, mut plan) = match member.config().auto_compaction {
        AutoCompaction::Off => return,
        AutoCompaction::Revisions(keep) => {
            (REVISION_CHECK_INTERVAL, CompactionPlan::Revisions(keep))
        }
        AutoCompaction::Periodic(age) => {
            let samples = Samples::new(age, member.clock().now());
            (age.min(HOUR) / SAMPLES_PER_PERIOD, CompactionPlan::Periodic(samples))
        }
    };
    let mode = plan.mode();
    let mut ticks = every(period.max(CHECK_INTERVAL_MIN));
    let mut stopped = member.stopped();
    let mut last = Revision(0);
    while tick(&mut ticks, &mut stopped).await {
        let (now, current) = (member.clock().now(), member.reader().revision());
        let Some(revision) = plan.due(now, current) else { continue };
        if revision == last
            || !member.leadership().is_leader
            || !member.follower.phase().is_writable()
            || member.reader().follow_state().successor_id != 0
        {
            continue;
        }
        tracing::info!(%revision, "starting auto {mode} compaction");
        let request = CompactionRequest { revision: revision.0, physical: false };
        match member.propose(&Caller::member(), command::Request::Compaction(request)).await {
            Ok(_) => tracing::info!(%revision, "completed auto {mode} compaction"),
            // Another request has already compacted this far.
            Err(ServeError::Etcd(EtcdError::Compacted)) => {}
            Err(error) => {
                tracing::warn!(%revision, %error, "failed auto {mode} compaction");
                continue;
            }
        }
        last = revision;
        plan.done(now);
    }
}

/// The minimum interval between auto-compaction checks, however short the retention period.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const HOUR: Duration = Duration::from_secs(3600);
/// The interval between auto-compaction checks in `revision` mode. Compat: etcd checks every five
/// minutes.
const REVISION_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The number of revision samples per auto-compaction period. Compat: etcd takes ten.
const SAMPLES_PER_PERIOD: u32 = 10;

enum CompactionPlan {
    Revisions(i64),
    Periodic(Samples),
}

impl CompactionPlan {
    fn mode(&self) -> &'static str {
        match self {
            CompactionPlan::Revisions(_) => "revision",
            CompactionPlan::Periodic(_) => "periodic",
        }
    }

    fn due(&mut self, now: Moment, current: Revision) -> Option<Revision> {
        let revision = match self {
            CompactionPlan::Revisions(keep) => Revision(current.0.saturating_sub(*keep)),
            CompactionPlan::Periodic(samples) => samples.due(now, current)?,
        };
        Some(revision).filter(|revision| revision.0 > 0)
    }

    /// Records that the due compaction has completed.
    fn done(&mut self, now: Moment) {
        if let CompactionPlan::Periodic(samples) = self {
            samples.done(now);
        }
    }
}

/// Samples of the current revision, used to find the revision that was current one retention period
/// ago.
///
/// *Source*: etcd's periodic compactor: no compaction in the first period; then one per period, or
/// one per hour if that is shorter.
struct Samples {
    age: Duration,
    seen: VecDeque<Revision>,
    last_done: Moment,
    wait: Duration,
}

impl Samples {
    fn new(age: Duration, now: Moment) -> Self {
        Samples { age, seen: VecDeque::new(), last_done: now, wait: age }
    }

    /// Records the current revision, and returns the revision to compact if a compaction is due.
    /// Called `SAMPLES_PER_PERIOD` times per period (or per hour).
    fn due(&mut self, now: Moment, current: Revision) -> Option<Revision> {
        let oldest = self.seen.front().copied();
        self.seen.push_back(current);
        let interval = self.age.min(HOUR) / SAMPLES_PER_PERIOD;
        let kept = self.age.as_nanos().checked_div(interval.as_nanos()).unwrap_or(0);
        while self.seen.len() as u128 > kept + 1 {
            self.seen.pop_front();
        }
        oldest.filter(|_| self.last_done.until(now) >= self.wait)
    }

    fn done(&mut self, now: Moment) {
        self.last_done = now;
        self.wait = self.age.min(HOUR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: u64) -> Moment {
        Moment(Duration::from_secs(s))
    }

    /// Simulates ten ticks per period, with one new revision per tick. Returns the tick and the
    /// revision of each compaction.
    fn run(age_s: u64, ticks: u64) -> Vec<(u64, i64)> {
        let mut samples = Samples::new(Duration::from_secs(age_s), at(0));
        let step = age_s.min(3600) / 10;
        let mut due = Vec::new();
        for tick in 0..ticks {
            let now = at(tick * step);
            let current = Revision(100 + i64::try_from(tick).expect("small"));
            if let Some(revision) = samples.due(now, current) {
                samples.done(now);
                due.push((tick, revision.0 - 100));
            }
        }
        due
    }

    #[test]
    fn periodic_compaction_removes_history_older_than_one_period() {
        // The revision of tick 0 is a period old at tick 10, and so on.
        assert_eq!(run(60, 35), [(10, 0), (20, 9), (30, 19)]);
    }

    #[test]
    fn compaction_runs_hourly_when_the_retention_exceeds_an_hour() {
        // With a retention of two hours, the first compaction runs after two hours. Later ones run
        // hourly, always two hours behind.
        assert_eq!(run(7200, 45), [(20, 0), (30, 9), (40, 19)]);
    }

    #[test]
    fn revision_mode_keeps_the_configured_number_of_revisions() {
        let mut plan = CompactionPlan::Revisions(100);
        assert_eq!(plan.due(at(0), Revision(100)), None);
        assert_eq!(plan.due(at(0), Revision(150)), Some(Revision(50)));
    }
}
