//! The LimitRanger admission plugin. It gives containers the defaults of their namespace's
//! LimitRanges, and rejects a container, pod or claim that requests too much or too little.
//!
//! Invariant: limits apply only when an object is created, a pod is resized or a claim changes, so
//! that other updates of a running pod are always possible.

use std::collections::BTreeMap;

use api_base::status::{Status, aggregated};
use api_base::validation::edit;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use registry::object;
use schema::Value;
use values::quantity::Quantity;
use values::usage::{Amounts, ResourceSide, resources_of_spec};

const ANNOTATION: &str = "kubernetes.io/limit-ranger";
/// The number of violations after which no more containers are checked. Each container can violate
/// every limit.
const VIOLATIONS_MAX: usize = 1000;
/// The container lists of a pod, each with the term that the annotation uses for its containers.
const CONTAINERS: [(&str, &str); 2] =
    [("containers", "container"), ("initContainers", "init container")];

/// The LimitRanger admission plugin.
#[derive(Debug)]
pub(super) struct LimitRanger;

/// The kinds of objects that a LimitRange applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LimitTarget {
    Pod,
    Claim,
}

impl LimitTarget {
    /// Returns the kind of object whose limits apply to a request. *Shape*: `None` if no limits
    /// apply to the request.
    fn for_request(request: &AdmissionAttributes<'_>) -> Option<Self> {
        let limited = if request.creates("", "pods") || request.updates("", "pods", "resize") {
            Self::Pod
        } else if request.writes("", "persistentvolumeclaims") {
            Self::Claim
        } else {
            return None;
        };
        (!request.old.is_some_and(object::is_deleting)).then_some(limited)
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for LimitRanger {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        match LimitTarget::for_request(request) {
            Some(LimitTarget::Pod) => true,
            Some(LimitTarget::Claim) => phase == Phase::Validating,
            None => false,
        }
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        for range in list_limit_ranges(cluster, &request.target.namespace).await? {
            fill_pod(object, &range);
        }
        Ok(())
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let Some(limited) = LimitTarget::for_request(request) else { return Ok(()) };
        for range in list_limit_ranges(cluster, &request.target.namespace).await? {
            let faults = match limited {
                LimitTarget::Pod => pod_violations(object, &range),
                LimitTarget::Claim => claim_violations(object, &range),
            };
            if let Some(reason) = aggregated(faults) {
                return Err(request.forbidden(object, reason));
            }
        }
        Ok(())
    }
}

/// Returns the `spec.limits` of each LimitRange in a namespace.
async fn list_limit_ranges(
    cluster: ClusterView<'_>,
    namespace: &str,
) -> Result<Vec<Vec<Value>>, Status> {
    let cached = cluster.list_namespace(("", "v1", "limitranges"), namespace).await?;
    let limits = cached.iter().map(|range| {
        let mut range: Value = serde_json::from_slice(&range.json()).map_err(Status::internal)?;
        Ok(match range["spec"]["limits"].take() {
            Value::Array(limits) => limits,
            _ => Vec::new(),
        })
    });
    limits.collect()
}

/// Sets the default requests and limits that a pod's containers do not specify, and records the
/// changes in an annotation on the pod.
fn fill_pod(pod: &mut Value, range: &[Value]) {
    let mut notes = Vec::new();
    let sides = [
        ("requests", container_defaults(range, "defaultRequest"), "request"),
        ("limits", container_defaults(range, "default"), "limit"),
    ];
    for (list, container_type) in CONTAINERS {
        let Some(spec) = edit::find(pod, "spec") else { continue };
        edit::each(spec, list, |container| {
            for (side, defaults, noun) in &sides {
                let filled = fill_container(container, side, defaults);
                if !filled.is_empty() {
                    let name = edit::text(container, "name");
                    notes.push(format!("{} {noun} for {container_type} {name}", filled.join(", ")));
                }
            }
        });
    }
    let metadata = if notes.is_empty() { None } else { edit::ensure_object(pod, "metadata") };
    if let Some(annotations) =
        metadata.and_then(|metadata| edit::ensure_object(metadata, "annotations"))
    {
        let note = format!("LimitRanger plugin set: {}", notes.join("; "));
        edit::set(annotations, ANNOTATION, note);
    }
}

/// Returns the container defaults by resource name. If several limits set a default, the last one
/// wins.
fn container_defaults<'r>(range: &'r [Value], field: &str) -> BTreeMap<&'r str, &'r Value> {
    let limits = range.iter().filter(|limit| limit["type"] == "Container");
    let amounts = limits.filter_map(|limit| limit[field].as_object()).flatten();
    amounts.map(|(name, amount)| (name.as_str(), amount)).collect()
}

/// Sets the missing requests or limits of a container, and returns the names of the resources that
/// were set.
fn fill_container<'r>(
    container: &mut Value,
    side: &str,
    defaults: &BTreeMap<&'r str, &Value>,
) -> Vec<&'r str> {
    let is_missing = |name: &str| container["resources"][side][name].is_null();
    let missing: Vec<&str> = defaults.keys().copied().filter(|name| is_missing(name)).collect();
    let resources =
        if missing.is_empty() { None } else { edit::ensure_object(container, "resources") };
    let Some(amounts) = resources.and_then(|resources| edit::ensure_object(resources, side)) else {
        return Vec::new();
    };
    for name in &missing {
        edit::set(amounts, name, defaults[name].clone());
    }
    missing
}

fn pod_violations(pod: &Value, range: &[Value]) -> Vec<String> {
    let mut faults = Vec::new();
    for limit in range {
        if limit["type"] == "Container" {
            let lists = CONTAINERS.map(|(list, _)| pod["spec"][list].as_array());
            for container in lists.into_iter().flatten().flatten() {
                let amounts_of =
                    |side: ResourceSide| Amounts::from_json(&container["resources"][side.field()]);
                let demand = ResourceDemand {
                    requests: amounts_of(ResourceSide::Requests),
                    limits: amounts_of(ResourceSide::Limits),
                };
                demand.check("Container", limit, &mut faults);
                if faults.len() >= VIOLATIONS_MAX {
                    return faults;
                }
            }
        }
        if limit["type"] == "Pod" {
            let amounts_of = |side| resources_of_spec(pod, side);
            let demand = ResourceDemand {
                requests: amounts_of(ResourceSide::Requests),
                limits: amounts_of(ResourceSide::Limits),
            };
            demand.check("Pod", limit, &mut faults);
        }
    }
    faults
}

/// Returns a claim's limit violations. Only the claim's requests are checked.
fn claim_violations(claim: &Value, range: &[Value]) -> Vec<String> {
    const CLAIM: &str = "PersistentVolumeClaim";
    let requests = Amounts::from_json(&claim["spec"]["resources"]["requests"]);
    let demand = ResourceDemand { requests, limits: Amounts::default() };
    let mut faults = Vec::new();
    for limit in range.iter().filter(|limit| limit["type"] == CLAIM) {
        faults.extend(check_each(&limit["min"], |name, min| demand.check_min(CLAIM, name, min)));
        faults.extend(check_each(&limit["max"], |name, max| {
            let reason = match demand.requests.get(name) {
                None => ".  No request is specified".to_owned(),
                Some(request) if request > max => format!(", but request is {request}"),
                Some(_) => return None,
            };
            Some(format!("maximum {name} usage per {CLAIM} is {max}{reason}"))
        }));
    }
    faults
}

/// Applies a check to each quantity in a JSON resource list, and collects the violations.
fn check_each(amounts: &Value, fault: impl Fn(&str, &Quantity) -> Option<String>) -> Vec<String> {
    Amounts::from_json(amounts).iter().filter_map(|(name, amount)| fault(name, amount)).collect()
}

/// The resource requests and limits of a container, pod or claim.
struct ResourceDemand {
    requests: Amounts,
    limits: Amounts,
}

impl ResourceDemand {
    fn check(&self, kind: &str, limit: &Value, faults: &mut Vec<String>) {
        faults.extend(check_each(&limit["min"], |name, min| self.check_min(kind, name, min)));
        faults.extend(check_each(&limit["max"], |name, max| self.check_max(kind, name, max)));
        let ratios = &limit["maxLimitRequestRatio"];
        faults.extend(check_each(ratios, |name, ratio| self.check_ratio(kind, name, ratio)));
    }

    fn check_min(&self, kind: &str, name: &str, min: &Quantity) -> Option<String> {
        let reason = match (self.requests.get(name), self.limits.get(name)) {
            (None, _) => ".  No request is specified".to_owned(),
            (Some(request), _) if request < min => format!(", but request is {request}"),
            (_, Some(limit)) if limit < min => format!(", but limit is {limit}"),
            _ => return None,
        };
        Some(format!("minimum {name} usage per {kind} is {min}{reason}"))
    }

    fn check_max(&self, kind: &str, name: &str, max: &Quantity) -> Option<String> {
        let reason = match (self.requests.get(name), self.limits.get(name)) {
            (_, None) => ".  No limit is specified".to_owned(),
            (_, Some(limit)) if limit > max => format!(", but limit is {limit}"),
            (Some(request), _) if request > max => format!(", but request is {request}"),
            _ => return None,
        };
        Some(format!("maximum {name} usage per {kind} is {max}{reason}"))
    }

    fn check_ratio(&self, kind: &str, name: &str, max: &Quantity) -> Option<String> {
        let is_nonzero = |amount: &&Quantity| !amount.is_zero();
        let request = self.requests.get(name).filter(is_nonzero);
        let limit = self.limits.get(name).filter(is_nonzero);
        let reason = match (request, limit) {
            (None, _) => "no request is specified or request is 0".to_owned(),
            (_, None) => "no limit is specified or limit is 0".to_owned(),
            (Some(request), Some(limit)) => {
                let ratio = thousandths(limit) / thousandths(request);
                if ratio * 1000.0 <= thousandths(max) {
                    return None;
                }
                format!("provided ratio is {ratio:.6}")
            }
        };
        Some(format!("{name} max limit to request ratio per {kind} is {max}, but {reason}"))
    }
}

/// Returns a quantity in milli-units as a float. Compat: Kubernetes computes ratios with floats.
#[expect(clippy::cast_precision_loss, reason = "as in Kubernetes")]
fn thousandths(quantity: &Quantity) -> f64 {
    quantity.amount().thousandths() as f64
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(name: &str, resources: Value) -> Value {
        json!({"name": name, "resources": resources})
    }

    #[test]
    fn missing_container_resources_are_defaulted_and_recorded_in_an_annotation() {
        let range = [json!({"type": "Container",
            "default": {"cpu": "1", "memory": "1Gi"}, "defaultRequest": {"cpu": "100m"}})];
        let mut pod = json!({"spec": {
            "containers": [container("a", json!({"limits": {"cpu": "2"}})), {"name": "b"}],
            "initContainers": [container("i", json!({
                "requests": {"cpu": "1"}, "limits": {"cpu": "1", "memory": "1"}}))],
        }});
        fill_pod(&mut pod, &range);
        let containers = &pod["spec"]["containers"];
        let of_a = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "2", "memory": "1Gi"}});
        assert_eq!(containers[0]["resources"], of_a);
        assert_eq!(containers[1]["resources"]["limits"], json!({"cpu": "1", "memory": "1Gi"}));
        assert_eq!(
            pod["metadata"]["annotations"][ANNOTATION],
            "LimitRanger plugin set: cpu request for container a; memory limit for container a; \
             cpu request for container b; cpu, memory limit for container b"
        );
        let filled = pod.clone();
        fill_pod(&mut pod, &range);
        assert_eq!(pod, filled);
    }

    #[test]
    fn limit_violations_are_reported_with_kubernetes_messages() {
        let limit = |bounds: Value| {
            let mut limit = bounds;
            limit["type"] = json!("Container");
            [limit]
        };
        let table = [
            (
                json!({}),
                json!({"min": {"cpu": "1"}}),
                "minimum cpu usage per Container is 1.  No request is specified",
            ),
            (
                json!({"requests": {"cpu": "500m"}}),
                json!({"min": {"cpu": "1"}}),
                "minimum cpu usage per Container is 1, but request is 500m",
            ),
            (
                json!({"requests": {"cpu": "2"}, "limits": {"cpu": "2"}}),
                json!({"max": {"cpu": "1"}}),
                "maximum cpu usage per Container is 1, but limit is 2",
            ),
            (
                json!({"requests": {"cpu": "2"}}),
                json!({"max": {"cpu": "1"}}),
                "maximum cpu usage per Container is 1.  No limit is specified",
            ),
            (
                json!({"requests": {"cpu": "300m"}, "limits": {"cpu": "1"}}),
                json!({"maxLimitRequestRatio": {"cpu": "2"}}),
                "cpu max limit to request ratio per Container is 2, but provided ratio is 3.333333",
            ),
            (
                json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "1"}}),
                json!({"min": {"cpu": "1"}, "max": {"cpu": "1"},
                    "maxLimitRequestRatio": {"cpu": "2"}}),
                "minimum cpu usage per Container is 1, but request is 500m",
            ),
            (
                json!({"limits": {"cpu": "1"}}),
                json!({"maxLimitRequestRatio": {"cpu": "2"}}),
                "cpu max limit to request ratio per Container is 2, but no request is specified or \
                 request is 0",
            ),
        ];
        for (resources, bounds, message) in table {
            let pod = json!({"spec": {"containers": [container("a", resources)]}});
            assert_eq!(pod_violations(&pod, &limit(bounds)), [message]);
        }
    }

    #[test]
    fn pod_limits_apply_to_the_container_total_and_claim_limits_to_the_request() {
        let half = || container("a", json!({"requests": {"cpu": "600m"}, "limits": {"cpu": "1"}}));
        let pod = json!({"spec": {"containers": [half(), half()]}});
        let range = [json!({"type": "Pod", "max": {"cpu": "1500m"}, "min": {"cpu": "1"}})];
        let message = "maximum cpu usage per Pod is 1500m, but limit is 2";
        assert_eq!(pod_violations(&pod, &range), [message]);
        let range = [json!({"type": "PersistentVolumeClaim",
            "min": {"storage": "1Gi"}, "max": {"storage": "2Gi"}})];
        let faults = |size: &str| {
            let spec = json!({"resources": {"requests": {"storage": size}}});
            claim_violations(&json!({"spec": spec}), &range)
        };
        let message = "storage usage per PersistentVolumeClaim is";
        assert_eq!(faults("512Mi"), [format!("minimum {message} 1Gi, but request is 512Mi")]);
        assert_eq!(faults("3Gi"), [format!("maximum {message} 2Gi, but request is 3Gi")]);
        assert!(faults("2Gi").is_empty());
    }
}
