//! Builds a pod's status and conditions from the statuses of its containers.
//!
//! Invariants: status fields that other clients wrote are preserved. A condition's transition time
//! is the time of its last change.

use std::collections::HashMap;

use controller_runtime::message::join_truncated;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{HostIP, Pod, PodCondition, PodIP, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::PodEnvironment;
use super::container::ContainerRole::{self, Ephemeral, Init, Main, Sidecar};
use super::container::SimulatedContainer;

/// The limit for the message about readiness gates, each of which can quote the same long status.
const GATES_MESSAGE_BYTES_MAX: usize = 4096;

/// The reason and the message of a condition.
pub(super) type Explanation = (&'static str, String);

/// Builds the complete status of a pod.
pub(super) fn build(
    pod: &Pod,
    environment: &PodEnvironment,
    containers: &[SimulatedContainer<'_>],
    phase: &str,
) -> PodStatus {
    let statuses = |roles: &[ContainerRole]| {
        let with_role = containers.iter().filter(|it| roles.contains(&it.role));
        Some(with_role.map(|it| it.status.clone()).collect::<Vec<_>>()).filter(|it| !it.is_empty())
    };
    let mut status = PodStatus {
        phase: Some(phase.to_owned()),
        observed_generation: pod.metadata.generation,
        host_ip: environment.host_ips.first().cloned(),
        host_ips: Some(environment.host_ips.iter().map(|ip| HostIP { ip: ip.clone() }).collect()),
        init_container_statuses: statuses(&[Init, Sidecar]),
        container_statuses: statuses(&[Main]),
        ephemeral_container_statuses: statuses(&[Ephemeral]),
        ..pod.status.clone().unwrap_or_default()
    };
    status.start_time.get_or_insert(Time(environment.now));
    if status.pod_ip.is_none() {
        status.pod_ip = environment.pod_ips.first().cloned();
        status.pod_ips =
            Some(environment.pod_ips.iter().map(|ip| PodIP { ip: ip.clone() }).collect());
    }

    let listing = |reason, what: &str, is_listed: fn(&&SimulatedContainer<'_>) -> bool| {
        let names: Vec<_> =
            containers.iter().filter(is_listed).map(|it| it.spec.name.as_str()).collect();
        (!names.is_empty())
            .then(|| (reason, format!("containers with {what} status: [{}]", names.join(" "))))
    };
    let completed = (phase == "Succeeded").then(|| ("PodCompleted", String::new()));
    let over = completed.clone().or((phase == "Failed").then(|| ("PodFailed", String::new())));
    let incomplete =
        listing("ContainersNotInitialized", "incomplete", |it| !it.lets_others_start())
            .filter(|_| !containers.iter().any(|it| it.role == Main && it.has_run()));
    let unready = over.clone().or_else(|| {
        listing("ContainersNotReady", "unready", |it| {
            matches!(it.role, Main | Sidecar) && !it.status.ready
        })
    });
    let gated = unready.clone().or_else(|| closed_gates(pod));
    let no_sandbox = over.map(|_| ("PodSandboxNotReady", "pod sandbox is not ready".to_owned()));
    for (name, holds, explanation) in [
        ("PodScheduled", true, None),
        ("ContainersReady", unready.is_none(), unready),
        ("Ready", gated.is_none(), gated),
        ("Initialized", incomplete.is_none(), incomplete.or(completed)),
        ("PodReadyToStartContainers", no_sandbox.is_none(), no_sandbox),
    ] {
        set_condition(&mut status, name, holds, explanation, environment.now);
    }
    status
}

/// Sets a condition, inserting a new condition at the front. Returns whether the conditions
/// changed.
pub(super) fn set_condition(
    status: &mut PodStatus,
    name: &str,
    holds: bool,
    explanation: Option<Explanation>,
    now: Timestamp,
) -> bool {
    let (reason, message) = explanation.unzip();
    let mut new = PodCondition {
        type_: name.to_owned(),
        status: if holds { "True" } else { "False" }.to_owned(),
        reason: reason.map(str::to_owned),
        message: message.filter(|it| !it.is_empty()),
        observed_generation: status.observed_generation,
        last_transition_time: Some(Time(now)),
        last_probe_time: None,
    };
    let conditions = status.conditions.get_or_insert_default();
    let Some(old) = conditions.iter_mut().find(|it| it.type_ == name) else {
        conditions.insert(0, new);
        return true;
    };
    if old.status == new.status {
        new.last_transition_time.clone_from(&old.last_transition_time);
    }
    std::mem::replace(old, new) != *old
}

fn closed_gates(pod: &Pod) -> Option<Explanation> {
    let gates = pod.spec.as_ref()?.readiness_gates.as_ref()?.iter().map(|it| &it.condition_type);
    let conditions = pod.status.iter().flat_map(|it| it.conditions.iter().flatten()).rev();
    let states: HashMap<_, _> = conditions.map(|it| (&it.type_, it.status.as_str())).collect();
    let closed = gates.filter_map(|gate| match states.get(gate).copied() {
        Some("True") => None,
        Some(other) => {
            Some(format!("the status of pod readiness gate {gate:?} is not \"True\", but {other}"))
        }
        None => {
            Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist."))
        }
    });
    let message = join_truncated(closed, ", ", GATES_MESSAGE_BYTES_MAX);
    (!message.is_empty()).then_some(("ReadinessGatesNotReady", message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn message_about_repeated_readiness_gates_is_limited() {
        let gates = vec![json!({ "conditionType": "a" }); 100];
        let status = json!({ "conditions": [{ "type": "a", "status": "x".repeat(1000) }] });
        let pod = json!({ "spec": { "readinessGates": gates }, "status": status });
        let (_, message) = closed_gates(&serde_json::from_value(pod).unwrap()).unwrap();
        assert_eq!(message.len(), GATES_MESSAGE_BYTES_MAX);
    }
}
