//! Checks leases against the responses that their clients received: a lease stays alive while it is
//! renewed in time, and is gone for good once it has ended.
//!
//! An acknowledged renewal keeps the lease alive for its TTL, counted from when the renewal was
//! *sent*, because the server cannot have started counting earlier. A key was deleted no later than
//! when a watch reported the deletion.
//!
//! Invariants: all times come from one monotonic clock. Late expiry is not a violation, because a
//! lease may live longer after an election.
//!
//! Must not know: which client renewed a lease.

use super::finding::{Finding, Promise, Seconds};

/// The tolerance for a server clock that runs fast, in nanoseconds.
const CLOCK_SLACK_NS: u64 = 50_000_000;

/// An acknowledged lease grant or renewal.
#[derive(Debug, Clone, Copy)]
pub struct LeaseRenewal {
    /// The time at which the request was sent.
    pub sent_ns: u64,
    /// The time at which the response arrived.
    pub returned_ns: u64,
    /// The TTL in the response, in seconds.
    pub ttl_s: u64,
}

impl LeaseRenewal {
    /// Returns the time until which this renewal guarantees that the lease is alive.
    fn alive_until_ns(&self) -> u64 {
        self.sent_ns + self.ttl_s * 1_000_000_000
    }
}

/// A lease with one key attached.
#[derive(Debug, Clone, Default)]
pub struct LeaseRecord {
    /// The lease ID.
    pub id: i64,
    /// The key that is attached to the lease.
    pub key: String,
    /// The grant and all renewals that the server acknowledged.
    pub renewals: Vec<LeaseRenewal>,
    /// The time at which the client requested the lease's revocation, if it did.
    pub revoked_ns: Option<u64>,
}

impl LeaseRecord {
    /// Returns the time until which the renewals guarantee that the lease is alive, unless a client
    /// revokes it.
    #[must_use]
    pub fn alive_until_ns(&self) -> u64 {
        let until_ns = self.renewals.iter().map(LeaseRenewal::alive_until_ns).max();
        until_ns.unwrap_or(0).saturating_sub(CLOCK_SLACK_NS)
    }
}

/// Checks a lease and returns the violation, if any.
///
/// `gone` holds the time and revision at which a watch reported the key's deletion, or `None` if
/// the key still exists.
#[must_use]
pub fn check(lease: &LeaseRecord, gone: Option<(u64, i64)>) -> Option<Finding> {
    let (gone_ns, revision) = gone?;
    let LeaseRecord { id, key, renewals, revoked_ns } = lease;
    let ended =
        format!("{} a watch reports: delete {key:?} at revision {revision}", Seconds(gone_ns));
    let describe = |renewal: &LeaseRenewal| {
        let LeaseRenewal { sent_ns, returned_ns, ttl_s } = renewal;
        let (sent, returned) = (Seconds(*sent_ns), Seconds(*returned_ns));
        format!("{sent} renew lease {id:x}; {returned} response: TTL {ttl_s} s")
    };
    if let Some(late) = renewals.iter().find(|renewal| renewal.sent_ns > gone_ns) {
        return Some(Finding {
            promise: Promise::LeaseEnds,
            text: format!("The key of lease {id:x} was deleted; after that the lease was renewed."),
            evidence: vec![ended, describe(late)],
        });
    }
    if revoked_ns.is_some_and(|revoked_ns| revoked_ns < gone_ns) {
        return None;
    }
    let acknowledged = renewals.iter().filter(|renewal| renewal.returned_ns < gone_ns);
    let last = acknowledged.max_by_key(|renewal| renewal.alive_until_ns())?;
    let until_ns = last.alive_until_ns();
    (gone_ns + CLOCK_SLACK_NS < until_ns).then(|| Finding {
        promise: Promise::LeaseLives,
        text: format!(
            "Lease {id:x} was renewed and had to live until {} at least. Its key was deleted at \
             {}, although no client had revoked it.",
            Seconds(until_ns),
            Seconds(gone_ns)
        ),
        evidence: vec![describe(last), ended],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns a lease that was granted at 0 s and renewed at 2 s, each time with a TTL of 3 s.
    fn lease() -> LeaseRecord {
        let renewal =
            |at| LeaseRenewal { sent_ns: at * SECOND, returned_ns: at * SECOND + 9, ttl_s: 3 };
        LeaseRecord {
            id: 7,
            key: "k".into(),
            renewals: vec![renewal(0), renewal(2)],
            revoked_ns: None,
        }
    }

    fn violated_promise(lease: &LeaseRecord, gone_ns: u64) -> Option<Promise> {
        check(lease, Some((gone_ns, 9))).map(|finding| finding.promise)
    }

    #[test]
    fn lease_may_expire_after_the_ttl_of_its_last_renewal() {
        assert_eq!(violated_promise(&lease(), 5 * SECOND), None);
        assert!(check(&lease(), None).is_none());
    }

    #[test]
    fn lease_that_expires_despite_a_timely_renewal_is_a_violation() {
        assert_eq!(violated_promise(&lease(), 4 * SECOND), Some(Promise::LeaseLives));
        let revoked = LeaseRecord { revoked_ns: Some(3 * SECOND), ..lease() };
        assert_eq!(violated_promise(&revoked, 4 * SECOND), None);
    }

    #[test]
    fn successful_renewal_after_lease_expiry_is_a_violation() {
        assert_eq!(violated_promise(&lease(), SECOND), Some(Promise::LeaseEnds));
    }
}
