//! Checks that a lock has one holder at a time, and that a holder keeps its key.
//!
//! A client holds a lock from the response to its `Lock` call until it sends `Unlock`, or until the
//! renewals no longer guarantee that its lease is alive.
//!
//! Invariant: all times come from one monotonic clock, and each acquisition has its own lease.
//!
//! Must not know: how a lock is implemented, except that its holder has a key.

use std::collections::HashMap;
use std::fmt;

use crate::finding::{Finding, Promise, Seconds};
use crate::lease::LeaseRecord;

/// One acquisition of a lock.
#[derive(Debug, Clone)]
pub struct LockHold {
    /// The name of the lock.
    pub name: String,
    /// The holder's lease, with the key that `Lock` returned.
    pub lease: LeaseRecord,
    /// The number of earlier `Lock` calls with this lease, which failed or were cancelled.
    pub failed_calls: usize,
    /// The time at which the response arrived.
    pub acquired_ns: u64,
    /// The revision in the response header.
    pub revision: i64,
    /// The time at which the client sent `Unlock`.
    pub released_ns: u64,
}

impl LockHold {
    fn until_ns(&self) -> u64 {
        self.released_ns.min(self.lease.alive_until_ns())
    }
}

impl fmt::Display for LockHold {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} Lock returns {:?} at revision {}, after {} failed calls; it is held until {}",
            Seconds(self.acquired_ns),
            self.lease.key,
            self.revision,
            self.failed_calls,
            Seconds(self.until_ns())
        )
    }
}

/// Returns a finding for each lock with two holders, and for each holder that lost its key.
///
/// `deletion` returns the time and the revision at which a watch reported the first deletion of a
/// holder's key after the acquisition.
pub fn findings(
    holds: &[LockHold],
    deletion: impl Fn(&LockHold) -> Option<(u64, i64)>,
) -> Vec<Finding> {
    let mut holds = Vec::from_iter(holds.iter().filter(|hold| hold.acquired_ns < hold.until_ns()));
    holds.sort_by_key(|hold| hold.acquired_ns);
    let mut findings = Vec::new();
    let mut longest: HashMap<&str, &LockHold> = HashMap::new();
    for hold in &holds {
        match longest.get(hold.name.as_str()) {
            Some(other) if hold.acquired_ns < other.until_ns() => {
                let text = format!("Two clients held the lock {:?} at once.", hold.name);
                findings.push(describe(text, &[other, hold]));
            }
            _ => {}
        }
        let longest = longest.entry(&hold.name).or_insert(hold);
        if longest.until_ns() < hold.until_ns() {
            *longest = hold;
        }
    }
    for hold in holds {
        if let Some((at_ns, revision)) = deletion(hold).filter(|it| it.0 < hold.until_ns()) {
            let text = format!(
                "The key of a lock's holder was deleted at revision {revision}, as a watch \
                 reported at {}. The holder had not unlocked it, and had renewed its lease.",
                Seconds(at_ns)
            );
            findings.push(describe(text, &[hold]));
        }
    }
    findings
}

fn describe(text: String, holds: &[&LockHold]) -> Finding {
    let is_repeated = holds.iter().any(|hold| hold.failed_calls > 0);
    let promise = if is_repeated { Promise::RepeatedLockExclusive } else { Promise::LockExclusive };
    Finding { promise, text, evidence: holds.iter().map(ToString::to_string).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::LeaseRenewal;

    const SECOND: u64 = 1_000_000_000;

    /// Returns a hold between two seconds, whose lease is guaranteed until the tenth second.
    fn hold(from: u64, to: u64) -> LockHold {
        let renewals = vec![LeaseRenewal { sent_ns: 0, returned_ns: 1, ttl_s: 10 }];
        LockHold {
            name: "l".into(),
            lease: LeaseRecord { renewals, ..LeaseRecord::default() },
            failed_calls: 0,
            acquired_ns: from * SECOND,
            revision: 2,
            released_ns: to * SECOND,
        }
    }

    fn violated(holds: &[LockHold], deleted_s: Option<u64>) -> Vec<Promise> {
        let found = findings(holds, |_| deleted_s.map(|at| (at * SECOND, 3)));
        found.iter().map(|finding| finding.promise).collect()
    }

    #[test]
    fn two_holders_of_one_lock_are_a_violation() {
        assert_eq!(violated(&[hold(3, 4), hold(1, 3)], None), []);
        assert_eq!(violated(&[hold(1, 3), LockHold { name: "m".into(), ..hold(2, 4) }], None), []);
        let within_the_first = [hold(1, 9), hold(2, 3), hold(4, 5)];
        assert_eq!(violated(&within_the_first, None), [Promise::LockExclusive; 2]);
        let repeated = [LockHold { failed_calls: 1, ..hold(1, 3) }, hold(2, 4)];
        assert_eq!(violated(&repeated, None), [Promise::RepeatedLockExclusive]);
    }

    #[test]
    fn hold_ends_when_its_lease_may_have_expired() {
        let mut next = hold(11, 12);
        next.lease.renewals[0].ttl_s = 20;
        assert_eq!(violated(&[hold(1, 15), next], None), []);
        assert_eq!(violated(&[hold(1, 15)], Some(11)), []);
    }

    #[test]
    fn holder_that_loses_its_key_is_a_violation() {
        assert_eq!(violated(&[hold(1, 3)], Some(2)), [Promise::LockExclusive]);
        assert_eq!(violated(&[hold(1, 3)], Some(4)), []);
    }
}
