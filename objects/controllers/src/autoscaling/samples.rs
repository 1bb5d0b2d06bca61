//! Decides which pod metric samples are usable and reads the pods' resource requests. *Units*:
//! values are thousandths.

use std::time::Duration;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use serde_json::json;
use values::quantity::Amount;
use values::usage::{ResourceSide, resources_of_spec};

use super::AutoscalerSettings;
use super::error::MetricError;
use super::estimate::PodLoad;

/// The value of a metric for one pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodSample {
    pub(super) value: i64,
    /// The start of the measurement window. It is set only for CPU, because programs use more CPU
    /// while they start.
    pub(super) cpu_since: Option<Timestamp>,
}

/// Classifies a pod and its sample as a `PodLoad`. Returns `None` for a failed or terminating pod,
/// which is ignored.
pub(super) fn load(
    pod: &Pod,
    sample: Option<&PodSample>,
    settings: &AutoscalerSettings,
    now: Timestamp,
) -> Option<PodLoad> {
    if is_being_deleted(&pod.metadata) || pods::phase(pod) == "Failed" {
        return None;
    }
    let includes_startup = |since| is_past_startup(pod, since, settings, now) != Some(true);
    Some(match sample {
        _ if pods::phase(pod) == "Pending" => PodLoad::Startup,
        None => PodLoad::Unknown,
        Some(sample) if sample.cpu_since.is_some_and(includes_startup) => PodLoad::Startup,
        Some(sample) => PodLoad::Value(sample.value),
    })
}

fn is_past_startup(
    pod: &Pod,
    measured_since: Timestamp,
    settings: &AutoscalerSettings,
    now: Timestamp,
) -> Option<bool> {
    let (ready, start) =
        (pods::condition(pod, "Ready")?, pod.status.as_ref()?.start_time.as_ref()?.0);
    let changed = ready.last_transition_time.as_ref().map_or(start, |time| time.0);
    let age_at =
        |time: Timestamp| Duration::try_from(time.duration_since(start)).unwrap_or_default();
    Some(if age_at(now) < settings.cpu_initialization_period {
        ready.status != "False" && measured_since >= changed
    } else {
        ready.status != "False" || age_at(changed) >= settings.initial_readiness_delay
    })
}

/// Returns how much of a resource the pod, or one of its containers, requests. Sidecar containers
/// are included.
pub(super) fn request(
    pod: &Pod,
    resource: &str,
    container: Option<&str>,
) -> Result<i64, MetricError> {
    let (name, Some(spec)) = (pod.name_any(), &pod.spec) else { return Ok(0) };
    if container.is_none() && spec.resources.as_ref().is_some_and(|it| it.requests.is_some()) {
        let requests = resources_of_spec(&json!({"spec": spec}), ResourceSide::Requests);
        let request = requests.get(resource).map(|request| saturate(request.amount()));
        return request
            .ok_or_else(|| MetricError::NoPodRequest { resource: resource.to_owned(), pod: name });
    }
    let sidecars = spec
        .init_containers
        .iter()
        .flatten()
        .filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let request_in =
        |all: &ResourceRequirements| thousandths(all.requests.as_ref()?.get(resource)?);
    let mut sum = None;
    for one in spec.containers.iter().chain(sidecars) {
        if container.is_none_or(|wanted| wanted == one.name) {
            let missing = || MetricError::NoContainerRequest {
                resource: resource.to_owned(),
                container: one.name.clone(),
                pod: name.clone(),
            };
            let request = one.resources.as_ref().and_then(request_in).ok_or_else(missing)?;
            sum = Some(request.saturating_add(sum.unwrap_or(0)));
        }
    }
    let container = container.unwrap_or_default();
    sum.ok_or_else(|| MetricError::NoContainer { container: container.to_owned(), pod: name })
}

/// Converts a quantity to thousandths. Returns `None` if the quantity is invalid.
pub(super) fn thousandths(quantity: &Quantity) -> Option<i64> {
    Amount::parse(&quantity.0).ok().map(saturate)
}

pub(super) fn saturate(amount: Amount) -> i64 {
    amount.thousandths().clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// Formats thousandths as a quantity in the canonical form that the server stores, so that an
/// unchanged status compares equal.
pub(super) fn quantity(thousandths: i64, is_bytes: bool) -> Quantity {
    let text = match is_bytes && thousandths % 1_024_000 == 0 {
        true => format!("{}Ki", thousandths / 1_024_000),
        false => format!("{thousandths}m"),
    };
    Quantity(values::quantity::Quantity::parse(&text).map_or(text, |parsed| parsed.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_that_a_pod_used_before_it_was_ready_does_not_count() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let counts = |ready: &str, changed, measured, now| {
            let ready = json!({"type": "Ready", "status": ready,
                "lastTransitionTime": at(changed).to_string()});
            let pod = json!({"status": {"startTime": at(0).to_string(), "conditions": [ready]}});
            let sample = PodSample { value: 7, cpu_since: Some(at(measured)) };
            let pod = serde_json::from_value(pod).unwrap();
            load(&pod, Some(&sample), &AutoscalerSettings::default(), at(now))
                == Some(PodLoad::Value(7))
        };
        assert!(!counts("True", 20, 10, 40));
        assert!(counts("True", 20, 25, 40));
        assert!(!counts("False", 1, 900, 915), "it was never ready");
        assert!(counts("False", 800, 900, 915), "the load may have made it unready");
    }

    #[test]
    fn quantities_are_formatted_in_canonical_form() {
        let cases = [(90, false), (2000, false), (0, true), (3000 << 20, true), (1500, true)];
        assert_eq!(
            cases.map(|(value, bytes)| quantity(value, bytes).0),
            ["90m", "2", "0", "3Mi", "1500m"]
        );
    }
}
