//! The results of a round: violations of its rules, and counts of the work that they checked.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use crate::sides::Api;

/// One violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    /// The name of the rule, such as `one-winner`.
    pub(super) rule: &'static str,
    /// The evidence, with keys and revisions.
    pub(super) message: String,
    /// Whether Kubernetes makes this promise too. Otherwise the finding fails only Engram.
    pub(super) binds_kubernetes: bool,
}

impl Finding {
    /// Describes a violation of a promise that both Engram and Kubernetes make.
    pub(super) fn new(rule: &'static str, message: String) -> Self {
        Self { rule, message, binds_kubernetes: true }
    }

    /// Describes a violation of a promise that only Engram makes.
    pub(super) fn beyond_kubernetes(rule: &'static str, message: String) -> Self {
        Self { rule, message, binds_kubernetes: false }
    }

    /// Returns whether the finding fails a round of this implementation.
    pub(super) fn fails(&self, api: Api) -> bool {
        self.binds_kubernetes || api == Api::Engram
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.rule, self.message.replace('\n', " | "))
    }
}

/// Counts faults, rare states and checked work by name.
#[derive(Debug, Default)]
pub(super) struct Counts(RefCell<BTreeMap<&'static str, u64>>);

impl Counts {
    /// Adds to a count. Adding 0 makes the name appear in the output.
    pub(super) fn add(&self, name: &'static str, amount: u64) {
        *self.0.borrow_mut().entry(name).or_default() += amount;
    }

    /// Returns all counts.
    pub(super) fn to_map(&self) -> BTreeMap<&'static str, u64> {
        self.0.borrow().clone()
    }
}
