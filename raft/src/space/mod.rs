//! Tracks the disk space of this member and of the cluster.
//!
//! A *budget* is the number of bytes of commands that still fit on a disk. Followers report their
//! budget in each response to the leader. The leader derives the budget of the cluster, and sends
//! it with each heartbeat. Every figure shrinks by the commands that this member has applied since,
//! because a fast client fills a reserve between two measurements.
//!
//! Invariant: nothing here is stored or applied, and no figure affects a vote or a lease.
//!
//! Must not know: how space is measured, or which commands add data.

pub(crate) mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raft_proto::peer::SpaceBudget;
use tokio::time::Instant;

use crate::apply::ApplyCounters;
use crate::types::CoreMetrics;
use rules::{DiskBudget, UNLIMITED};

/// The latest disk budgets of this member and of the cluster.
pub(crate) struct SpaceLedger {
    counters: Arc<ApplyCounters>,
    state: Mutex<LedgerState>,
}

#[derive(Default)]
struct LedgerState {
    own: Option<Observed<DiskBudget>>,
    /// The budget of the cluster. It is `None` if the leader does not report it.
    cluster: Option<Observed<SpaceBudget>>,
    /// The term of the leader that `cluster` comes from.
    term: u64,
    /// The size of the leader's last append or snapshot, if this member rejected it.
    rejected_bytes: Option<u64>,
    /// On the leader, the latest report of each follower.
    reports: BTreeMap<u64, (Instant, Observed<SpaceBudget>)>,
    /// The latest term in which this member led, and the time at which that began.
    leads_since: Option<(u64, Instant)>,
}

/// A figure, with the bytes that this member had applied when it learned the figure.
#[derive(Clone, Copy)]
struct Observed<T> {
    budget: T,
    applied_bytes: u64,
}

impl Observed<SpaceBudget> {
    fn at(self, applied_bytes: u64) -> SpaceBudget {
        let used = applied_bytes.saturating_sub(self.applied_bytes);
        SpaceBudget {
            growth_bytes: self.budget.growth_bytes.saturating_sub(used),
            reserve_bytes: self.budget.reserve_bytes.saturating_sub(used),
        }
    }
}

impl LedgerState {
    fn own_at(&self, applied_bytes: u64) -> DiskBudget {
        let left = |own: Observed<DiskBudget>| {
            own.budget.after(applied_bytes.saturating_sub(own.applied_bytes))
        };
        self.own.map_or(DiskBudget::UNLIMITED, left)
    }

    fn cluster_at(&self, applied_bytes: u64) -> SpaceBudget {
        self.cluster.map_or(UNLIMITED, |cluster| cluster.at(applied_bytes))
    }

    /// A paused member has no budget for growth, and has to catch up before it stores anything
    /// else.
    fn report_at(&self, applied_bytes: u64) -> SpaceBudget {
        let own = self.own_at(applied_bytes);
        SpaceBudget {
            growth_bytes: if self.rejected_bytes.is_some() { 0 } else { own.growth_bytes },
            reserve_bytes: own.reserve_bytes.saturating_sub(self.rejected_bytes.unwrap_or(0)),
        }
    }

    fn stores_at(&self, applied_bytes: u64, bytes: u64) -> bool {
        let (own, cluster) = (self.own_at(applied_bytes), self.cluster_at(applied_bytes));
        rules::stores(own, cluster, self.rejected_bytes.is_some(), bytes)
    }
}

impl SpaceLedger {
    pub(crate) fn new(counters: Arc<ApplyCounters>) -> Self {
        Self { counters, state: Mutex::default() }
    }

    fn applied_bytes(&self) -> u64 {
        self.counters.bytes.load(Ordering::Relaxed)
    }

    fn observe<T>(&self, budget: T) -> Observed<T> {
        Observed { budget, applied_bytes: self.applied_bytes() }
    }

    pub(crate) fn set_own(&self, budget: DiskBudget) {
        let mut state = self.state.lock();
        state.own = Some(self.observe(budget));
        // The append that was rejected last may come from a deposed leader, and never be repeated.
        state.rejected_bytes.take_if(|bytes| rules::stores(budget, UNLIMITED, true, *bytes));
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.state.lock().own.is_some()
    }

    pub(crate) fn is_short(&self) -> bool {
        self.is_short_after(0)
    }

    /// Returns whether this member would be short of space after `bytes` of commands.
    pub(crate) fn is_short_after(&self, bytes: u64) -> bool {
        let own = self.state.lock().own_at(self.applied_bytes());
        !rules::has_space(own.after(bytes).growth_bytes)
    }

    /// Returns whether this member has hardly any space beside its reserve.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().own_at(self.applied_bytes()).follow_bytes == 0
    }

    /// Returns whether this member has stopped storing the leader's entries.
    pub(crate) fn is_paused(&self) -> bool {
        self.state.lock().rejected_bytes.is_some()
    }

    pub(crate) fn cluster_budget(&self) -> SpaceBudget {
        self.state.lock().cluster_at(self.applied_bytes())
    }

    /// Returns the term of the last leader that was heard, and whether it reported the budget of
    /// the cluster.
    pub(crate) fn leader_reports(&self) -> (u64, bool) {
        let state = self.state.lock();
        (state.term, state.cluster.is_some())
    }

    /// Returns this member's budget for a response to the leader, once it has been measured.
    pub(crate) fn report_to_leader(&self) -> Option<SpaceBudget> {
        let state = self.state.lock();
        state.own.map(|_| state.report_at(self.applied_bytes()))
    }

    /// Returns the cluster's budget for a heartbeat, once this member has measured its disk.
    pub(crate) fn report_to_followers(&self) -> Option<SpaceBudget> {
        let state = self.state.lock();
        state.own.map(|_| state.cluster_at(self.applied_bytes()))
    }

    pub(crate) fn record_follower(&self, follower: u64, budget: Option<SpaceBudget>) {
        let report = (Instant::now(), self.observe(budget.unwrap_or(UNLIMITED)));
        self.state.lock().reports.insert(follower, report);
    }

    pub(crate) fn record_leader(&self, term: u64, budget: Option<SpaceBudget>) {
        let mut state = self.state.lock();
        if term >= state.term {
            state.term = term;
            state.cluster = budget.map(|budget| self.observe(budget));
        }
    }

    /// Returns whether this member would store `bytes` of commands from the leader now.
    pub(crate) fn would_store(&self, bytes: u64) -> bool {
        let state = self.state.lock();
        state.rejected_bytes.is_none() && state.stores_at(self.applied_bytes(), bytes)
    }

    /// Decides whether this member stores `bytes` of commands from the leader, and pauses or
    /// resumes accordingly.
    pub(crate) fn admit(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        let stores = state.stores_at(self.applied_bytes(), bytes);
        state.rejected_bytes = (!stores).then_some(bytes);
        stores
    }

    /// Returns the latest budget of a follower that has responded within `lease`.
    pub(crate) fn follower_budget(&self, follower: u64, lease: Duration) -> Option<SpaceBudget> {
        let (at, report) = *self.state.lock().reports.get(&follower)?;
        (at.elapsed() < lease).then(|| report.at(self.applied_bytes()))
    }

    /// Derives the budget of the cluster on its leader. A voter that has been silent for `lease` is
    /// down.
    pub(crate) fn survey(&self, metrics: &CoreMetrics, lease: Duration) {
        let (mut state, applied_bytes) = (self.state.lock(), self.applied_bytes());
        let term = metrics.current_term;
        state.leads_since.take_if(|(led, _)| *led != term);
        let (_, since) = *state.leads_since.get_or_insert((term, Instant::now()));
        state.rejected_bytes = None;
        state.reports.retain(|_, (at, _)| at.elapsed() < lease);
        let budget_of = |voter: &u64| match state.reports.get(voter) {
            _ if *voter == metrics.id => Some(state.report_at(applied_bytes)),
            Some((_, report)) => Some(report.at(applied_bytes)),
            // A new leader must not reject writes because a response is still on its way.
            None => (since.elapsed() < lease).then_some(UNLIMITED),
        };
        let sets = metrics.membership_config.get_joint_config().iter();
        let majorities = sets
            .map(|voters| rules::majority_budget(&Vec::from_iter(voters.iter().map(budget_of))));
        let budget = rules::cluster_budget(state.own_at(applied_bytes), majorities);
        state.term = term;
        state.cluster = state.own.map(|_| Observed { budget, applied_bytes });
    }
}
