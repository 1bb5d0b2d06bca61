//! Tracks the usage that the API server recently charged to quotas. The charged objects may not be
//! in the caches yet, so a recount can miss them.

use std::collections::HashMap;
use std::time::Duration;

use controller_runtime::key::ObjectKey;
use parking_lot::Mutex;
use tokio::time::Instant;
use values::usage::Amounts;

/// The maximum expected delay between a quota charge and the charged object appearing in the cache.
pub(super) const UNTIL_SEEN: Duration = Duration::from_secs(1);

/// The recent charges of each quota.
#[derive(Debug, Default)]
pub(super) struct RecentCharges {
    by_quota: Mutex<HashMap<ObjectKey, Vec<(Instant, Amounts)>>>,
}

impl RecentCharges {
    /// Records that a quota's usage changed, and by how much it grew. Returns whether this is the
    /// quota's only recent change.
    pub(super) fn record(&self, quota: &ObjectKey, growth: Amounts) -> bool {
        let mut by_quota = self.by_quota.lock();
        let charges = by_quota.entry(quota.clone()).or_default();
        charges.retain(|(at, _)| at.elapsed() < UNTIL_SEEN);
        charges.push((Instant::now(), growth));
        charges.len() == 1
    }

    /// Returns the sum of a quota's recent charges, or `None` if its usage has not changed
    /// recently.
    pub(super) fn total(&self, quota: &ObjectKey) -> Option<Amounts> {
        let mut by_quota = self.by_quota.lock();
        let charges = by_quota.get_mut(quota)?;
        charges.retain(|(at, _)| at.elapsed() < UNTIL_SEEN);
        if charges.is_empty() {
            by_quota.remove(quota);
            return None;
        }
        let mut sum = Amounts::default();
        charges.iter().for_each(|(_, growth)| sum.add(growth));
        Some(sum)
    }
}

/// Updates a quota's `used` amounts from a recount. An amount is never lowered below the count plus
/// the recent charges, because a recent charge may be for an object that the recount missed.
pub(super) fn apply_recount(used: &mut Amounts, counted: &Amounts, recent: &Amounts) {
    for (name, amount) in counted.iter() {
        let mut most = amount.clone();
        if let Some(charge) = recent.get(name) {
            most += charge;
        }
        match used.get(name) {
            // Keep the reported amount, because recent charges can explain the difference.
            Some(reported) if reported > amount && *reported <= most => {}
            Some(reported) if *reported > most => used.set(name, most),
            _ => used.set(name, amount.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pods(count: u32) -> Amounts {
        Amounts::from_json(&json!({"pods": count.to_string()}))
    }

    #[test]
    fn recount_does_not_drop_recent_charges() {
        // Each case has the reported usage, the counted usage, the recent charges, and the expected
        // new usage.
        let table = [(5, 3, 0, 3), (5, 3, 1, 4), (5, 3, 2, 5), (5, 3, 9, 5), (3, 5, 1, 5)];
        for (reported, counted, recent, wanted) in table {
            let mut used = pods(reported);
            apply_recount(&mut used, &pods(counted), &pods(recent));
            assert_eq!(used, pods(wanted), "{reported} {counted} {recent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn recent_charges_expire() {
        let (charges, key) = (RecentCharges::default(), ObjectKey::new("n", "q"));
        assert!(charges.record(&key, pods(1)));
        tokio::time::advance(UNTIL_SEEN / 2).await;
        assert!(!charges.record(&key, pods(2)), "a recount is already scheduled");
        assert_eq!(charges.total(&key), Some(pods(3)));
        tokio::time::advance(UNTIL_SEEN / 2).await;
        assert_eq!(charges.total(&key), Some(pods(2)));
        tokio::time::advance(UNTIL_SEEN).await;
        assert_eq!(charges.total(&key), None);
    }
}
