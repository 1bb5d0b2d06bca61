//! Decides by how much a quota's usage may fall.
//!
//! The API server charges a quota before it stores an object, and the caches show the object later
//! still. A usage above the count is therefore no error. It falls by the amounts that objects were
//! seen to release. The rest, the surplus, is suspect only once it has outlasted every request.
//! Charges have no identity, so a surplus has lasted only as far as it exceeds all later charges.
//!
//! Must not know: the API.

use std::time::Duration;

use tokio::time::Instant;
use values::usage::Amounts;

/// The time within which a charged object is stored, if it ever is. *Source*: kube-apiserver 1.37
/// ends a write after 34 seconds.
pub(super) const WRITE_TIME_MAX: Duration = Duration::from_secs(35);
/// The interval between two attempts to drop a surplus.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The changes that may lower the usage of one quota.
#[derive(Debug, Default)]
pub(super) struct QuotaCharges {
    /// The amounts that objects have released since the usage was last written.
    pub(super) released: Amounts,
    /// The least surplus of all recounts since it appeared, and the time at which it is overdue.
    pub(super) surplus: Option<(Amounts, Instant)>,
    /// The amounts that were charged since the surplus appeared.
    pub(super) recent: Amounts,
    /// Whether the server has just confirmed no part of the overdue surplus.
    pub(super) is_unconfirmed: bool,
}

impl QuotaCharges {
    /// Returns the part of an earlier surplus that is left if all recent charges are in flight.
    pub(super) fn lasting_part(&self, earlier: &Amounts, surplus: &Amounts) -> Amounts {
        earlier.growth_from(&earlier.growth_from(&surplus.growth_from(&self.recent)))
    }

    /// Records the surplus that a recount left. Returns the time until it is overdue.
    pub(super) fn record_surplus(&mut self, surplus: Amounts) -> Option<Duration> {
        if std::mem::take(&mut self.is_unconfirmed) {
            // A resource that cannot be listed must not keep the others from becoming overdue.
            self.surplus
                .take_if(|(earlier, _)| surplus.names().any(|it| earlier.get(it).is_none()));
        }
        let lasting = self.surplus.take().and_then(|(earlier, due)| {
            let least = self.lasting_part(&earlier, &surplus);
            (!least.is_empty()).then_some((least, due))
        });
        if lasting.is_none() {
            self.recent = Amounts::default();
        }
        let now = Instant::now();
        self.surplus = lasting.or((!surplus.is_empty()).then_some((surplus, now + WRITE_TIME_MAX)));
        self.surplus.as_ref().map(|(_, due)| due.saturating_duration_since(now))
    }

    /// Returns the surplus if it is overdue, at most once in each retry interval.
    pub(super) fn poll_overdue(&mut self) -> Option<Amounts> {
        let (surplus, due) = self.surplus.as_mut().filter(|(_, due)| *due <= Instant::now())?;
        *due = Instant::now() + RETRY_INTERVAL;
        Some(surplus.clone())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_part_of_a_surplus_that_lasted_becomes_overdue() {
        let pods = |count: u32| Amounts::from_json(&json!({"pods": count}));
        let mut charges = QuotaCharges::default();
        for count in [3, 1, 5] {
            assert_eq!(charges.record_surplus(pods(count)), Some(WRITE_TIME_MAX));
        }
        assert_eq!(charges.poll_overdue(), None);
        tokio::time::advance(WRITE_TIME_MAX).await;
        assert_eq!(charges.poll_overdue(), Some(pods(1)));
        assert_eq!(charges.record_surplus(Amounts::default()), None);
        assert_eq!(charges.record_surplus(pods(1)), Some(WRITE_TIME_MAX));
    }
}
