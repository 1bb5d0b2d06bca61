//! The state shared by all components of a run: the seed, the trace, the findings and the
//! authoritative history.
//!
//! Must not know: members, links.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use parking_lot::Mutex;

use crate::canary::Canary;
use crate::findings::Findings;
use crate::lease_book::LeaseBook;
use crate::ledger::Ledger;
use crate::random::Dice;
use crate::trace::Trace;

/// The state shared by all components of a simulation run.
pub(crate) struct SimWorld {
    pub(crate) seed: u64,
    pub(crate) canary: Option<Canary>,
    pub(crate) trace: Trace,
    pub(crate) findings: Findings,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) leases: Mutex<LeaseBook>,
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
            leases: Mutex::default(),
            moments: AtomicU64::new(0),
        }
    }

    /// Returns the random stream for the component called `name`.
    pub(crate) fn dice(&self, name: &str) -> Dice {
        Dice::new(self.seed, name)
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
