//! Reconciles Kubernetes' default roles and bindings at startup: creates missing objects and adds
//! missing rules and subjects.
//!
//! Invariants: additions by users are kept. An object marked with
//! `rbac.authorization.kubernetes.io/autoupdate: "false"` is left alone. A binding to the wrong
//! role is recreated. Any number of servers may do this concurrently.
//!
//! The service accounts of the scheduler and the simulated nodes of `engram controllers` are bound
//! to Kubernetes' roles for those components, as Kubernetes does for its controllers.
//!
//! Compat: this runs once per start, as in kube-apiserver, so a deleted object stays deleted until
//! the next start.

use std::sync::Arc;

use api_base::access::rule::{self, PolicyRule};
use api_base::status::{Reason, Status};
use registry::{
    CreateOptions, DeleteOptions, GetOptions, Input, Preconditions, Registry, Target, UpdateOptions,
};
use schema::{Value, roles, typed};
use serde_json::json;

use super::{SOON, context};
use crate::rest::StartupStep;

/// Engram's own bindings, as (binding name, service account in `kube-system`, ClusterRole).
const OWN_ACCOUNTS: [(&str, &str, &str); 3] = [
    ("engram-scheduler", "engram-scheduler", "system:kube-scheduler"),
    ("engram-scheduler-volumes", "engram-scheduler", "system:volume-scheduler"),
    ("engram-simulated-nodes", "engram-simulated-nodes", "system:node"),
];
/// The default objects that were split off older ones, as (kind, name, name of the older object).
const SPLIT_OFF: [(&str, &str, &str); 4] = [
    ("ClusterRole", "system:aggregate-to-admin", "admin"),
    ("ClusterRole", "system:aggregate-to-edit", "edit"),
    ("ClusterRole", "system:aggregate-to-view", "view"),
    ("ClusterRoleBinding", "system:public-info-viewer", "system:discovery"),
];
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// The action needed to reconcile an existing role or binding.
#[derive(Debug, PartialEq)]
enum RoleChange {
    Nothing,
    /// Update the object to this value.
    Update(Value),
    /// Delete the object and recreate it from the default.
    Replace,
}

/// Reconciles all default roles and bindings, retrying until it succeeds. Then marks `step` as
/// done. `kubelet_user` is the user of the certificate for kubelets, if the server generates it.
pub(in crate::serve) async fn reconcile(
    registry: Arc<Registry>,
    kubelet_user: Option<&str>,
    step: Arc<StartupStep>,
) {
    loop {
        let own = OWN_ACCOUNTS.map(|(name, account, role)| {
            let subject =
                json!({"kind": "ServiceAccount", "namespace": "kube-system", "name": account});
            binding(name, &subject, role)
        });
        let kubelets = kubelet_user.map(|name| {
            let subject =
                json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": name});
            binding("engram:kubelet-client", &subject, "system:kubelet-api-admin")
        });
        let objects = roles::builtin().into_iter().chain(own).chain(kubelets).collect();
        match reconcile_all(&registry, objects).await {
            Ok(()) => return step.done(),
            Err(status) => {
                tracing::info!(error = status.message, "not all default roles are created yet");
                tokio::time::sleep(SOON).await;
            }
        }
    }
}

fn binding(name: &str, subject: &Value, role: &str) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [subject],
    })
}

async fn reconcile_all(registry: &Registry, objects: Vec<Value>) -> Result<(), Status> {
    // Order: copy the older objects before they are reconciled.
    for wanted in &objects {
        inherit(registry, wanted).await?;
    }
    let objects = objects.into_iter().map(|object| reconcile_object(registry, object));
    futures::future::try_join_all(objects).await.map(drop)
}

/// Creates a missing object of [`SPLIT_OFF`] from the older object. A role then keeps its rules
/// when it becomes aggregated, and a binding grants nothing to users who were denied discovery.
async fn inherit(registry: &Registry, wanted: &Value) -> Result<(), Status> {
    let name = &wanted["metadata"]["name"];
    let split = SPLIT_OFF.iter().find(|it| wanted["kind"] == it.0 && name == it.1);
    let (Some((.., older)), Some(target)) = (split, target_of(registry, wanted)) else {
        return Ok(());
    };
    if !read(registry, &target).await?.is_null() {
        return Ok(());
    }
    let mut copy = read(registry, &Target { name: (*older).to_owned(), ..target }).await?;
    if copy.is_null() || copy.get("aggregationRule").is_some() {
        return Ok(());
    }
    let (labels, annotations) = (&copy["metadata"]["labels"], &copy["metadata"]["annotations"]);
    copy["metadata"] = json!({"name": name, "labels": labels, "annotations": annotations});
    if let Some(role) = wanted.get("roleRef") {
        copy["roleRef"] = role.clone();
    }
    reconcile_object(registry, copy).await
}

fn target_of(registry: &Registry, wanted: &Value) -> Option<Target> {
    let text = |name: &str| wanted["metadata"][name].as_str().unwrap_or_default().to_owned();
    let plural = match wanted["kind"].as_str() {
        Some("ClusterRole") => "clusterroles",
        Some("Role") => "roles",
        Some("ClusterRoleBinding") => "clusterrolebindings",
        _ => "rolebindings",
    };
    let resource = registry.resource("rbac.authorization.k8s.io", "v1", plural)?;
    Some(Target { resource, namespace: text("namespace"), name: text("name"), subresource: None })
}

/// Returns an object, or null if it does not exist.
async fn read(registry: &Registry, target: &Target) -> Result<Value, Status> {
    // The cache may miss a recent write by another server; this server's write then fails with a
    // conflict and is retried.
    let cached = GetOptions { resource_version: "0".to_owned() };
    match registry.get(&context(), target, &cached).await {
        Ok(response) => serde_json::from_slice(response.body.bytes()).map_err(Status::internal),
        Err(status) if status.reason == Reason::NotFound => Ok(Value::Null),
        Err(status) => Err(status),
    }
}

async fn reconcile_object(registry: &Registry, wanted: Value) -> Result<(), Status> {
    let Some(target) = target_of(registry, &wanted) else { return Ok(()) };
    let (schema, type_id) = (Arc::clone(&target.resource.schema), target.resource.type_id);
    let existing = read(registry, &target).await?;
    let input = |value| {
        let value = typed::normalize(&schema, type_id, value);
        let value = value.map_err(Status::internal)?;
        Ok::<_, Status>(Input { value, ..Input::default() })
    };
    let change = if existing.is_null() { None } else { Some(required_change(&existing, &wanted)) };
    match change {
        Some(RoleChange::Nothing) => return Ok(()),
        Some(RoleChange::Update(value)) => {
            let (context, options) = (context(), UpdateOptions::default());
            return registry.update(&context, &target, input(value)?, &options).await.map(drop);
        }
        Some(RoleChange::Replace) => {
            let uid = existing["metadata"]["uid"].as_str().map(str::to_owned);
            let preconditions = Preconditions { uid, ..Preconditions::default() };
            let options = DeleteOptions { preconditions, ..DeleteOptions::default() };
            registry.delete(&context(), &target, &options).await?;
        }
        None => {}
    }
    let all = Target { name: String::new(), ..target };
    registry.create(&context(), &all, input(wanted)?, &CreateOptions::default()).await.map(drop)
}

fn required_change(existing: &Value, wanted: &Value) -> RoleChange {
    if existing["metadata"]["annotations"][AUTO_UPDATE] == "false" {
        return RoleChange::Nothing;
    }
    if existing["roleRef"] != wanted["roleRef"] {
        return RoleChange::Replace;
    }
    let mut new = existing.clone();
    for field in ["annotations", "labels"] {
        add_members(&mut new["metadata"], field, &wanted["metadata"][field]);
    }
    if wanted["roleRef"].is_null() {
        let missing =
            rule::missing(&PolicyRule::from_role(existing), &PolicyRule::from_role(wanted));
        add_items(&mut new, "rules", missing.rules.iter().map(PolicyRule::to_value));
        add_selectors(&mut new, wanted);
    } else {
        let subjects = wanted["subjects"].as_array().into_iter().flatten().cloned();
        add_items(&mut new, "subjects", subjects);
    }
    if new == *existing { RoleChange::Nothing } else { RoleChange::Update(new) }
}

/// Adds the default's missing aggregation selectors to a role, or removes the aggregation rule if
/// the default has none.
fn add_selectors(new: &mut Value, wanted: &Value) {
    const FIELD: &str = "aggregationRule";
    let selectors = wanted[FIELD]["clusterRoleSelectors"].as_array().cloned().unwrap_or_default();
    if !selectors.is_empty() {
        add_items(&mut new[FIELD], "clusterRoleSelectors", selectors);
    } else if let Some(role) = new.as_object_mut() {
        role.remove(FIELD);
    }
}

/// Adds the missing entries of `wanted` to a map field of an object.
fn add_members(object: &mut Value, field: &str, wanted: &Value) {
    let mut members = object.get(field).and_then(Value::as_object).cloned().unwrap_or_default();
    let count = members.len();
    for (key, value) in wanted.as_object().into_iter().flatten() {
        members.entry(key).or_insert_with(|| value.clone());
    }
    if members.len() > count {
        object[field] = members.into();
    }
}

/// Adds the missing items of `wanted` to a list field of an object.
fn add_items(object: &mut Value, field: &str, wanted: impl IntoIterator<Item = Value>) {
    let existing = object.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
    let missing: Vec<Value> = wanted.into_iter().filter(|item| !existing.contains(item)).collect();
    if !missing.is_empty() {
        object[field] = [existing, missing].concat().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(rules: Value, annotation: &str) -> Value {
        json!({"metadata": {"name": "r", "annotations": {AUTO_UPDATE: annotation}}, "rules": rules})
    }

    fn rule(verbs: &[&str]) -> Value {
        json!({"apiGroups": [""], "resources": ["pods"], "verbs": verbs})
    }

    #[test]
    fn reconciling_a_role_adds_missing_rules_and_keeps_extra_rules() {
        let wanted = role(json!([rule(&["get", "list"])]), "true");
        assert_eq!(required_change(&wanted, &wanted), RoleChange::Nothing);
        let more = role(json!([rule(&["*"])]), "true");
        assert_eq!(required_change(&more, &wanted), RoleChange::Nothing);
        let less = role(json!([rule(&["get", "delete"])]), "true");
        let reconciled = role(json!([rule(&["get", "delete"]), rule(&["list"])]), "true");
        assert_eq!(required_change(&less, &wanted), RoleChange::Update(reconciled));
        let own = role(json!([]), "false");
        assert_eq!(required_change(&own, &wanted), RoleChange::Nothing);
    }

    #[test]
    fn reconciled_role_has_an_aggregation_rule_only_if_the_default_has_one() {
        let aggregating = |labels: &[&str]| {
            let selectors: Vec<_> =
                labels.iter().map(|label| json!({"matchLabels": {*label: "true"}})).collect();
            let mut role = role(Value::Null, "true");
            role["aggregationRule"] = json!({"clusterRoleSelectors": selectors});
            role
        };
        let plain = role(Value::Null, "true");
        assert_eq!(
            required_change(&aggregating(&["a"]), &aggregating(&["a"])),
            RoleChange::Nothing
        );
        assert_eq!(
            required_change(&aggregating(&["b"]), &aggregating(&["a"])),
            RoleChange::Update(aggregating(&["b", "a"]))
        );
        assert_eq!(
            required_change(&aggregating(&["a"]), &plain),
            RoleChange::Update(plain.clone())
        );
        assert_eq!(
            required_change(&plain, &aggregating(&["a"])),
            RoleChange::Update(aggregating(&["a"]))
        );
    }

    #[test]
    fn binding_regains_missing_subjects_and_is_recreated_if_its_role_differs() {
        let binding = |role: &str, users: &[&str]| {
            let subjects: Vec<_> = users.iter().map(|name| json!({"name": name})).collect();
            json!({"metadata": {"name": "b"}, "roleRef": {"name": role}, "subjects": subjects})
        };
        let wanted = binding("x", &["ann"]);
        let reconciled = binding("x", &["joe", "ann"]);
        assert_eq!(
            required_change(&binding("x", &["joe"]), &wanted),
            RoleChange::Update(reconciled)
        );
        assert_eq!(required_change(&binding("y", &["ann"]), &wanted), RoleChange::Replace);
    }
}
