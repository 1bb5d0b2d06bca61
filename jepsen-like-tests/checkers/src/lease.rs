//! Checks leases against the responses that their clients received: a lease lives while it is
//! renewed in time, and is gone for good once it has ended.
//!
//! An acknowledged renewal keeps the lease alive for its time to live, counted from when it was
//! *sent*: the server cannot have begun to count earlier. A key was deleted no later than when a
//! watch reported the deletion.
//!
//! Invariants: times are of one monotonic clock; lateness is no finding, since a lease may live on
//! after an election.
//!
//! Must not know: who renewed.

use super::finding::{Finding, Promise, Seconds};

/// What the server's clock may be fast by, in nanoseconds.
const CLOCK_SLACK_NS: u64 = 50_000_000;

/// An answered grant or renewal.
#[derive(Debug, Clone, Copy)]
pub struct LeaseRenewal {
    /// When it was sent.
    pub sent_ns: u64,
    /// When the answer came.
    pub returned_ns: u64,
    /// The time to live in the answer, in seconds.
    pub ttl_s: u64,
}

impl LeaseRenewal {
    /// Until when the lease must live for it.
    fn alive_until_ns(&self) -> u64 {
        self.sent_ns + self.ttl_s * 1_000_000_000
    }
}

/// A lease with one key attached.
#[derive(Debug, Clone, Default)]
pub struct LeaseRecord {
    /// Its id.
    pub id: i64,
    /// The key.
    pub key: String,
    /// The grant, and the renewals that the server said had worked.
    pub renewals: Vec<LeaseRenewal>,
    /// When its client asked to revoke it, if it did.
    pub revoked_ns: Option<u64>,
}

/// What is wrong with the lease, or nothing.
///
/// `gone`: when a watch reported the key's deletion, and at which revision; `None` while the key
/// exists.
#[must_use]
pub fn check(lease: &LeaseRecord, gone: Option<(u64, i64)>) -> Option<Finding> {
    let (gone_ns, revision) = gone?;
    let LeaseRecord { id, key, renewals, revoked_ns } = lease;
    let ended =
        format!("{} a watch tells: delete {key:?} at revision {revision}", Seconds(gone_ns));
    let shown = |renewal: &LeaseRenewal| {
        let LeaseRenewal { sent_ns, returned_ns, ttl_s } = renewal;
        let (sent, returned) = (Seconds(*sent_ns), Seconds(*returned_ns));
        format!("{sent} renew lease {id:x}; {returned} answer: {ttl_s} s to live")
    };
    if let Some(late) = renewals.iter().find(|renewal| renewal.sent_ns > gone_ns) {
        return Some(Finding {
            promise: Promise::LeaseEnds,
            text: format!("The key of lease {id:x} was deleted; after that the lease was renewed."),
            shown_by: vec![ended, shown(late)],
        });
    }
    if revoked_ns.is_some_and(|revoked_ns| revoked_ns < gone_ns) {
        return None;
    }
    let answered = renewals.iter().filter(|renewal| renewal.returned_ns < gone_ns);
    let last = answered.max_by_key(|renewal| renewal.alive_until_ns())?;
    let until_ns = last.alive_until_ns();
    (gone_ns + CLOCK_SLACK_NS < until_ns).then(|| Finding {
        promise: Promise::LeaseLives,
        text: format!(
            "Lease {id:x} was renewed and had to live until {} at least. Its key was deleted at \
             {}, and nobody had revoked it.",
            Seconds(until_ns),
            Seconds(gone_ns)
        ),
        shown_by: vec![shown(last), ended],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Granted at 0 s and renewed at 2 s, each time for 3 s.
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

    fn broken(lease: &LeaseRecord, gone_ns: u64) -> Option<Promise> {
        check(lease, Some((gone_ns, 9))).map(|finding| finding.promise)
    }

    #[test]
    fn a_lease_may_end_once_its_last_renewal_has_run_out() {
        assert_eq!(broken(&lease(), 5 * SECOND), None);
        assert!(check(&lease(), None).is_none());
    }

    #[test]
    fn a_lease_that_ends_in_spite_of_its_renewal_is_refused() {
        assert_eq!(broken(&lease(), 4 * SECOND), Some(Promise::LeaseLives));
        let revoked = LeaseRecord { revoked_ns: Some(3 * SECOND), ..lease() };
        assert_eq!(broken(&revoked, 4 * SECOND), None);
    }

    #[test]
    fn a_renewal_after_the_end_is_refused() {
        assert_eq!(broken(&lease(), SECOND), Some(Promise::LeaseEnds));
    }
}
