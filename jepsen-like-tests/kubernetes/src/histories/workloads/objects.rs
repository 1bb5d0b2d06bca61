//! Reads the objects of the workloads from the store's history.

use serde_json::Value;

use crate::histories::store::{Change, StoreHistory, elements, is_terminating, uid};

/// The start of the names of the workloads' namespaces, nodes and volumes.
pub(super) const PREFIX: &str = "work-";
/// The annotation of a pod template whose change starts a rollout.
pub(super) const RELEASE: &str = "release";

/// The objects of one namespace at one revision. An empty namespace stands for the objects that
/// have none.
#[derive(Debug, Clone, Copy)]
pub(super) struct State<'a> {
    pub(super) store: &'a StoreHistory,
    pub(super) namespace: &'a str,
    pub(super) revision: u64,
}

impl<'a> State<'a> {
    /// Returns the state at the last revision.
    pub(super) fn last(store: &'a StoreHistory, namespace: &'a str) -> Self {
        Self { store, namespace, revision: store.last_revision() }
    }

    /// Returns the namespace of the changed object, just after the change.
    pub(super) fn after(store: &'a StoreHistory, change: &'a Change) -> Self {
        let parts = Vec::from_iter(change.key.split('/'));
        let namespace = if let [_, namespace, _] = parts[..] { namespace } else { "" };
        Self { store, namespace, revision: change.revision }
    }

    /// Returns the objects without a namespace at the same revision.
    pub(super) fn cluster(self) -> Self {
        Self { namespace: "", ..self }
    }

    /// Returns the key of an object.
    pub(super) fn key(self, resource: &str, name: &str) -> String {
        if self.namespace.is_empty() {
            format!("{resource}/{name}")
        } else {
            format!("{resource}/{}/{name}", self.namespace)
        }
    }

    /// Returns an object.
    pub(super) fn get(self, resource: &str, name: &str) -> Option<&'a Value> {
        self.store.get(&self.key(resource, name), self.revision)
    }

    /// Returns the objects of a resource.
    pub(super) fn list(self, resource: &str) -> Vec<&'a Value> {
        self.store.list(&self.key(resource, ""), self.revision).map(|(_, it)| it).collect()
    }

    /// Returns every version of an object up to this revision, also of its predecessors.
    pub(super) fn list_versions(self, resource: &str, name: &str) -> Vec<&'a Value> {
        let changes = self.store.changes_of(&self.key(resource, name));
        let earlier = changes.take_while(|it| it.revision <= self.revision);
        earlier.filter_map(|it| it.after.as_deref()).collect()
    }

    /// Returns the controller of an object, if that very controller exists.
    pub(super) fn find_owner(self, object: &Value) -> Option<&'a Value> {
        let reference = &object["metadata"]["ownerReferences"][0];
        let resource = format!("{}s", text(&reference["kind"]).to_lowercase());
        self.get(&resource, text(&reference["name"])).filter(|it| uid(it) == owner_uid(object))
    }

    /// Returns the active pods with this value of the label `app`.
    pub(super) fn list_pods_of(self, app: &str) -> Vec<&'a Value> {
        let mut pods = self.list("pods");
        pods.retain(|pod| app_of(pod) == app && is_active(pod));
        pods
    }

    /// Returns whether a Deployment, ReplicaSet or StatefulSet has exactly the ready pods that it
    /// wants, and reports so.
    pub(super) fn is_rolled_out(self, owner: &Value) -> bool {
        let (spec, status) = (&owner["spec"], &owner["status"]);
        let pods = self.list_pods_of(name(owner));
        let wanted = number(&spec["replicas"]);
        pods.len() == wanted
            && pods.iter().all(|pod| is_ready(pod) && !is_outdated(pod, owner))
            && status["observedGeneration"] == owner["metadata"]["generation"]
            && ["replicas", "readyReplicas"].iter().all(|field| number(&status[field]) == wanted)
    }
}

/// Returns the changes of the workloads' objects of a resource.
pub(super) fn list_changes<'a>(store: &'a StoreHistory, resource: &str) -> Vec<&'a Change> {
    let prefix = format!("{resource}/{PREFIX}");
    store.changes().iter().filter(|change| change.key.starts_with(&prefix)).collect()
}

/// Returns the object that a change has created.
pub(super) fn find_created(change: &Change) -> Option<&Value> {
    change.after.as_deref().filter(|_| change.before.is_none())
}

/// Returns the object after a change that has made `test` true.
pub(super) fn find_turned(change: &Change, test: impl Fn(&Value) -> bool) -> Option<&Value> {
    change.after.as_deref().filter(|it| test(it) && !change.before.as_deref().is_some_and(&test))
}

/// Returns the object before a change that has begun its deletion.
pub(super) fn find_deleted(change: &Change) -> Option<&Value> {
    let is_going = change.after.as_deref().is_none_or(is_terminating);
    change.before.as_deref().filter(|it| is_going && !is_terminating(it))
}

/// Returns a text, or an empty one for any other value.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns a count, or 0 for any other value.
pub(super) fn number(value: &Value) -> usize {
    value.as_u64().and_then(|it| it.try_into().ok()).unwrap_or_default()
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(super) fn app_of(object: &Value) -> &str {
    text(&object["metadata"]["labels"]["app"])
}

pub(super) fn owner_uid(object: &Value) -> &str {
    text(&object["metadata"]["ownerReferences"][0]["uid"])
}

pub(super) fn node_of(pod: &Value) -> &str {
    text(&pod["spec"]["nodeName"])
}

/// Returns the condition of this type, if it is true.
pub(super) fn find_condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    let conditions = elements(&object["status"]["conditions"]);
    conditions.iter().find(|it| it["type"] == kind && it["status"] == "True")
}

pub(super) fn is_ready(pod: &Value) -> bool {
    find_condition(pod, "Ready").is_some()
}

pub(super) fn has_finished(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

pub(super) fn is_active(pod: &Value) -> bool {
    !has_finished(pod) && !is_terminating(pod)
}

/// Returns whether a pod takes up resources of a node.
pub(super) fn is_placed(pod: &Value) -> bool {
    !node_of(pod).is_empty() && !has_finished(pod)
}

/// Returns whether a pod was made from an earlier template of its workload.
pub(super) fn is_outdated(pod: &Value, owner: &Value) -> bool {
    let template = &owner["spec"]["template"];
    pod["metadata"]["annotations"][RELEASE] != template["metadata"]["annotations"][RELEASE]
}

/// Returns whether an eviction or a preemption with this reason has marked a pod.
pub(super) fn is_disrupted(pod: &Value, reason: &str) -> bool {
    find_condition(pod, "DisruptionTarget").is_some_and(|it| it["reason"] == reason)
}

/// Returns whether the Job controller has yet to count a pod.
pub(super) fn is_tracked(pod: &Value) -> bool {
    elements(&pod["metadata"]["finalizers"])
        .iter()
        .any(|it| it == "batch.kubernetes.io/job-tracking")
}

pub(super) fn has_job_ended(job: &Value) -> bool {
    ["Complete", "Failed"].iter().any(|kind| find_condition(job, kind).is_some())
}
