//! The scheduling queue of pods that wait for a node: higher priority first, then in order of
//! arrival (kube-scheduler's `PrioritySort`).
//!
//! Invariants: a popped pod is not returned again until it is parked (put back as unschedulable). A
//! change between the pop and the parking wakes the pod, just as a later change would. A woken pod
//! that is still in backoff comes after all other pods; after an error, the pod waits for the whole
//! backoff.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::metrics::GaugeGuard;
use tokio::time::Instant;

use crate::events::FailureSeries;
use crate::metrics::{PendingState, SchedulingAttempt};
use crate::snapshot::PodInfo;

/// A kind of change that may let a rejected pod fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    /// A node was added or changed.
    Node,
    /// A pod left its node, became smaller, or lost its nomination.
    Capacity,
    /// Pod labels appeared in a topology domain or disappeared from it.
    Topology,
    Storage,
    Devices,
}

/// The sort key of a ready pod: whether it is in backoff, its priority, and its arrival order.
type QueueRank = (bool, Reverse<i32>, u64);

#[derive(Debug)]
pub(super) struct PodQueue {
    backoff_first: Duration,
    backoff_max: Duration,
    parked_max: Duration,
    /// The queued pods by UID. The collections below refer to pods by UID too.
    pods: HashMap<String, QueueEntry>,
    ready: BTreeMap<QueueRank, String>,
    timers: BTreeSet<(Instant, String)>,
    parked: BTreeMap<Trigger, BTreeSet<String>>,
    /// The pods with scheduling gates, which are counted but not queued.
    gated: HashMap<String, GaugeGuard>,
    /// A logical clock that orders arrivals, pops and triggers.
    clock: u64,
    last_triggered: BTreeMap<Trigger, u64>,
}

#[derive(Debug)]
pub(super) struct QueueEntry {
    pub(super) pod: Arc<PodInfo>,
    pub(super) series: FailureSeries,
    /// The pod's latest attempt.
    pub(super) attempt: Option<SchedulingAttempt>,
    /// The pod's share of `scheduler_pending_pods`. A popped pod has none.
    pending: Option<GaugeGuard>,
    /// The logical clock at the pod's arrival or last pop.
    turn: u64,
    failures: u32,
    backoff_end: Instant,
    /// The pod's key in `ready`. This field and `timer` are both `None` from a pop until the pod is
    /// parked.
    rank: Option<QueueRank>,
    timer: Option<Instant>,
    changed_since_pop: bool,
}

impl PodQueue {
    pub(super) fn new(
        backoff_first: Duration,
        backoff_max: Duration,
        parked_max: Duration,
    ) -> Self {
        Self {
            backoff_first,
            backoff_max,
            parked_max,
            pods: HashMap::new(),
            ready: BTreeMap::new(),
            timers: BTreeSet::new(),
            parked: BTreeMap::new(),
            gated: HashMap::new(),
            clock: 0,
            last_triggered: BTreeMap::new(),
        }
    }

    /// Adds or updates a pod. If `may_fit_now` is true, also wakes the pod if it is parked.
    pub(super) fn put(&mut self, pod: Arc<PodInfo>, may_fit_now: bool) {
        let uid = pod.uid.clone();
        self.gated.remove(&uid);
        if let Some(entry) = self.pods.get_mut(&uid) {
            entry.pod = pod;
            entry.changed_since_pop |= may_fit_now;
            if may_fit_now && entry.timer.is_some() {
                self.make_ready(&uid);
            }
            return;
        }
        self.clock += 1;
        let entry = QueueEntry {
            pod,
            series: FailureSeries::default(),
            attempt: None,
            pending: None,
            turn: self.clock,
            failures: 0,
            backoff_end: Instant::now(),
            rank: None,
            timer: None,
            changed_since_pop: false,
        };
        self.pods.insert(uid.clone(), entry);
        self.make_ready(&uid);
    }

    /// Counts a pod as gated: it has scheduling gates, or it is parked until its claims exist.
    pub(super) fn count_gated(&mut self, uid: &str) {
        let guard = PendingState::Gated.count();
        match self.pods.get_mut(uid) {
            Some(entry) => entry.pending = Some(guard),
            None => drop(self.gated.insert(uid.to_owned(), guard)),
        }
    }

    pub(super) fn begin_attempt(&mut self, uid: &str) -> SchedulingAttempt {
        match self.pods.get_mut(uid) {
            Some(entry) => *entry.attempt.insert(SchedulingAttempt::begin(entry.attempt)),
            None => SchedulingAttempt::begin(None),
        }
    }

    pub(super) fn entry(&mut self, uid: &str) -> Option<&mut QueueEntry> {
        self.pods.get_mut(uid)
    }

    pub(super) fn remove(&mut self, uid: &str) {
        self.unlink(uid);
        self.pods.remove(uid);
        self.gated.remove(uid);
    }

    pub(super) fn pop(&mut self) -> Option<Arc<PodInfo>> {
        while self.next_timer().is_some_and(|due| due <= Instant::now()) {
            let (_, uid) = self.timers.pop_first()?;
            self.make_ready(&uid);
        }
        let (_, uid) = self.ready.pop_first()?;
        self.unlink(&uid);
        self.clock += 1;
        let entry = self.pods.get_mut(&uid).expect("a ready pod has an entry");
        (entry.turn, entry.changed_since_pop) = (self.clock, false);
        Some(entry.pod.clone())
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Puts a popped pod back to wait for any of `triggers`. Without triggers, the pod waits until
    /// its backoff ends.
    pub(super) fn park(&mut self, uid: &str, triggers: &[Trigger]) {
        self.unlink(uid);
        let Some(entry) = self.pods.get_mut(uid) else { return };
        let backoff = self.backoff_first.saturating_mul(2_u32.saturating_pow(entry.failures));
        entry.failures = entry.failures.saturating_add(1);
        entry.backoff_end = Instant::now() + backoff.min(self.backoff_max);
        let has_fired =
            |trigger| self.last_triggered.get(trigger).is_some_and(|at| *at > entry.turn);
        if entry.changed_since_pop || triggers.iter().any(has_fired) {
            return self.make_ready(uid);
        }
        let due = match triggers {
            [] => entry.backoff_end,
            _ => entry.backoff_end.max(Instant::now() + self.parked_max),
        };
        let state =
            if triggers.is_empty() { PendingState::Backoff } else { PendingState::Unschedulable };
        entry.pending = Some(state.count());
        entry.timer = Some(due);
        self.timers.insert((due, uid.to_owned()));
        for trigger in triggers {
            self.parked.entry(*trigger).or_default().insert(uid.to_owned());
        }
    }

    pub(super) fn wake(&mut self, trigger: Trigger) {
        self.clock += 1;
        self.last_triggered.insert(trigger, self.clock);
        for uid in self.parked.remove(&trigger).unwrap_or_default() {
            self.make_ready(&uid);
        }
    }

    fn make_ready(&mut self, uid: &str) {
        self.unlink(uid);
        let Some(entry) = self.pods.get_mut(uid) else { return };
        let is_backing_off = entry.backoff_end > Instant::now();
        let rank = (is_backing_off, Reverse(entry.pod.priority), entry.turn);
        entry.rank = Some(rank);
        let state = if is_backing_off { PendingState::Backoff } else { PendingState::Active };
        entry.pending = Some(state.count());
        let other = self.ready.insert(rank, uid.to_owned());
        assert!(other.is_none(), "no two pods have the same turn");
        if is_backing_off {
            entry.timer = Some(entry.backoff_end);
            self.timers.insert((entry.backoff_end, uid.to_owned()));
        }
    }

    fn unlink(&mut self, uid: &str) {
        let Some(entry) = self.pods.get_mut(uid) else { return };
        entry.pending = None;
        if let Some(rank) = entry.rank.take() {
            self.ready.remove(&rank);
        }
        if let Some(due) = entry.timer.take() {
            self.timers.remove(&(due, uid.to_owned()));
        }
        for pods in self.parked.values_mut() {
            pods.remove(uid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unschedulable_pod_is_retried_after_the_configured_time_but_not_during_backoff() {
        let seconds = Duration::from_secs;
        for (parked_max, retried_after) in [(30, 30), (0, 1)] {
            let mut queue = PodQueue::new(seconds(1), seconds(10), seconds(parked_max));
            queue.put(PodInfo::with_uid("a"), false);
            queue.pop();
            queue.park("a", &[Trigger::Node]);
            assert_eq!(queue.next_timer(), Some(Instant::now() + seconds(retried_after)));
        }
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "no two pods have the same turn")]
    async fn giving_two_pods_the_same_turn_panics() {
        let mut queue = PodQueue::new(Duration::ZERO, Duration::ZERO, Duration::ZERO);
        queue.put(PodInfo::with_uid("a"), false);
        queue.clock -= 1;
        queue.put(PodInfo::with_uid("b"), false);
    }
}
