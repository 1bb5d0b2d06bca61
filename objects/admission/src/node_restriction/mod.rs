//! The NodeRestriction admission plugin. A node may modify only itself and its own pods, may not
//! give itself labels or taints that would attract pods, and may request tokens and certificates
//! only for its own pods.
//!
//! Compat: the rules and messages match kube-apiserver's plugin of the same name.

mod for_pods;
mod signing_requests;

use std::collections::BTreeSet;

use api_base::access::user::node_of;
use api_base::status::{Status, quoted};
use api_base::tables::read::{items, text};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use registry::object;
use resources::coordination::lease::NODE_LEASE_NAMESPACE;
use resources::core::pod::MIRROR_ANNOTATION as MIRROR;
use resources::core::references;
use schema::Value;
use serde_json::Map;

use crate::request::AdmissionRequest;

/// The labels in Kubernetes' domains that a node may set on itself, in addition to those under
/// `OWN_DOMAINS`.
const OWN_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
];
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Restricts what nodes may change.
#[derive(Debug)]
pub(super) struct NodeRestriction;

/// The rejection of a node's request: either a reason for a 403, or a complete `Status`.
enum NodeRejection {
    Forbidden(String),
    Other(Status),
}

impl From<String> for NodeRejection {
    fn from(reason: String) -> Self {
        NodeRejection::Forbidden(reason)
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for NodeRestriction {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating
            && request.operation != AdmissionOperation::Connect
            && node_of(&request.context.user).is_some()
    }

    /// Compat: the plugin changes nothing, but runs in the mutating phase. It therefore sees the
    /// fields that a status update would drop, and rejects a request before any webhook sees it.
    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        let (user, object) = (&request.context.user, &*object);
        let new = (request.operation != AdmissionOperation::Delete).then_some(object);
        let checked = match node_of(user).unwrap_or_default() {
            "" => Err(format!("could not determine node from user {}", quoted(&user.name)).into()),
            name => RequestingNode { name, cluster, request, new }.check(),
        };
        checked.map_err(|rejection| match rejection {
            NodeRejection::Other(status) => status,
            NodeRejection::Forbidden(reason) => {
                AdmissionRequest::new(cluster, request, object, Phase::Mutating).forbidden(&reason)
            }
        })
    }
}

/// The node that sent the request under admission.
struct RequestingNode<'a> {
    name: &'a str,
    cluster: ClusterView<'a>,
    request: &'a AdmissionAttributes<'a>,
    /// The new object. `None` for a deletion.
    new: Option<&'a Value>,
}

impl RequestingNode<'_> {
    fn check(&self) -> Result<(), NodeRejection> {
        let target = self.request.target;
        match self.request.resource() {
            ("", "pods", "") => self.pod(),
            ("", "pods", "status") => self.pod_status(),
            ("", "pods", "eviction") => self.eviction(),
            ("", "pods", other) => Err(unexpected_pod_subresource(other)),
            ("", "bindings", _) => Err(unexpected_pod_subresource("binding")),
            ("", "nodes", _) => self.node(),
            ("", "persistentvolumeclaims", "status") => self.claim_status(),
            ("", "persistentvolumeclaims", _) => {
                Err("may only update PVC status".to_owned().into())
            }
            ("", "serviceaccounts", "token") => self.token(),
            ("certificates.k8s.io", "certificatesigningrequests", _) => self.signing_request(),
            ("certificates.k8s.io", "podcertificaterequests", _) => self.pod_certificate(),
            ("coordination.k8s.io", "leases", _) if target.namespace != NODE_LEASE_NAMESPACE => {
                Err(format!(
                    "can only access leases in the {NODE_LEASE_NAMESPACE:?} system namespace"
                )
                .into())
            }
            ("coordination.k8s.io", "leases", _) => self.require_own_name("node lease"),
            ("storage.k8s.io", "csinodes", "status") => {
                self.require_own_name("CSINode")?;
                Err("CSIVolumeHealth feature gate is disabled".to_owned().into())
            }
            ("storage.k8s.io", "csinodes", _) => self.require_own_name("CSINode"),
            ("resource.k8s.io", "resourceslices", _) => self.slice(),
            _ => Ok(()),
        }
    }

    fn reject<T>(&self, reason: &str) -> Result<T, NodeRejection> {
        Err(format!("node {} {reason}", quoted(self.name)).into())
    }

    /// Returns the name of the request's object, from the path or else from the body.
    fn requested_name(&self) -> &str {
        if self.request.context.omits_name {
            return "";
        }
        let of_object = self.new.map_or("", |new| object::text(new, "name"));
        Some(self.request.target.name.as_str()).filter(|name| !name.is_empty()).unwrap_or(of_object)
    }

    fn require_own_name(&self, what: &str) -> Result<(), NodeRejection> {
        if self.requested_name() == self.name {
            return Ok(());
        }
        Err(format!("can only access {what} with the same name as the requesting node").into())
    }

    /// Returns a core group object from the cache. *Errors*: 404.
    fn peek(
        &self,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Value, NodeRejection> {
        self.peek_in("", plural, namespace, name)
    }

    /// Returns an object of the given API group from the cache. *Errors*: 404.
    fn peek_in(
        &self,
        group: &str,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Value, NodeRejection> {
        let there =
            self.cluster.try_peek((group, "v1", plural), namespace.unwrap_or_default(), name);
        let there = there.map_err(NodeRejection::Other)?;
        // Compat: kube-apiserver's listers name the resource in the singular.
        let singular = plural.strip_suffix('s').unwrap_or(plural);
        let there =
            there.ok_or_else(|| NodeRejection::Other(Status::not_found(group, singular, name)))?;
        serde_json::from_slice(&there.json())
            .map_err(|it| NodeRejection::Other(Status::internal(it)))
    }

    fn eviction(&self) -> Result<(), NodeRejection> {
        let target = self.request.target;
        let pod = self.peek("pods", Some(&target.namespace), &target.name)?;
        if pod["spec"]["nodeName"] == self.name {
            return Ok(());
        }
        // Compat: this message does not quote the name.
        Err(format!("node {} can only evict pods with spec.nodeName set to itself", self.name)
            .into())
    }

    /// Checks a pod request: a node may only create mirror pods for its static pods, and delete
    /// pods that are bound to it.
    fn pod(&self) -> Result<(), NodeRejection> {
        let pod = match (self.new, self.request.old) {
            (Some(pod), None) => pod,
            (None, Some(pod)) if pod["spec"]["nodeName"] == self.name => return Ok(()),
            (None, _) => {
                return self.reject("can only delete pods with spec.nodeName set to itself");
            }
            _ => {
                let name = quoted(self.name);
                let reason = format!(
                    "unexpected operation \"UPDATE\", node {name} can only create and delete \
                     mirror pods"
                );
                return Err(reason.into());
            }
        };
        if pod["metadata"]["annotations"][MIRROR].is_null() {
            let name = quoted(self.name);
            let reason = format!(
                "pod does not have {MIRROR:?} annotation, node {name} can only create mirror pods"
            );
            return Err(reason.into());
        }
        if pod["spec"]["nodeName"] != self.name {
            return self.reject("can only create pods with spec.nodeName set to itself");
        }
        self.owner(pod)?;
        if let Some(what) = references::first_referenced_resource(pod) {
            return self.reject(&format!("can not create pods that reference {what}"));
        }
        // A source of a type that this server does not know could refer to any object.
        let is_unknown = |source: &Value| source["downwardAPI"].is_null();
        let mut volumes = items(pod, "spec.volumes").iter();
        let Some(volume) = volumes.find(|it| items(it, "projected.sources").iter().any(is_unknown))
        else {
            return Ok(());
        };
        let reason =
            format!("unknown source for projected volume {}", quoted(text(volume, "name")));
        Err(format!("error checking mirror pod for API references: {reason}").into())
    }

    /// Checks that the node is the only owner of a mirror pod.
    fn owner(&self, pod: &Value) -> Result<(), NodeRejection> {
        let owners = pod["metadata"]["ownerReferences"].as_array();
        let owner = match owners.map(Vec::as_slice).unwrap_or_default() {
            [owner] => owner,
            [] => return self.reject("can only create pods with an owner reference set to itself"),
            _ => {
                let reason = "can only create pods with a single owner reference set to itself";
                return self.reject(reason);
            }
        };
        if owner["apiVersion"] != "v1" || owner["kind"] != "Node" || owner["name"] != self.name {
            return self.reject("can only create pods with an owner reference set to itself");
        }
        if owner["controller"] != true {
            let reason = "can only create pods with a controller owner reference set to itself";
            return self.reject(reason);
        }
        if owner["blockOwnerDeletion"] == true {
            return self.reject("must not set blockOwnerDeletion on an owner reference");
        }
        let node = self.peek("nodes", None, self.name)?;
        let (there, given) =
            (object::text(&node, "uid"), owner["uid"].as_str().unwrap_or_default());
        if there != given {
            let name = self.name;
            return Err(format!("node {name} UID mismatch: expected {given} got {there}").into());
        }
        Ok(())
    }

    fn pod_status(&self) -> Result<(), NodeRejection> {
        let (Some(new), Some(old)) = (self.new, self.request.old) else {
            return Err("unexpected operation \"CREATE\"".to_owned().into());
        };
        if old["spec"]["nodeName"] != self.name {
            let reason = "can only update pod status for pods with spec.nodeName set to itself";
            return self.reject(reason);
        }
        if !labels_changed(new, old).is_empty() {
            return self.reject("cannot update labels through pod status");
        }
        for (field, what) in [
            ("resourceClaimStatuses", "resource claim statues"),
            ("extendedResourceClaimStatus", "extended resource claim status"),
            ("nodeAllocatableResourceClaimStatuses", "node allocatable resource claim statuses"),
        ] {
            if new["status"][field] != old["status"][field] {
                return self.reject(&format!("cannot update {what}"));
            }
        }
        Ok(())
    }

    fn node(&self) -> Result<(), NodeRejection> {
        let requested = self.requested_name();
        if requested != self.name {
            return self.reject(&format!("is not allowed to modify node {}", quoted(requested)));
        }
        let Some(new) = self.new else { return Ok(()) };
        let forbidden = |old: &Value| -> Vec<String> {
            labels_changed(new, old).into_iter().filter(|label| !is_own_label(label)).collect()
        };
        let config_source = &new["spec"]["configSource"];
        let Some(old) = self.request.old else {
            if !config_source.is_null() {
                return self.reject("is not allowed to create pods with a non-nil configSource");
            }
            let labels = forbidden(&Value::Null);
            if labels.is_empty() {
                return Ok(());
            }
            let labels = labels.join(", ");
            return self.reject(&format!("is not allowed to set the following labels: {labels}"));
        };
        if !config_source.is_null() && *config_source != old["spec"]["configSource"] {
            let reason = "is not allowed to update configSource to a new non-nil configSource";
            return self.reject(reason);
        }
        if new["spec"]["taints"] != old["spec"]["taints"] {
            return self.reject("is not allowed to modify taints");
        }
        if new["metadata"]["ownerReferences"] != old["metadata"]["ownerReferences"] {
            return self.reject("is not allowed to modify ownerReferences");
        }
        match forbidden(old).join(", ") {
            labels if labels.is_empty() => Ok(()),
            labels => Err(format!("is not allowed to modify labels: {labels}").into()),
        }
    }

    fn claim_status(&self) -> Result<(), NodeRejection> {
        let (Some(new), Some(old)) = (self.new, self.request.old) else {
            return Err("unexpected operation \"CREATE\"".to_owned().into());
        };
        let rest = |claim: &Value| {
            let mut claim = claim.clone();
            for field in ["resourceVersion", "managedFields"] {
                object::set(&mut claim, field, Value::Null);
            }
            if let Some(status) = claim["status"].as_object_mut() {
                let writable =
                    ["capacity", "conditions", "allocatedResources", "allocatedResourceStatuses"];
                writable.iter().for_each(|field| drop(status.remove(*field)));
            }
            claim
        };
        if rest(new) == rest(old) {
            return Ok(());
        }
        self.reject(
            "is not allowed to update fields other than status.quantity and status.conditions",
        )
    }

    fn slice(&self) -> Result<(), NodeRejection> {
        let (slice, verb) = match (self.new, self.request.old) {
            (Some(new), None) => (new, "create"),
            (None, Some(old)) => (old, "delete"),
            _ => return Ok(()),
        };
        if slice["spec"]["nodeName"] == self.name {
            return Ok(());
        }
        Err(format!("can only {verb} ResourceSlice with the same NodeName as the requesting node")
            .into())
    }
}

fn unexpected_pod_subresource(name: &str) -> NodeRejection {
    let name = quoted(name);
    format!("unexpected pod subresource {name}, only 'status' and 'eviction' are allowed").into()
}

/// Returns the keys of the labels that were added, removed or changed between two objects.
fn labels_changed(new: &Value, old: &Value) -> BTreeSet<String> {
    let none = Map::new();
    let labels = |object: &Value| object["metadata"]["labels"].as_object().cloned();
    let (new, old) = (labels(new).unwrap_or(none.clone()), labels(old).unwrap_or(none));
    let keys = new.keys().chain(old.keys()).filter(|key| new.get(*key) != old.get(*key));
    keys.cloned().collect()
}

/// Returns whether a node may set this label on itself.
fn is_own_label(label: &str) -> bool {
    let Some((domain, _)) = label.split_once('/') else { return true };
    let is_in = |wanted: &str| {
        domain.strip_suffix(wanted).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if is_in("node-restriction.kubernetes.io") {
        return false;
    }
    let is_kubernetes = is_in("kubernetes.io") || is_in("k8s.io");
    !is_kubernetes || OWN_LABELS.contains(&label) || OWN_DOMAINS.into_iter().any(is_in)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_may_not_set_restricted_labels_on_itself() {
        let table = [
            ("app", true),
            ("acme.com/x", true),
            ("kubernetes.io/hostname", true),
            ("topology.kubernetes.io/zone", true),
            ("x.node.kubernetes.io/y", true),
            ("node-role.kubernetes.io/control-plane", false),
            ("kubernetes.io/other", false),
            ("node-restriction.kubernetes.io/x", false),
            ("a.node-restriction.kubernetes.io/x", false),
            ("notkubernetes.io/x", true),
        ];
        for (label, wanted) in table {
            assert_eq!(is_own_label(label), wanted, "{label}");
        }
    }
}
