//! The arithmetic of a rollout: how many replicas each ReplicaSet of a Deployment should have next.
//!
//! Invariants, for every input: no step removes replicas that are needed to keep `desired -
//! unavailable` available; no step raises the total above `desired + surge`; when all wanted
//! replicas become available, repeated steps end with all of them in the new set.
//!
//! Must not know: objects, the API, time. Inputs and outputs are plain replica counts.

use k8s_openapi::api::apps::v1::DeploymentSpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The desired replica count of a Deployment, and the surge and unavailability allowed during a
/// rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// The Deployment's `spec.replicas`.
    pub desired: i32,
    /// The maximum number of replicas above the desired count (`maxSurge`).
    pub surge: i32,
    /// The maximum number of desired replicas that may be unavailable (`maxUnavailable`).
    pub unavailable: i32,
}

/// The replica counts of one ReplicaSet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    /// The ReplicaSet's `spec.replicas`.
    pub wanted: i32,
    /// The ReplicaSet's `status.replicas`. It exceeds `wanted` until a scale-down has taken effect.
    pub actual: i32,
    /// The ReplicaSet's `status.availableReplicas`.
    pub available: i32,
    /// Whether the status reflects the current `wanted`. Until it does, uncounted pods may exist,
    /// which the set was still creating when it was scaled down.
    pub counted: bool,
    /// The Deployment's maximum replica count when this set was last scaled; 0 if unknown.
    pub allowed_before: i32,
}

impl Size {
    /// Returns the number of available replicas that will remain. Replicas above `wanted` are about
    /// to be deleted.
    fn staying(self) -> i32 {
        self.available.min(self.wanted)
    }

    /// Returns the number of replicas that the set has, or soon will have.
    fn occupied(self) -> i32 {
        self.wanted.max(self.actual)
    }
}

impl Budget {
    /// Computes the budget from a Deployment's spec. Surge and unavailability are 0 unless the
    /// strategy is RollingUpdate.
    pub fn from_spec(spec: &DeploymentSpec) -> Self {
        let desired = spec.replicas.unwrap_or(1);
        let strategy = spec.strategy.clone().unwrap_or_default();
        if strategy.type_.as_deref() == Some("Recreate") {
            return Self { desired, surge: 0, unavailable: 0 };
        }
        let rolling = strategy.rolling_update.unwrap_or_default();
        let surge = resolve(rolling.max_surge.as_ref(), desired, true);
        let unavailable = resolve(rolling.max_unavailable.as_ref(), desired, false);
        // Both limits may round to zero, which would block the rollout forever.
        let unavailable = if surge == 0 && unavailable == 0 { 1 } else { unavailable };
        Self { desired, surge, unavailable: unavailable.min(desired) }
    }

    /// Returns the maximum total number of replicas.
    pub fn max_replicas(self) -> i32 {
        self.desired.saturating_add(self.surge)
    }

    /// Returns the minimum number of replicas that must stay available.
    pub fn min_available(self) -> i32 {
        self.desired - self.unavailable
    }
}

/// Resolves an absolute number or a percentage of `desired`. An invalid value counts as 0.
pub(crate) fn resolve(value: Option<&IntOrString>, desired: i32, up: bool) -> i32 {
    let scaled = match value {
        None => return 0,
        Some(IntOrString::Int(number)) => return (*number).max(0),
        Some(IntOrString::String(text)) => {
            let percent: i64 =
                text.strip_suffix('%').and_then(|p| p.parse().ok()).unwrap_or_default();
            percent.max(0).saturating_mul(i64::from(desired))
        }
    };
    let hundredths = if up { scaled.saturating_add(99) / 100 } else { scaled / 100 };
    i32::try_from(hundredths).unwrap_or(i32::MAX)
}

/// Returns the initial size of a new ReplicaSet. It is 0 while the status of any old set is out of
/// date.
pub fn initial_size(budget: Budget, old: &[Size]) -> i32 {
    if !old.iter().all(|set| set.counted) {
        return 0;
    }
    let headroom = budget.max_replicas().saturating_sub(occupied(old));
    headroom.clamp(0, budget.desired)
}

/// Computes the next step of a rolling update: the sizes of the new set and of the old sets (oldest
/// first). The sizes are unchanged if there is nothing to do yet.
pub fn roll(budget: Budget, new: Size, old: &[Size]) -> (i32, Vec<i32>) {
    let stay: Vec<i32> = old.iter().map(|set| set.wanted).collect();
    let headroom =
        budget.max_replicas().saturating_sub(new.occupied().saturating_add(occupied(old))).max(0);
    let next = budget.desired.min(new.wanted.saturating_add(headroom));
    // Order: scale up in a step of its own, so that the added replicas are seen as unavailable
    // before any scale-down.
    if next != new.wanted {
        let counted = new.counted && old.iter().all(|set| set.counted);
        return (if counted { next } else { new.wanted }, stay);
    }
    (new.wanted, shrink(budget, new, old))
}

/// Returns the sizes of the old sets after scaling them down as far as the budget allows.
/// Unavailable replicas are removed first, then surplus available replicas.
fn shrink(budget: Budget, new: Size, old: &[Size]) -> Vec<i32> {
    let mut sizes: Vec<i32> = old.iter().map(|set| set.wanted).collect();
    // Count every old replica as available here, because an unavailable one may become available at
    // any moment.
    let surplus = i64::from(new.staying()) - i64::from(budget.min_available());
    let mut slack = wide_total(old.iter().map(|set| set.wanted)) + surplus;
    if slack <= 0 {
        return sizes;
    }
    for (size, set) in sizes.iter_mut().zip(old) {
        let idle = (set.wanted - set.available).clamp(0, narrow(slack));
        *size -= idle;
        slack -= i64::from(idle);
    }
    let mut spare = wide_total(old.iter().map(|set| set.staying())) + surplus;
    for size in &mut sizes {
        let taken = narrow(spare).min(*size);
        *size -= taken;
        spare -= i64::from(taken);
    }
    sizes
}

/// Returns the sizes after `desired` changed in the middle of a rollout. Every set is scaled
/// proportionally, and the rounding remainder goes to the first set. `sets` must be sorted largest
/// first, with ties newest first when growing and oldest first when shrinking.
pub fn scale_proportionally(budget: Budget, replicas_now: i32, sets: &[Size]) -> Vec<i32> {
    let allowed = if budget.desired > 0 { budget.max_replicas() } else { 0 };
    let change = i64::from(allowed) - wide_total(sets.iter().map(|set| set.wanted));
    let mut sizes: Vec<i32> = sets.iter().map(|set| set.wanted).collect();
    let mut left = change;
    for (size, set) in sizes.iter_mut().zip(sets) {
        let share = i64::from(share(budget, allowed, replicas_now, *set));
        let part = if change > 0 { share.min(left) } else { share.max(left) };
        *size = narrow(i64::from(*size) + part);
        left -= part;
    }
    if let Some(first) = sizes.first_mut() {
        *first = narrow(i64::from(*first) + left);
    }
    sizes
}

/// Returns the proportional change of one set's size when the total may be `allowed`.
fn share(budget: Budget, allowed: i32, replicas_now: i32, set: Size) -> i32 {
    if budget.desired == 0 {
        return -set.wanted;
    }
    let before = if set.allowed_before > 0 { set.allowed_before } else { replicas_now };
    if before <= 0 || set.wanted == 0 {
        return 0;
    }
    let (wanted, allowed, before) = (i64::from(set.wanted), i64::from(allowed), i64::from(before));
    let size = (2 * wanted * allowed + before) / (2 * before);
    i32::try_from(size).unwrap_or(i32::MAX) - set.wanted
}

fn occupied(sets: &[Size]) -> i32 {
    total(sets.iter().map(|set| set.occupied()))
}

/// Adds counts of replicas. Each may be as large as the API allows, so the sum saturates.
pub(super) fn total(counts: impl Iterator<Item = i32>) -> i32 {
    narrow(wide_total(counts))
}

fn wide_total(counts: impl Iterator<Item = i32>) -> i64 {
    counts.map(i64::from).sum()
}

/// Clamps a count to the range that the API allows.
fn narrow(count: i64) -> i32 {
    i32::try_from(count.max(0)).unwrap_or(i32::MAX)
}

#[cfg(test)]
#[path = "arithmetic_tests.rs"]
mod tests;
