//! Records the writes of the controllers and schedulers, and the beginning of each leader's term.
//! The rules learn from it which changes a controller could not know about.
//!
//! Invariant: the log holds revisions and no times, so no rule depends on the machine's speed.
//!
//! Must not know: the rules.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::target::{Target, Verb};

/// The job of a process. The processes of one role elect one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Controllers,
    Scheduler,
    /// The simulated nodes, which run once and are never perturbed.
    Nodes,
}

/// One process from its start to its exit. It leads at most once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Writer {
    pub(crate) role: Role,
    pub(crate) server: usize,
    /// The number of earlier processes with this role and server.
    pub(crate) restarts: usize,
}

/// The API server's response to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Unknown,
    Rejected,
    /// The write succeeded. The response to a binding has no revision.
    Applied(Option<u64>),
}

/// One write that reached an API server.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) writer: Writer,
    pub(crate) target: Target,
    pub(crate) outcome: Outcome,
    /// Whether the writer never got the server's response.
    pub(crate) is_response_lost: bool,
}

/// How much the leader could know about a change when it happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Knowledge {
    /// The leader got a success for its write, or a user made the change.
    Certain,
    /// The leader sent the write, and did not learn its outcome.
    Doubtful,
    /// An earlier leader sent the write, which took effect after the next leader had begun.
    Unaware,
}

/// The writes and terms of one round.
#[derive(Debug, Default)]
pub(crate) struct WriteLog {
    pub(crate) writes: Vec<Write>,
    /// Each leader, with the revision of the first write of its Lease that it saw succeed. It
    /// lists the objects after that revision.
    pub(crate) terms: Vec<(Writer, u64)>,
    /// The processes that have listed an older state.
    pub(crate) older_views: BTreeSet<Writer>,
    /// Each kind of write, with a namespace, for which the last request got no success.
    pub(crate) last_failures: BTreeSet<(String, String)>,
}

impl WriteLog {
    /// Classifies the change of the object with this key by the write that caused it.
    pub(crate) fn classify(
        &self,
        verb: Verb,
        resource: &str,
        key: &str,
        revision: u64,
    ) -> Knowledge {
        let mut parts = key.rsplit('/');
        let name = parts.next().unwrap_or_default();
        let namespace = parts.rev().nth(1).unwrap_or_default();
        let candidates = Vec::from_iter(self.writes.iter().filter(|Write { target, .. }| {
            (target.verb == verb && target.resource == resource && target.namespace == namespace)
                && (target.name.is_empty() || target.name == name)
        }));
        // The best evidence comes first. A write without a response is the cause only if no
        // other write is.
        let outcomes = [Outcome::Applied(Some(revision)), Outcome::Applied(None), Outcome::Unknown];
        let worst = outcomes.into_iter().find_map(|outcome| {
            let causes = candidates.iter().filter(|it| it.outcome == outcome);
            causes.map(|it| self.classify_write(it, revision)).max()
        });
        // kube-apiserver rejects a binding with a conflict if its store did not respond.
        let is_rejected_binding = resource == "pods/binding" && !candidates.is_empty();
        worst.unwrap_or(if is_rejected_binding { Knowledge::Doubtful } else { Knowledge::Certain })
    }

    fn classify_write(&self, write: &Write, revision: u64) -> Knowledge {
        if self.find_leader(write.writer.role, revision).is_some_and(|it| it != write.writer) {
            Knowledge::Unaware
        } else if write.is_response_lost || write.outcome == Outcome::Unknown {
            Knowledge::Doubtful
        } else {
            Knowledge::Certain
        }
    }

    fn find_leader(&self, role: Role, revision: u64) -> Option<Writer> {
        let begun = self.terms.iter().filter(|(it, since)| it.role == role && *since < revision);
        begun.max_by_key(|(_, since)| since).map(|(writer, _)| *writer)
    }

    /// Returns whether a leader of this role began within these revisions.
    pub(crate) fn has_handover(&self, role: Role, revisions: &RangeInclusive<u64>) -> bool {
        self.terms.iter().any(|(writer, since)| writer.role == role && revisions.contains(since))
    }

    /// Returns whether a leader at this revision has listed an older state.
    pub(crate) fn has_older_view(&self, revision: u64) -> bool {
        let leaders = [Role::Controllers, Role::Scheduler].map(|it| self.find_leader(it, revision));
        leaders.iter().flatten().any(|it| self.older_views.contains(it))
    }
}

#[cfg(test)]
mod tests {
    use super::Knowledge::{Certain, Doubtful, Unaware};
    use super::Outcome::{Applied, Rejected, Unknown};
    use super::*;

    #[test]
    fn a_change_is_classified_by_the_write_that_caused_it() {
        let [first, second] =
            [0, 1].map(|server| Writer { role: Role::Scheduler, server, restarts: 0 });
        let write = |writer, name: &str, outcome, is_response_lost| {
            let (resource, namespace) = ("pods".to_owned(), "n".to_owned());
            let target = Target { verb: Verb::Create, resource, namespace, name: name.to_owned() };
            Write { writer, target, outcome, is_response_lost }
        };
        let unknown = write(first, "", Unknown, false);
        let table = [
            (vec![], 5, Certain),
            (vec![write(first, "p", Applied(Some(5)), false)], 5, Certain),
            (vec![write(first, "p", Applied(Some(5)), true)], 5, Doubtful),
            (vec![write(first, "p", Applied(Some(4)), true)], 5, Certain),
            (vec![write(first, "q", Unknown, true), write(first, "p", Rejected, true)], 5, Certain),
            (vec![unknown.clone()], 5, Doubtful),
            (vec![unknown.clone(), write(first, "", Applied(Some(5)), false)], 5, Certain),
            (vec![write(first, "p", Applied(None), false)], 11, Unaware),
            (vec![unknown, write(second, "p", Applied(None), false)], 11, Certain),
        ];
        for (writes, revision, expected) in table {
            let terms = vec![(first, 2), (second, 10)];
            let log = WriteLog { writes, terms, ..WriteLog::default() };
            assert_eq!(
                log.classify(Verb::Create, "pods", "pods/n/p", revision),
                expected,
                "{log:?}"
            );
        }
    }
}
