//! The state shared by all components of a run: the seed, the trace, the findings and the
//! authoritative history.
//!
//! Must not know: members, links.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::canary::Canary;
use crate::clock;
use crate::features::Feature;
use crate::findings::Findings;
use crate::lease_book::LeaseBook;
use crate::ledger::Ledger;
use crate::random::Dice;
use crate::rare::RareState;
use crate::trace::Trace;
use crate::triggers::Trigger;

/// The number of revisions that count as progress, and the longest wait for them.
const PROGRESS_REVISIONS: i64 = 20;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(8);

/// The state shared by all components of a simulation run.
pub(crate) struct SimWorld {
    pub(crate) seed: u64,
    pub(crate) canary: Option<Canary>,
    pub(crate) trace: Trace,
    pub(crate) findings: Findings,
    pub(crate) ledger: Mutex<Ledger>,
    /// Whether another cluster follows this one.
    pub(crate) is_source: bool,
    /// The world of the source, some of whose revisions a seed skips.
    pub(crate) source: Mutex<Option<Arc<SimWorld>>>,
    pub(crate) leases: Mutex<LeaseBook>,
    pub(crate) features: BTreeSet<Feature>,
    /// How often the run has reached each rare state.
    pub(crate) reached: Mutex<BTreeMap<RareState, u64>>,
    /// Whether the schedules may delay tasks and steps.
    pub(crate) is_disturbed: AtomicBool,
    /// The events that can trigger a fault, each with its member.
    pub(crate) events: broadcast::Sender<(Trigger, usize)>,
    /// The number of responses of each RPC that were compared with a model.
    pub(crate) checked_rpcs: Mutex<BTreeMap<&'static str, u64>>,
    moments: AtomicU64,
}

impl SimWorld {
    pub(crate) fn new(seed: u64, canary: Option<Canary>, trace: Trace) -> Self {
        Self {
            seed,
            canary,
            trace,
            findings: Findings::default(),
            ledger: Mutex::default(),
            is_source: false,
            source: Mutex::default(),
            leases: Mutex::default(),
            features: BTreeSet::new(),
            reached: Mutex::default(),
            is_disturbed: AtomicBool::new(false),
            events: broadcast::Sender::new(16),
            checked_rpcs: Mutex::default(),
            moments: AtomicU64::new(0),
        }
    }

    /// Returns the random stream for the component called `name`.
    pub(crate) fn dice(&self, name: &str) -> Dice {
        Dice::new(self.seed, name)
    }

    /// Returns whether the feature is turned on in this run.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Announces an event on a member, at which a fault may strike.
    pub(crate) fn signal(&self, trigger: Trigger, member: usize) {
        // The channel has a receiver only while faults are injected.
        let _ = self.events.send((trigger, member));
    }

    /// Waits until the clients have written a few revisions after `revision`, but not beyond `end`.
    /// Faults that all strike a cluster without a quorum would have no work to disturb.
    pub(crate) async fn wait_for_progress(&self, revision: i64, end: Instant) {
        let end = end.min(Instant::now() + PROGRESS_TIMEOUT);
        while Instant::now() < end && self.ledger.lock().newest() < revision + PROGRESS_REVISIONS {
            clock::until(end.min(Instant::now() + Duration::from_millis(50))).await;
        }
    }

    /// Returns whether a member's task may have to wait although it is ready.
    pub(crate) fn delays_tasks(&self) -> bool {
        self.has(Feature::Starvation) || self.has(Feature::Pauses) || self.has(Feature::Churn)
    }

    /// Counts a successful response that was compared with a model, and reports a difference.
    pub(crate) fn check_response(&self, rpc: &'static str, outcome: Result<()>) {
        *self.checked_rpcs.lock().entry(rpc).or_default() += 1;
        self.check(rpc, outcome);
    }

    /// Counts a rare state.
    pub(crate) fn reach(&self, state: RareState) {
        *self.reached.lock().entry(state).or_default() += 1;
    }

    /// Returns whether the given bug is injected in this run.
    pub(crate) fn is_planted(&self, canary: Canary) -> bool {
        self.canary == Some(canary)
    }

    /// Returns the next value of a logical clock. The logical clock orders events that happen at
    /// the same virtual time.
    pub(crate) fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&self, message: fmt::Arguments<'_>) {
        self.trace.note(message);
    }

    /// Records a finding and adds it to the trace.
    pub(crate) fn report(&self, message: fmt::Arguments<'_>) {
        self.trace.note(format_args!("FOUND {message}"));
        self.findings.add(message);
    }

    /// Records a finding if `outcome` is an error.
    pub(crate) fn check(&self, source: impl fmt::Display, outcome: Result<()>) {
        if let Err(message) = outcome {
            self.report(format_args!("{source}: {message}"));
        }
    }
}
