//! Slows down an owner that keeps replacing its pods, or wants enough pods to exhaust memory.
//!
//! Each owner has a token bucket, which is full after each change to its spec, so rollouts do not
//! wait. Only a pod that the informer shows takes a token, so a rejected creation costs nothing.

use std::collections::HashMap;
use std::time::Duration;

use controller_runtime::key::ObjectKey;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use tokio::time::Instant;

/// An owner that wants more pods at a time is limited from the start.
const UNLIMITED_PODS_MAX: i32 = 20_000;
/// *Source*: the default of kube-controller-manager's `--kube-api-qps`.
const PODS_PER_SECOND_MAX: f64 = 20.0;
/// The share of its pods that an owner may replace each second.
const REPLACED_PER_SECOND: f64 = 0.1;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The pods that an owner's spec asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodDemand {
    pub(crate) at_once: i32,
    /// The number over the owner's lifetime, which is larger only for a Job.
    pub(crate) total: i32,
}

impl PodDemand {
    pub(crate) fn replicas(count: i32) -> Self {
        Self { at_once: count, total: count }
    }
}

#[derive(Default)]
pub(super) struct CreationRates(Mutex<HashMap<ObjectKey, OwnerBucket>>);

struct OwnerBucket {
    /// The owner's UID and generation.
    spec: (Option<String>, Option<i64>),
    tokens_taken: f64,
    refilled_at: Instant,
}

impl CreationRates {
    /// Returns how many pods the owner may create now.
    pub(super) fn count_allowed(&self, owner: &ObjectMeta, demand: PodDemand) -> usize {
        let mut buckets = self.0.lock();
        if buckets.len() == buckets.capacity() {
            buckets.retain(|_, it| it.refilled_at.elapsed() < FORGOTTEN_AFTER);
        }
        let key = ObjectKey::from_meta(owner);
        let spec = (owner.uid.clone(), owner.generation);
        let rate =
            (f64::from(demand.at_once) * REPLACED_PER_SECOND).clamp(1.0, PODS_PER_SECOND_MAX);
        let tokens_taken = buckets.get(&key).filter(|it| it.spec == spec).map_or(0.0, |it| {
            (it.tokens_taken - it.refilled_at.elapsed().as_secs_f64() * rate).max(0.0)
        });
        buckets.insert(key, OwnerBucket { spec, tokens_taken, refilled_at: Instant::now() });
        let unlimited = if demand.at_once > UNLIMITED_PODS_MAX { 0 } else { demand.total };
        (2.0 * f64::from(unlimited) + PODS_PER_SECOND_MAX - tokens_taken) as usize
    }

    pub(super) fn record_creation(&self, owner: &ObjectKey) {
        let mut buckets = self.0.lock();
        if let Some(bucket) = buckets.get_mut(owner) {
            bucket.tokens_taken += 1.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_replacements_and_huge_owners_are_slowed_down() {
        let rates = CreationRates::default();
        let create_all = |generation, replicas| {
            let owner = ObjectMeta { generation: Some(generation), ..ObjectMeta::default() };
            let count = rates.count_allowed(&owner, PodDemand::replicas(replicas));
            (0..count).for_each(|_| rates.record_creation(&ObjectKey::from_meta(&owner)));
            count
        };
        assert_eq!([create_all(1, 100), create_all(1, 100)], [220, 0]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(create_all(1, 100), 10);
        assert_eq!([create_all(2, 20_000), create_all(3, 20_001)], [40_020, 20]);
    }
}
