//! Plans the next step for a StatefulSet and computes its status.
//!
//! Order: missing pods are created from the lowest ordinal up. Surplus pods are then deleted from
//! the highest ordinal down, followed by outdated pods in the same order. `OrderedReady` waits
//! after each step until all lower pods are available. `Parallel` waits only during an update, as
//! `maxUnavailable` requires.
//!
//! Must not know: the API. The cost grows with the number of existing pods, not with
//! `spec.replicas`.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::apps::v1::{
    RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetStatus,
};
use k8s_openapi::api::core::v1::Pod;

use super::identity::{ordinal, ordinals};
use crate::apps::deployment::arithmetic::resolve;
use crate::apps::history::REVISION_LABEL;
use crate::apps::workload::{Availability, count, label, unless_zero};

/// The maximum number of pods that one plan creates.
const CREATIONS_MAX: usize = 500;

/// The actions of one StatefulSet reconciliation, which run in the order of the fields.
#[derive(Debug, Default)]
pub(super) struct StatefulPlan {
    /// Pods that have succeeded or failed. They are deleted to free their names.
    pub(super) finished: Vec<Arc<Pod>>,
    /// Pods that may be waiting for a missing claim.
    pub(super) pending: Vec<Arc<Pod>>,
    /// Pods whose labels and claim owners are checked.
    pub(super) repair: Vec<Arc<Pod>>,
    pub(super) create: Vec<i64>,
    /// Pods outside the desired range of ordinals. The `whenScaled` policy applies to their claims.
    pub(super) surplus: Vec<Arc<Pod>>,
    pub(super) delete: Vec<Arc<Pod>>,
}

/// The pods of one StatefulSet, indexed by ordinal.
pub(super) struct NumberedPods<'a> {
    set: &'a StatefulSet,
    members: BTreeMap<i64, &'a Arc<Pod>>,
    surplus: BTreeMap<i64, &'a Arc<Pod>>,
    availability: Availability,
}

impl<'a> NumberedPods<'a> {
    pub(super) fn new(
        set: &'a StatefulSet,
        pods: &'a [Arc<Pod>],
        availability: Availability,
    ) -> Self {
        let numbered = pods.iter().filter_map(|pod| Some((ordinal(set, pod)?, pod)));
        let (members, surplus) = numbered.partition(|(number, _)| ordinals(set).contains(number));
        Self { set, members, surplus, availability }
    }

    /// Plans the next step. `newest` is the name of the revision that holds the StatefulSet's
    /// current template.
    pub(super) fn plan(&self, newest: &str) -> StatefulPlan {
        let is_ordered = is_ordered(self.set);
        let mut plan = StatefulPlan::default();
        for number in ordinals(self.set) {
            let pod = self.members.get(&number).copied();
            match pod {
                None => plan.create.push(number),
                Some(pod) if is_being_deleted(&pod.metadata) => {}
                Some(pod) if pods::is_finished(pod) => plan.finished.push(pod.clone()),
                Some(pod) if pods::phase(pod) == "Pending" => plan.pending.push(pod.clone()),
                Some(_) => {}
            }
            let must_wait = is_ordered && !pod.is_some_and(|pod| self.is_available(pod));
            if must_wait || plan.create.len() == CREATIONS_MAX {
                return plan;
            }
            plan.repair.extend(pod.filter(|pod| pods::is_active(pod)).cloned());
        }
        plan.surplus = self.surplus.values().rev().copied().cloned().collect();
        plan.delete = match plan.surplus.split_first() {
            Some((highest, lower)) if is_ordered => {
                let may_go =
                    self.is_available(highest) || lower.iter().all(|pod| self.is_available(pod));
                Vec::from_iter(may_go.then(|| highest.clone()))
            }
            _ => [plan.surplus.clone(), self.next_to_update(newest)].concat(),
        };
        plan.delete.retain(|pod| !is_being_deleted(&pod.metadata));
        plan
    }

    /// Returns the outdated pods to delete next: all that are already unavailable, plus as many
    /// available pods as `maxUnavailable` allows.
    fn next_to_update(&self, newest: &str) -> Vec<Arc<Pod>> {
        if !is_rolling(self.set) {
            return Vec::new();
        }
        let (rolling, replicas) = (rolling_update(self.set), self.set.spec.replicas.unwrap_or(1));
        let allowed = resolve(rolling.and_then(|it| it.max_unavailable.as_ref()), replicas, false);
        let unavailable =
            replicas - count(self.members.values().filter(|pod| self.is_available(pod)));
        let budget = usize::try_from(allowed.max(1) - unavailable).unwrap_or(0);
        let first =
            ordinals(self.set).start + i64::from(rolling.and_then(|it| it.partition).unwrap_or(0));
        let candidates = self.members.range(first..).rev().map(|(_, pod)| Arc::clone(pod));
        let outdated = candidates
            .filter(|pod| pods::is_active(pod) && label(&pod.metadata, REVISION_LABEL) != newest);
        let (serving, mut chosen): (Vec<_>, Vec<_>) =
            outdated.partition(|pod| self.is_available(pod));
        chosen.extend(serving.into_iter().take(budget));
        chosen
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pods::is_active(pod) && is_running_and_ready(pod) && self.availability.includes(pod)
    }

    /// Fills in the replica counts of `status`, whose revision names must already be set. `deleted`
    /// holds the pods that were just deleted and that the cache does not show as terminating yet.
    pub(super) fn status(
        &self,
        mut status: StatefulSetStatus,
        deleted: &[Arc<Pod>],
    ) -> StatefulSetStatus {
        let all = || self.members.values().chain(self.surplus.values()).copied();
        let staying_on = |revision: &Option<String>| {
            let is_on = |pod: &&Arc<Pod>| {
                !is_being_deleted(&pod.metadata)
                    && Some(label(&pod.metadata, REVISION_LABEL)) == revision.as_deref()
            };
            count(all().filter(is_on)) - count(deleted.iter().filter(is_on))
        };
        let (ready, updated) = (
            count(all().filter(|pod| is_running_and_ready(pod))),
            staying_on(&status.update_revision),
        );
        if [count(all()), ready, updated] == [self.set.spec.replicas.unwrap_or(1); 3] {
            status.current_revision = status.update_revision.clone();
        }
        let available =
            all().filter(|pod| is_running_and_ready(pod) && self.availability.includes(pod));
        StatefulSetStatus {
            observed_generation: self.set.metadata.generation,
            replicas: count(all()),
            ready_replicas: unless_zero(ready),
            available_replicas: Some(count(available)),
            current_replicas: unless_zero(staying_on(&status.current_revision)),
            updated_replicas: unless_zero(updated),
            ..status
        }
    }
}

/// Returns whether a new pod with this ordinal gets the template from before the rolling update in
/// progress.
pub(super) fn stays_on_current_revision(set: &StatefulSet, ordinal: i64) -> bool {
    let held_back = match rolling_update(set) {
        Some(rolling) => rolling.partition,
        None => set.status.as_ref().and_then(|status| status.current_replicas),
    };
    is_rolling(set) && ordinal < ordinals(set).start + i64::from(held_back.unwrap_or(0))
}

pub(super) fn is_ordered(set: &StatefulSet) -> bool {
    set.spec.pod_management_policy.as_deref() != Some("Parallel")
}

fn is_rolling(set: &StatefulSet) -> bool {
    let strategy = set.spec.update_strategy.as_ref().and_then(|it| it.type_.as_deref());
    matches!(strategy, None | Some("RollingUpdate"))
}

fn rolling_update(set: &StatefulSet) -> Option<&RollingUpdateStatefulSetStrategy> {
    set.spec.update_strategy.as_ref()?.rolling_update.as_ref()
}

fn is_running_and_ready(pod: &Pod) -> bool {
    pods::phase(pod) == "Running" && pods::is_ready(pod)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use super::*;
    use crate::apps::workload::test_pod;

    /// Plans one step and returns it as text, with `+N` for a creation and `-N` for a deletion.
    /// `states` has one word per ordinal, starting at 0, with `-` for a missing pod.
    fn steps(spec: &Value, states: &str) -> String {
        let set =
            serde_json::from_value(json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
        let states = states.split_whitespace().enumerate().filter(|(_, state)| *state != "-");
        let pods: Vec<_> =
            states.map(|(at, state)| test_pod(&format!("db-{at}"), "", state)).collect();
        let availability = Availability::at(
            Timestamp::UNIX_EPOCH,
            spec["minReadySeconds"].as_i64().map(|it| it as i32),
        );
        let plan = NumberedPods::new(&set, &pods, availability).plan("new");
        let deleted =
            plan.finished.iter().chain(&plan.delete).map(|pod| pod.name_any().replace("db", ""));
        plan.create.iter().map(|number| format!("+{number}")).chain(deleted).collect()
    }

    #[test]
    fn an_ordered_set_takes_one_step_and_waits_for_lower_pods() {
        for (states, expected) in [
            ("", "+0"),
            ("n", ""),
            ("nr", "+1"),
            ("nrt", ""),
            ("nf nf", "-0"),
            ("nr nr nr nr", "-3"),
            ("nr nr nr nrt", ""),
            ("n nr nr", ""),
            ("nr nr nr n", "-3"),
            ("nr nr n n", ""),
            ("or or", "-1"),
            ("or n", ""),
            ("or nr", "-0"),
            ("or or or", "-2"),
        ] {
            assert_eq!(steps(&json!({"replicas": 2}), states), expected, "{states}");
        }
        assert_eq!(steps(&json!({"replicas": 2, "minReadySeconds": 5}), "nr"), "");
    }

    #[test]
    fn parallel_update_respects_max_unavailable_and_partition() {
        let spec = json!({"replicas": 4, "podManagementPolicy": "Parallel",
            "updateStrategy": {"rollingUpdate": {"partition": 1, "maxUnavailable": "70%"}}});
        for (states, expected) in [
            ("- n - n n n", "+0+2-5-4"),
            ("or or or or", "-3-2"),
            ("or or or -", "+3-2"),
            ("or or ort n", ""),
            ("o o or n", "-1"),
            ("or nr nr nr", ""),
        ] {
            assert_eq!(steps(&spec, states), expected, "{states}");
        }
    }

    #[test]
    fn a_partition_counts_from_the_first_ordinal() {
        let spec = json!({"replicas": 2, "ordinals": {"start": 2},
            "updateStrategy": {"rollingUpdate": {"partition": 1}}});
        assert_eq!(steps(&spec, "or or"), "+2");
        assert_eq!(steps(&spec, "- - or or"), "-3");
        assert_eq!(steps(&spec, "- - or nr"), "");
    }

    #[test]
    fn plan_size_is_bounded_with_maximum_replicas_and_start_ordinal() {
        let spec = json!({"replicas": i32::MAX, "ordinals": {"start": i32::MAX},
            "podManagementPolicy": "Parallel"});
        assert_eq!(steps(&spec, "").matches('+').count(), CREATIONS_MAX);
    }
}
