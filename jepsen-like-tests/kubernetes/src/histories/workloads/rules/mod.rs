//! The rules on placement, workloads, Jobs, volumes and progress: pure functions of the store's
//! history and of the proxies' log of writes.
//!
//! Invariant: a rule makes an exception only for a change that the leader could not know about,
//! and only as far as that change explains.

mod jobs;
mod placement;
pub(super) mod progress;
mod replicas;
#[cfg(test)]
mod tests;
mod volumes;

use std::cell::RefCell;

use super::objects::list_changes;
use crate::histories::finding::{Counts, Finding};
use crate::histories::perturb::log::{Knowledge, WriteLog};
use crate::histories::perturb::target::Verb;
use crate::histories::store::{Change, StoreHistory};

/// The rules that hold at every revision.
const RULES: [fn(&Audit<'_>); 15] = [
    placement::check_bindings,
    placement::check_devices,
    placement::check_claims_of_pods,
    placement::check_pod_ranges,
    placement::check_preemption,
    replicas::check_surge,
    replicas::check_pod_counts,
    replicas::check_availability,
    replicas::check_budgets,
    jobs::check_jobs,
    jobs::check_cron_jobs,
    volumes::check_bindings,
    volumes::check_releases,
    volumes::check_claims_in_use,
    volumes::check_retention,
];

/// Returns the violations of all rules, and counts the changes that they have judged.
pub(super) fn check(store: &StoreHistory, log: &WriteLog, counts: &Counts) -> Vec<Finding> {
    let audit = Audit { store, log, counts, findings: RefCell::default() };
    for rule in RULES {
        rule(&audit);
    }
    audit.findings.take()
}

/// The evidence of one round, and the findings so far.
struct Audit<'a> {
    store: &'a StoreHistory,
    log: &'a WriteLog,
    counts: &'a Counts,
    findings: RefCell<Vec<Finding>>,
}

impl<'a> Audit<'a> {
    fn list_changes(&self, resource: &str) -> Vec<&'a Change> {
        list_changes(self.store, resource)
    }

    fn classify(&self, verb: Verb, resource: &str, change: &Change) -> Knowledge {
        self.log.classify(verb, resource, &change.key, change.revision)
    }

    /// Returns whether the leader could not know the outcome of a pod's creation or deletion.
    fn is_in_doubt(&self, verb: Verb, change: &Change) -> bool {
        self.classify(verb, "pods", change) != Knowledge::Certain
    }

    /// Reports a violation of a promise that Kubernetes makes too.
    fn report(&self, rule: &'static str, change: &Change, problem: &str) {
        self.report_if_promised(true, rule, change, problem);
    }

    /// Reports a violation. Kubernetes promises nothing for a leader that began with an older
    /// view: its informers accept one, and Engram's do not.
    fn report_if_promised(
        &self,
        is_promised: bool,
        rule: &'static str,
        change: &Change,
        problem: &str,
    ) {
        let message = format!("{} at revision {}: {problem}", change.key, change.revision);
        let build = if is_promised && !self.log.has_older_view(change.revision) {
            Finding::new
        } else {
            Finding::beyond_kubernetes
        };
        self.findings.borrow_mut().push(build(rule, message));
    }
}
