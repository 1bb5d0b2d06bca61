//! The quota evaluators: which resource names apply to an object, how much it uses, and which
//! objects a quota covers.
//!
//! Invariant: the API server charges the same usage for an object as the controller computes.
//!
//! *Source*: the evaluators of Kubernetes 1.37.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::Value;

use super::devices::DeviceNames;
use super::resized::effective_resources;
use super::scopes::{ScopeRequirement, has_deadline};
use super::{Amounts, ResourceSide, is_extended, is_native, items, text};
use crate::quantity::Quantity;
use crate::time::Time;

/// The compute resources, which quotas name with or without a `requests.` or `limits.` prefix.
const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const REQUESTS: &str = "requests.";
const LIMITS: &str = "limits.";
const HUGE_PAGES: &str = "hugepages-";
/// The prefix of the implicit resource name of a device class, which Kubernetes treats as a native
/// name.
const DEVICES: &str = "deviceclass.resource.kubernetes.io/";
/// The quota resources of a PersistentVolumeClaim, charged both in total and per storage class.
const CLAIM_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";
/// The resources whose object count can also be limited by the plain name, without `count/`.
const LEGACY_COUNT_NAMES: [&str; 4] =
    ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];
/// The compute resources that every container must specify if a quota limits them.
const REQUIRED: [(&str, ResourceSide, &str); 6] = [
    ("cpu", ResourceSide::Requests, "cpu"),
    ("limits.cpu", ResourceSide::Limits, "cpu"),
    ("limits.memory", ResourceSide::Limits, "memory"),
    ("memory", ResourceSide::Requests, "memory"),
    ("requests.cpu", ResourceSide::Requests, "cpu"),
    ("requests.memory", ResourceSide::Requests, "memory"),
];

/// The quota evaluator for the objects of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaMeasure {
    kind: UsageKind,
    /// The quota name of the object count, such as `count/deployments.apps`.
    count: String,
    devices: DeviceNames,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UsageKind {
    Pods,
    Services,
    Claims,
    Devices,
    /// Only the number of objects is counted.
    Number,
}

impl QuotaMeasure {
    /// Returns the evaluator for a resource. *Shape*: `None` for events, which quotas do not count.
    pub fn for_resource(group: &str, resource: &str) -> Option<Self> {
        let kind = match (group, resource) {
            ("" | "events.k8s.io", "events") => return None,
            ("", "pods") => UsageKind::Pods,
            ("", "services") => UsageKind::Services,
            ("", "persistentvolumeclaims") => UsageKind::Claims,
            _ => UsageKind::Number,
        };
        let dot = if group.is_empty() { "" } else { "." };
        Some(Self {
            kind,
            count: format!("count/{resource}{dot}{group}"),
            devices: DeviceNames::default(),
        })
    }

    /// Returns the evaluator for ResourceClaims and their devices, given the cluster's
    /// DeviceClasses.
    pub fn for_devices(classes: &[Value]) -> Self {
        let count = "count/resourceclaims.resource.k8s.io".to_owned();
        Self { kind: UsageKind::Devices, count, devices: DeviceNames::of(classes) }
    }

    /// Returns the group and resource that a quota name counts, if the name is an object count.
    pub fn counted_resource(name: &str) -> Option<(&str, &str)> {
        let bare = || LEGACY_COUNT_NAMES.contains(&name).then_some(name);
        let dotted = name.strip_prefix("count/").or_else(bare)?;
        let (resource, group) = dotted.split_once('.').unwrap_or((dotted, ""));
        Some((group, resource))
    }

    /// Returns whether a quota resource name applies to these objects.
    pub fn matches_name(&self, name: &str) -> bool {
        let is_own = match self.kind {
            UsageKind::Pods => is_pod_quota_name(name),
            UsageKind::Devices => self.devices.has(name),
            UsageKind::Services => {
                matches!(name, "services" | "services.nodeports" | "services.loadbalancers")
            }
            UsageKind::Claims => {
                let of_class = name.rsplit_once(STORAGE_CLASS_INFIX).map(|(_, of)| of);
                CLAIM_RESOURCES.contains(&of_class.unwrap_or(name))
            }
            UsageKind::Number => {
                LEGACY_COUNT_NAMES.contains(&name)
                    && self.count.strip_prefix("count/") == Some(name)
            }
        };
        is_own || name == self.count
    }

    /// Returns whether a write can increase an object's usage or move the object into another
    /// quota's scope.
    pub fn may_grow(&self, subresource: &str, new: &Value, old: Option<&Value>) -> bool {
        match (self.kind, subresource, old) {
            (_, "", None) => true,
            (UsageKind::Pods, "", Some(old)) => has_deadline(new) != has_deadline(old),
            (UsageKind::Pods, "resize", Some(_)) => true,
            (UsageKind::Services | UsageKind::Claims, "", Some(_)) => true,
            (UsageKind::Claims, "status", Some(_)) => true,
            _ => false,
        }
    }

    /// Returns whether an object matches the scopes of the quota with this spec.
    pub fn is_in_scope(&self, spec: &Value, object: &Value) -> bool {
        let mut demands = ScopeRequirement::all(spec);
        match self.kind {
            UsageKind::Pods => demands.all(|demand| demand.is_met_by_pod(object)),
            UsageKind::Claims => demands.all(|demand| demand.is_met_by_claim(object)),
            UsageKind::Services | UsageKind::Devices | UsageKind::Number => {
                demands.next().is_none()
            }
        }
    }

    /// Returns an object's quota usage at the time `now`.
    pub fn usage(&self, object: &Value, now: Timestamp) -> Amounts {
        let mut usage = match self.kind {
            UsageKind::Pods => usage_of_pod(object, now),
            UsageKind::Services => usage_of_service(&object["spec"]),
            UsageKind::Claims => usage_of_claim(object),
            UsageKind::Devices => self.devices.usage(object),
            UsageKind::Number => {
                let name = self
                    .count
                    .strip_prefix("count/")
                    .filter(|name| LEGACY_COUNT_NAMES.contains(name));
                name.map(|name| (name.to_owned(), Quantity::from(1))).into_iter().collect()
            }
        };
        usage.set(&*self.count, Quantity::from(1));
        usage
    }

    /// Returns a message such as `cpu for: a,b` if containers omit requests or limits that the
    /// quota names in `limited` require.
    pub fn missing(&self, limited: &[&str], object: &Value) -> Option<String> {
        if self.kind != UsageKind::Pods || has_pod_level_resources(object) {
            return None;
        }
        let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let lists = ["containers", "initContainers"].map(|list| items(&object["spec"][list]));
        for container in lists.into_iter().flatten() {
            for (name, side, amount) in REQUIRED {
                let specified = &container["resources"][side.field()][amount];
                if specified.is_null() && limited.contains(&name) {
                    missing.entry(name).or_default().insert(text(&container["name"]));
                }
            }
        }
        let names =
            |containers: &BTreeSet<&str>| containers.iter().copied().collect::<Vec<_>>().join(",");
        let parts = missing.iter().map(|(name, who)| format!("{name} for: {}", names(who)));
        let parts: Vec<String> = parts.collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

fn is_pod_quota_name(name: &str) -> bool {
    let request = name.strip_prefix(REQUESTS);
    let bare = request.or_else(|| name.strip_prefix(LIMITS)).unwrap_or(name);
    name == "pods"
        || COMPUTE.contains(&bare)
        || request.unwrap_or(name).starts_with(HUGE_PAGES)
        || request.is_some_and(|request| !is_native(name) || request.starts_with(DEVICES))
}

/// Returns whether a pod sets pod-level resources, in which case its containers need not set their
/// own.
fn has_pod_level_resources(pod: &Value) -> bool {
    let sides = [ResourceSide::Requests, ResourceSide::Limits];
    let amounts = sides.map(|side| pod["spec"]["resources"][side.field()].as_object());
    let mut names = amounts.into_iter().flatten().flat_map(|amounts| amounts.keys());
    names.any(|name| super::pods::is_pod_level_resource(name))
}

pub(super) fn usage_of_pod(pod: &Value, now: Timestamp) -> Amounts {
    let mut usage = Amounts::default();
    if is_terminated(pod, now) {
        return usage;
    }
    usage.set("pods", Quantity::from(1));
    for (name, request) in effective_resources(pod, ResourceSide::Requests).iter() {
        if COMPUTE.contains(&name) || name.starts_with(HUGE_PAGES) {
            usage.set(name, request.clone());
        } else if !is_extended(name) && !name.starts_with(DEVICES) {
            continue;
        }
        usage.set(format!("{REQUESTS}{name}"), request.clone());
    }
    for (name, limit) in effective_resources(pod, ResourceSide::Limits).iter() {
        if COMPUTE.contains(&name) {
            usage.set(format!("{LIMITS}{name}"), limit.clone());
        }
    }
    usage
}

/// Returns whether a pod has stopped using quota: it has terminated, or its deletion grace period
/// has passed, as on a lost node.
fn is_terminated(pod: &Value, now: Timestamp) -> bool {
    let metadata = &pod["metadata"];
    let deletion = Time::parse(text(&metadata["deletionTimestamp"])).ok();
    let grace = metadata["deletionGracePeriodSeconds"].as_i64();
    let end = deletion.zip(grace).map(|(time, grace)| time.seconds.saturating_add(grace));
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
        || end.is_some_and(|end| now.as_second() > end)
}

fn usage_of_service(spec: &Value) -> Amounts {
    let ports = |counts: fn(&Value) -> bool| {
        let count = items(&spec["ports"]).filter(|port| counts(port)).count();
        u32::try_from(count).unwrap_or(u32::MAX)
    };
    let (node_ports, balancers) = match text(&spec["type"]) {
        "NodePort" => (ports(|_| true), 0),
        "LoadBalancer" if spec["allocateLoadBalancerNodePorts"] == false => {
            (ports(|port| port["nodePort"].as_i64().unwrap_or(0) != 0), 1)
        }
        "LoadBalancer" => (ports(|_| true), 1),
        _ => (0, 0),
    };
    let counts = [
        ("services", 1),
        ("services.nodeports", node_ports),
        ("services.loadbalancers", balancers),
    ];
    counts.into_iter().map(|(name, count)| (name.to_owned(), Quantity::from(count))).collect()
}

fn usage_of_claim(claim: &Value) -> Amounts {
    const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
    let beta = &claim["metadata"]["annotations"][BETA_CLASS];
    let class = if beta.is_null() { &claim["spec"]["storageClassName"] } else { beta };
    let mut usage = Amounts::default();
    let mut charge = |name: &str, amount: Quantity| {
        if !text(class).is_empty() {
            usage.set(format!("{}{STORAGE_CLASS_INFIX}{name}", text(class)), amount.clone());
        }
        usage.set(name, amount);
    };
    charge(CLAIM_RESOURCES[0], Quantity::from(1));
    let size = |amounts: &Value| Quantity::parse(text(&amounts["storage"])).ok();
    if let Some(requested) = size(&claim["spec"]["resources"]["requests"]) {
        // Charge the allocated size if it is larger, because a volume that is being expanded may
        // not shrink again.
        let allocated = size(&claim["status"]["allocatedResources"]);
        let mut size = allocated.filter(|allocated| *allocated > requested).unwrap_or(requested);
        size.round_up(0);
        charge(CLAIM_RESOURCES[1], size);
    }
    usage
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn usage(resource: &str, object: Value) -> String {
        let measure = QuotaMeasure::for_resource("", resource).expect("a measure");
        let now = Timestamp::from_second(1_800_000_000).expect("a time");
        let usage = measure.usage(&object, now);
        let foreign: Vec<&str> = usage.names().filter(|name| !measure.matches_name(name)).collect();
        assert!(foreign.is_empty(), "{foreign:?} cannot be limited");
        usage.to_string()
    }

    #[test]
    fn pod_is_charged_for_its_containers_until_it_terminates() {
        let resources = json!({
            "requests": {"cpu": "1", "memory": "1Gi", "hugepages-2Mi": "4Mi", "a.com/gpu": "2"},
            "limits": {"cpu": "2", "a.com/gpu": "2"},
        });
        let pod = |status: Value| {
            json!({"spec": {"containers": [{"name": "c", "resources": resources}]},
                "status": status})
        };
        let all = "count/pods=1,cpu=1,hugepages-2Mi=4Mi,limits.cpu=2,memory=1Gi,pods=1,\
                   requests.a.com/gpu=2,requests.cpu=1,requests.hugepages-2Mi=4Mi,\
                   requests.memory=1Gi";
        assert_eq!(usage("pods", pod(json!({"phase": "Running"}))), all);
        assert_eq!(usage("pods", pod(json!({"phase": "Succeeded"}))), "count/pods=1");
        let mut stuck = pod(json!({}));
        stuck["metadata"] = json!({
            "deletionTimestamp": "2027-01-15T07:59:00Z", "deletionGracePeriodSeconds": 30});
        assert_eq!(usage("pods", stuck.clone()), "count/pods=1");
        stuck["metadata"]["deletionGracePeriodSeconds"] = json!(90);
        assert_eq!(usage("pods", stuck), all);
    }

    #[test]
    fn a_service_uses_node_ports_and_load_balancers() {
        let service = |kind: &str, allocates: bool| {
            usage(
                "services",
                json!({"spec": {"type": kind, "ports": [{"nodePort": 1}, {}],
                "allocateLoadBalancerNodePorts": allocates}}),
            )
        };
        let wanted = |balancers: u8, ports: u8| {
            format!(
                "count/services=1,services=1,services.loadbalancers={balancers},\
                 services.nodeports={ports}"
            )
        };
        assert_eq!(service("ClusterIP", true), wanted(0, 0));
        assert_eq!(service("NodePort", true), wanted(0, 2));
        assert_eq!(service("LoadBalancer", true), wanted(1, 2));
        assert_eq!(service("LoadBalancer", false), wanted(1, 1));
    }

    #[test]
    fn pvc_is_charged_for_storage_in_total_and_per_storage_class() {
        let claim = |class: Value, allocated: Value| {
            usage(
                "persistentvolumeclaims",
                json!({
                "spec": {"storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}},
                "status": {"allocatedResources": {"storage": allocated}}}),
            )
        };
        let plain = "count/persistentvolumeclaims=1,persistentvolumeclaims=1,requests.storage=";
        assert_eq!(claim(Value::Null, Value::Null), format!("{plain}1Gi"));
        assert_eq!(claim(Value::Null, json!("3Gi")), format!("{plain}3Gi"));
        let of_class = "count/persistentvolumeclaims=1,\
                        fast.storageclass.storage.k8s.io/persistentvolumeclaims=1,\
                        fast.storageclass.storage.k8s.io/requests.storage=1Gi,\
                        persistentvolumeclaims=1,requests.storage=1Gi";
        assert_eq!(claim(json!("fast"), json!("500Mi")), of_class);
    }

    #[test]
    fn every_resource_can_be_counted_by_its_name() {
        let measure = QuotaMeasure::for_resource("apps", "deployments").expect("a measure");
        assert!(
            measure.matches_name("count/deployments.apps") && !measure.matches_name("deployments")
        );
        assert_eq!(usage("secrets", json!({})), "count/secrets=1,secrets=1");
        assert_eq!(QuotaMeasure::for_resource("events.k8s.io", "events"), None);
        let named = QuotaMeasure::counted_resource;
        assert_eq!(
            named("count/roles.rbac.authorization.k8s.io"),
            Some(("rbac.authorization.k8s.io", "roles"))
        );
        assert_eq!((named("secrets"), named("cpu")), (Some(("", "secrets")), None));
    }

    #[test]
    fn containers_must_specify_the_resources_that_a_quota_limits() {
        let measure = QuotaMeasure::for_resource("", "pods").expect("a measure");
        let requests = json!({"requests": {"cpu": "1"}});
        let mut pod = json!({"spec": {
            "containers": [{"name": "b", "resources": requests}, {"name": "a"}],
            "initContainers": [{"name": "i"}]}});
        let missing = measure.missing(&["cpu", "limits.memory", "pods"], &pod);
        assert_eq!(missing.as_deref(), Some("cpu for: a,i; limits.memory for: a,b,i"));
        assert_eq!(measure.missing(&["pods", "requests.ephemeral-storage"], &pod), None);
        pod["spec"]["resources"] = requests;
        assert_eq!(measure.missing(&["cpu"], &pod), None);
    }
}
