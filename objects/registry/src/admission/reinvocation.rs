//! Tracks the mutating webhooks and policies that must run again, because a later plugin changed
//! the object.

use std::collections::BTreeSet;

/// The reinvocation state: the mutators that were called, and the mutators that must be called
/// again after later changes.
///
/// Invariant: there are at most two rounds, and the second round calls only mutators that ran in
/// the first.
#[derive(Debug, Default)]
pub struct Reinvocation {
    is_second: bool,
    is_changed: bool,
    /// The mutators that request reinvocation, but that no later change has triggered yet.
    waiting: BTreeSet<String>,
    to_reinvoke: BTreeSet<String>,
}

impl Reinvocation {
    /// Returns the number of the current round, 0 or 1.
    pub fn number(&self) -> u8 {
        u8::from(self.is_second)
    }

    /// Returns whether the given mutator is called in this round.
    pub fn includes(&self, mutator: &str) -> bool {
        !self.is_second || self.to_reinvoke.contains(mutator)
    }

    /// Records whether a mutator changed the object, and whether that mutator wants to be reinvoked
    /// after later changes.
    pub fn record_call(&mut self, mutator: &str, changed: bool, wants_reinvocation: bool) {
        if changed {
            self.record_change();
        }
        if wants_reinvocation {
            self.waiting.insert(mutator.to_owned());
        }
    }

    /// Records a change, which triggers reinvocation.
    pub fn record_change(&mut self) {
        self.is_changed = true;
        self.to_reinvoke.append(&mut self.waiting);
    }

    /// Returns whether the first round changed the object, in which case a second round follows.
    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Starts the second round.
    pub(super) fn start_second_round(&mut self) {
        self.is_second = true;
    }
}
