//! Computes the status of a PodDisruptionBudget from its pods.
//!
//! Invariants: no disruption is allowed while fewer pods are healthy than desired. An evicted pod
//! counts as gone even before it is deleted.
//!
//! Must not know: the API, or who owns the pods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::times::saturating_add;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

const ALLOWED: &str = "DisruptionAllowed";
/// The time within which a pod's deletion must be observed after its eviction was allowed. After
/// that, the pod counts as healthy again.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// The pod counts that a budget requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BudgetPodCounts {
    /// The number of pods that should exist.
    pub(super) expected: i32,
    /// The number of pods that must be healthy.
    pub(super) desired_healthy: i32,
}

/// A value of `minAvailable` or `maxUnavailable` that is a string, but not a percentage.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{text:?} is not a percentage")]
pub(super) struct InvalidPercentage {
    text: String,
}

/// Returns whether the budget is based on the desired replicas of its pods' owners, rather than on
/// the number of existing pods.
pub(super) fn is_based_on_scale(spec: &PodDisruptionBudgetSpec) -> bool {
    spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
}

/// Computes the required counts from `count`, which is the number of pods, or of replicas for a
/// budget that is based on scale.
pub(super) fn counts(
    spec: &PodDisruptionBudgetSpec,
    count: i32,
) -> Result<BudgetPodCounts, InvalidPercentage> {
    let desired_healthy = match (&spec.max_unavailable, &spec.min_available) {
        (Some(most), _) => count.saturating_sub(share(most, count)?).max(0),
        (None, Some(fewest)) => share(fewest, count)?,
        (None, None) => return Ok(BudgetPodCounts { expected: 0, desired_healthy: 0 }),
    };
    Ok(BudgetPodCounts { expected: count, desired_healthy })
}

/// Resolves an absolute number, or a percentage of `count` rounded up.
fn share(value: &IntOrString, count: i32) -> Result<i32, InvalidPercentage> {
    let text = match value {
        IntOrString::Int(number) => return Ok(*number),
        IntOrString::String(text) => text,
    };
    let percent = text.strip_suffix('%').and_then(|percent| percent.parse::<i32>().ok());
    let percent = percent.ok_or_else(|| InvalidPercentage { text: text.clone() })?;
    let hundredths = i64::from(percent) * i64::from(count);
    let rounded_up = hundredths.div_euclid(100) + i64::from(hundredths.rem_euclid(100) > 0);
    Ok(i32::try_from(rounded_up).unwrap_or(i32::MAX))
}

/// The pods whose eviction was allowed but that are not being deleted yet.
#[derive(Debug, Default)]
pub(super) struct DisruptedPods {
    /// The eviction time of each pod whose deletion is still expected, keyed by pod name.
    waiting: BTreeMap<String, Time>,
    /// The pods that were not deleted in time and therefore count towards the budget again.
    pub(super) overdue: Vec<Arc<Pod>>,
}

impl DisruptedPods {
    /// Classifies the pods in the budget's `status.disruptedPods` as waiting or overdue.
    pub(super) fn classify(
        budget: &PodDisruptionBudget,
        pods: &[Arc<Pod>],
        now: Timestamp,
    ) -> Self {
        let listed = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
        let Some(listed) = listed else { return Self::default() };
        let mut disrupted = Self::default();
        for pod in pods.iter().filter(|pod| !is_being_deleted(&pod.metadata)) {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            match listed.get(name) {
                None => {}
                Some(since) if saturating_add(since.0, DELETION_TIMEOUT) < now => {
                    disrupted.overdue.push(pod.clone())
                }
                Some(since) => {
                    disrupted.waiting.insert(name.to_owned(), since.clone());
                }
            }
        }
        disrupted
    }

    /// Returns the delay until the first waiting pod becomes overdue.
    pub(super) fn recheck_delay(&self, now: Timestamp) -> Option<Duration> {
        let first =
            self.waiting.values().map(|since| saturating_add(since.0, DELETION_TIMEOUT)).min()?;
        // Add a small margin, so that the deadline has certainly passed.
        Some(first.duration_since(now).unsigned_abs() + Duration::from_millis(100))
    }
}

/// Computes the status of a budget for these pods.
pub(super) fn status(
    budget: &PodDisruptionBudget,
    counts: BudgetPodCounts,
    pods: &[Arc<Pod>],
    disrupted: &DisruptedPods,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let is_healthy = |pod: &&Arc<Pod>| {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        !is_being_deleted(&pod.metadata)
            && !disrupted.waiting.contains_key(name)
            && pods::is_ready(pod)
    };
    let healthy = i32::try_from(pods.iter().filter(is_healthy).count()).unwrap_or(i32::MAX);
    let spare = healthy.saturating_sub(counts.desired_healthy).max(0);
    // A budget that expects no pods allows no disruptions, because its first pods may appear before
    // its next status update.
    let allowed = if counts.expected > 0 { spare } else { 0 };
    let generation = budget.metadata.generation;
    let (status, reason) = match allowed {
        0 => ("False", "InsufficientPods"),
        _ => ("True", "SufficientPods"),
    };
    let condition = Condition {
        type_: ALLOWED.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: String::new(),
        observed_generation: generation,
        last_transition_time: Time(now),
    };
    PodDisruptionBudgetStatus {
        conditions: Some(with_condition(budget, condition)),
        current_healthy: Some(healthy),
        desired_healthy: Some(counts.desired_healthy),
        disrupted_pods: Some(disrupted.waiting.clone()).filter(|pods| !pods.is_empty()),
        disruptions_allowed: Some(allowed),
        expected_pods: Some(counts.expected),
        observed_generation: generation,
    }
}

/// Returns the status for a budget whose counts cannot be computed. It keeps the previous counts
/// but allows no disruptions.
pub(super) fn failed_status(
    budget: &PodDisruptionBudget,
    message: String,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let known = budget.status.clone().unwrap_or_default();
    let condition = Condition {
        type_: ALLOWED.to_owned(),
        status: "False".to_owned(),
        reason: "SyncFailed".to_owned(),
        message,
        observed_generation: known.observed_generation,
        last_transition_time: Time(now),
    };
    PodDisruptionBudgetStatus {
        conditions: Some(with_condition(budget, condition)),
        disruptions_allowed: Some(0),
        ..known
    }
}

/// Returns the budget's conditions with this condition set. The transition time changes only if the
/// condition's status does.
fn with_condition(budget: &PodDisruptionBudget, mut condition: Condition) -> Vec<Condition> {
    let known = budget.status.as_ref().and_then(|status| status.conditions.clone());
    let mut conditions = known.unwrap_or_default();
    match conditions.iter_mut().find(|known| known.type_ == condition.type_) {
        Some(known) => {
            if known.status == condition.status {
                condition.last_transition_time = known.last_transition_time.clone();
            }
            *known = condition;
        }
        None => conditions.push(condition),
    }
    conditions
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn now() -> Timestamp {
        "2026-01-01T00:10:00Z".parse().expect("a time")
    }

    fn budget(spec: Value, status: Value) -> PodDisruptionBudget {
        let budget = json!({"metadata": {"name": "b", "generation": 3}, "spec": spec,
            "status": status});
        serde_json::from_value(budget).expect("a budget")
    }

    /// Builds a pod that is `ready`, `not ready` or `leaving` (terminating).
    fn pod(name: &str, how: &str) -> Arc<Pod> {
        let ready = if how == "not ready" { "False" } else { "True" };
        let deleted = (how == "leaving").then_some("2026-01-01T00:00:00Z");
        let pod = json!({
            "metadata": {"name": name, "deletionTimestamp": deleted},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
        });
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn desired_healthy_is_computed_from_a_number_or_a_percentage() {
        let table = [
            (json!({"minAvailable": 2}), 5, Ok((5, 2))),
            (json!({"minAvailable": "50%"}), 5, Ok((5, 3))),
            (json!({"minAvailable": "0%"}), 5, Ok((5, 0))),
            (json!({"maxUnavailable": 2}), 5, Ok((5, 3))),
            (json!({"maxUnavailable": 9}), 5, Ok((5, 0))),
            (json!({"maxUnavailable": "30%"}), 5, Ok((5, 3))),
            (json!({}), 5, Ok((0, 0))),
            (json!({"minAvailable": "x"}), 5, Err("\"x\" is not a percentage".to_owned())),
        ];
        for (spec, count, expected) in table {
            let of_spec = serde_json::from_value(spec.clone()).expect("a spec");
            let found = counts(&of_spec, count).map(|n| (n.expected, n.desired_healthy));
            let found = found.map_err(|error| error.to_string());
            assert_eq!(found, expected, "{spec}");
            let by_scale = spec["minAvailable"].is_string() || !spec["maxUnavailable"].is_null();
            assert_eq!(is_based_on_scale(&of_spec), by_scale, "{spec}");
        }
    }

    #[test]
    fn only_ready_non_terminating_pods_count_towards_allowed_disruptions() {
        let spared = |pods: &[(&str, &str)], expected: i32| {
            let budget = budget(json!({"minAvailable": 1}), Value::Null);
            let pods: Vec<_> = pods.iter().map(|(name, how)| pod(name, how)).collect();
            let counts = BudgetPodCounts { expected, desired_healthy: 1 };
            let status = status(&budget, counts, &pods, &DisruptedPods::default(), now());
            let reason = status.conditions.expect("a condition").remove(0).reason;
            (status.current_healthy, status.disruptions_allowed, reason)
        };
        let (enough, short) = ("SufficientPods".to_owned(), "InsufficientPods".to_owned());
        let three = [("a", "ready"), ("b", "ready"), ("c", "ready")];
        assert_eq!(spared(&three, 3), (Some(3), Some(2), enough));
        let one = [("a", "ready"), ("b", "not ready"), ("c", "leaving")];
        assert_eq!(spared(&one, 3), (Some(1), Some(0), short.clone()));
        assert_eq!(spared(&three, 0), (Some(3), Some(0), short), "no pods are expected");
    }

    #[test]
    fn an_evicted_pod_counts_as_gone_for_two_minutes() {
        let listed = json!({"disruptedPods": {
            "a": "2026-01-01T00:09:00Z", "b": "2026-01-01T00:07:59Z", "c": "2026-01-01T00:09:30Z",
            "gone": "2026-01-01T00:09:59Z",
        }});
        let budget = budget(json!({"minAvailable": 1}), listed);
        let pods = [pod("a", "ready"), pod("b", "ready"), pod("c", "leaving"), pod("d", "ready")];
        let disrupted = DisruptedPods::classify(&budget, &pods, now());
        assert_eq!(disrupted.overdue, [pods[1].clone()]);
        assert_eq!(disrupted.recheck_delay(now()).expect("a time").as_secs(), 60);
        let counts = BudgetPodCounts { expected: 4, desired_healthy: 1 };
        let status = status(&budget, counts, &pods, &disrupted, now());
        assert_eq!(status.current_healthy, Some(2), "b, which was not deleted, and d");
        let left = status.disrupted_pods.expect("one eviction is pending");
        assert_eq!(left.into_keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn status_is_stable_when_recomputed_and_allows_no_disruptions_after_a_failure() {
        let pods = [pod("a", "ready"), pod("b", "ready")];
        let counts = BudgetPodCounts { expected: 2, desired_healthy: 1 };
        let mut budget = budget(json!({"minAvailable": 1}), Value::Null);
        let none = DisruptedPods::default();
        let first = status(&budget, counts, &pods, &none, now());
        budget.status = Some(first.clone());
        let later = now() + SignedDuration::from_secs(60);
        assert_eq!(status(&budget, counts, &pods, &none, later), first);
        let failed = failed_status(&budget, "no scale".to_owned(), later);
        assert_eq!((failed.disruptions_allowed, failed.current_healthy), (Some(0), Some(2)));
        let condition = &failed.conditions.expect("a condition")[0];
        assert_eq!((&*condition.reason, &*condition.message), ("SyncFailed", "no scale"));
        assert_eq!(condition.last_transition_time, Time(later));
    }
}
