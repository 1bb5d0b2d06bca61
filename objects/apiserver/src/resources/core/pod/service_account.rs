//! The admission plugin ServiceAccount: every pod runs as an existing account, and gets that
//! account's token, the cluster's CA and its own namespace where programs look for them.
//!
//! Invariant: an account that is not in the cache is looked up in the storage before a pod is
//! refused. The lookup of `default` is retried for a while, because a controller creates it after
//! its namespace.

use std::collections::HashSet;
use std::time::Duration;

use schema::Value;
use serde_json::json;

use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::registry::{object, refusals};
use crate::resources::node_authorizer::references;
use crate::status::{Status, quoted};

/// The name by which this plugin is switched off.
const PLUGIN: &str = "ServiceAccount";
const DEFAULT: &str = "default";
/// How often, and how long in between, `default` is looked for.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(150);
/// How the volume's name begins.
const VOLUME: &str = "kube-api-access-";
/// Where programs look.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// What marks the copy of a pod that a node runs from a file.
pub(super) const MIRROR: &str = "kubernetes.io/config.mirror";
const ONLY_NAMED_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// The lists of containers that get the volume.
const CONTAINERS: [&str; 2] = ["initContainers", "containers"];

/// Gives a new pod its account and what belongs to it.
///
/// *Errors*: 403 if there is no such account, or it may not have what the pod asks for.
pub(super) async fn fill(
    registry: &Registry,
    row: &ServedResource,
    pod: &mut Value,
) -> Result<(), Status> {
    if !registry.runs_plugin(PLUGIN) || !pod["spec"].is_object() {
        return Ok(());
    }
    if !pod["metadata"]["annotations"][MIRROR].is_null() {
        return check_mirror(pod).map_err(|why| refusals::of_admission(row, pod, why));
    }
    if text(&pod["spec"]["serviceAccountName"]).is_empty() {
        pod["spec"]["serviceAccountName"] = DEFAULT.into();
        pod["spec"]["serviceAccount"] = DEFAULT.into();
    }
    let account = account_of(registry, row, pod).await?;
    let automount = "automountServiceAccountToken";
    let wish = pod["spec"][automount].as_bool().or(account[automount].as_bool());
    if wish.unwrap_or(true) {
        mount_token(pod, || registry.seams().name(VOLUME));
    }
    let pulls = &account["imagePullSecrets"];
    if is_empty(&pod["spec"]["imagePullSecrets"]) && !is_empty(pulls) {
        pod["spec"]["imagePullSecrets"] = pulls.clone();
    }
    check_secrets(&account, pod).map_err(|why| refusals::of_admission(row, pod, &why))
}

/// Repeats the checks of [`fill`] on the final pod, which a webhook may have changed since.
pub(super) async fn check(
    registry: &Registry,
    row: &ServedResource,
    pod: &Value,
) -> Result<(), Status> {
    if !registry.runs_plugin(PLUGIN) {
        return Ok(());
    }
    if !pod["metadata"]["annotations"][MIRROR].is_null() {
        return check_mirror(pod).map_err(|why| refusals::of_admission(row, pod, why));
    }
    let account = account_of(registry, row, pod).await?;
    check_secrets(&account, pod).map_err(|why| refusals::of_admission(row, pod, &why))
}

/// Rejects ephemeral containers that read a Secret which the pod's account does not allow.
///
/// *Errors*: 403 if the account is gone. Compat: 500 for such a Secret.
pub(super) async fn check_ephemeral(
    registry: &Registry,
    row: &ServedResource,
    pod: &Value,
) -> Result<(), Status> {
    if !registry.runs_plugin(PLUGIN) {
        return Ok(());
    }
    let account = account_of(registry, row, pod).await?;
    if !limits_secrets(&account) {
        return Ok(());
    }
    check_environment(&account, &pod["spec"], &["ephemeralContainers"]).map_err(Status::unknown)
}

/// Returns the account that a pod names. *Errors*: 403 if there is none.
async fn account_of(
    registry: &Registry,
    row: &ServedResource,
    pod: &Value,
) -> Result<Value, Status> {
    let (namespace, name) =
        (object::text(pod, "namespace"), text(&pod["spec"]["serviceAccountName"]));
    if name.is_empty() {
        let pod_name = object::text(pod, "name");
        let why = format!("no service account specified for pod {namespace}/{pod_name}");
        return Err(refusals::of_admission(row, pod, &why));
    }
    account(registry, namespace, name).await?.ok_or_else(|| {
        let why = format!(
            "error looking up service account {namespace}/{name}: serviceaccount {} not found",
            quoted(name)
        );
        refusals::of_admission(row, pod, &why)
    })
}

/// Keeps what [`fill`] added where an update leaves it out, as a pod's own manifest does.
///
/// Compat: Kubernetes refuses such an update. Nothing else could be meant by it: no update may
/// change these fields.
pub(super) fn keep(pod: &mut Value, old: &Value) {
    if !pod["spec"].is_object() {
        return;
    }
    for field in ["serviceAccountName", "serviceAccount", "imagePullSecrets"] {
        if pod["spec"][field].is_null() && !old["spec"][field].is_null() {
            pod["spec"][field] = old["spec"][field].clone();
        }
    }
    let mut volumes = items(&old["spec"]["volumes"]).map(|volume| text(&volume["name"]));
    if let Some(name) = volumes.find(|name| name.starts_with(VOLUME)) {
        mount_token(pod, || name.to_owned());
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn is_empty(value: &Value) -> bool {
    items(value).next().is_none()
}

async fn account(
    registry: &Registry,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, Status> {
    let Some(row) = registry.resource("", "v1", "serviceaccounts") else { return Ok(None) };
    if let Some(found) = registry.cache(&row).peek(Some(namespace), name) {
        return serde_json::from_slice(&found.json()).map(Some).map_err(Status::internal);
    }
    let attempts = if name == DEFAULT { ATTEMPTS } else { 1 };
    for attempt in 0..attempts {
        if attempt > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        if let Some(found) = registry.newest(&row, namespace, name).await? {
            return Ok(Some(found.value));
        }
    }
    Ok(None)
}

/// A mirror pod runs already: nothing of it may change, and nothing may need the API.
fn check_mirror(pod: &Value) -> Result<(), &'static str> {
    let spec = &pod["spec"];
    if !text(&spec["serviceAccountName"]).is_empty() {
        return Err("a mirror pod may not reference service accounts");
    }
    let needs_token = |volume: &Value| {
        items(&volume["projected"]["sources"])
            .any(|source| !source["serviceAccountToken"].is_null())
    };
    if references::names_secret(pod) {
        return Err("a mirror pod may not reference secrets");
    }
    if items(&spec["volumes"]).any(needs_token) {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

/// Whether the pods of an account may use only the Secrets that it lists.
fn limits_secrets(account: &Value) -> bool {
    let value = text(&account["metadata"]["annotations"][ONLY_NAMED_SECRETS]);
    // Compat: what Go reads as true.
    matches!(value, "1" | "t" | "T" | "TRUE" | "true" | "True")
}

fn names_in<'v>(account: &'v Value, list: &str) -> HashSet<&'v str> {
    items(&account[list]).map(|reference| text(&reference["name"])).collect()
}

/// Rejects the first Secret of a pod that its account does not allow.
fn check_secrets(account: &Value, pod: &Value) -> Result<(), String> {
    if !limits_secrets(account) {
        return Ok(());
    }
    let (spec, owner) = (&pod["spec"], object::text(account, "name"));
    let allowed = names_in(account, "secrets");
    for volume in items(&spec["volumes"]).filter(|volume| !volume["secret"].is_null()) {
        let name = text(&volume["secret"]["secretName"]);
        if !allowed.contains(name) {
            return Err(format!(
                "volume with secret.secretName=\"{name}\" is not allowed because service account \
                 {owner} does not reference that secret"
            ));
        }
    }
    check_environment(account, spec, &CONTAINERS)?;
    let allowed = names_in(account, "imagePullSecrets");
    for (at, pull) in items(&spec["imagePullSecrets"]).enumerate() {
        let name = text(&pull["name"]);
        if !allowed.contains(name) {
            return Err(format!(
                "imagePullSecrets[{at}].name=\"{name}\" is not allowed because service account \
                 {owner} does not reference that imagePullSecret"
            ));
        }
    }
    Ok(())
}

/// Checks `env` and `envFrom` in some lists of containers.
fn check_environment(account: &Value, spec: &Value, lists: &[&str]) -> Result<(), String> {
    let (allowed, owner) = (names_in(account, "secrets"), object::text(account, "name"));
    for list in lists {
        for container in items(&spec[*list]) {
            let variables = items(&container["env"])
                .map(|variable| (&variable["valueFrom"]["secretKeyRef"], Some(&variable["name"])));
            let sources = items(&container["envFrom"]).map(|source| (&source["secretRef"], None));
            let forbidden = variables.chain(sources).find(|(reference, _)| {
                !reference.is_null() && !allowed.contains(text(&reference["name"]))
            });
            let Some((reference, variable)) = forbidden else { continue };
            let kind = match *list {
                "initContainers" => "init container",
                "ephemeralContainers" => "ephemeral container",
                _ => "container",
            };
            let place = variable.map_or("envFrom".to_owned(), |it| format!("envVar {}", text(it)));
            let (name, secret) = (text(&container["name"]), text(&reference["name"]));
            return Err(format!(
                "{kind} {name} with {place} referencing secret.secretName=\"{secret}\" is not \
                 allowed because service account {owner} does not reference that secret"
            ));
        }
    }
    Ok(())
}

/// Mounts the token in every container that has nothing else there.
fn mount_token(pod: &mut Value, new_name: impl FnOnce() -> String) {
    let known = items(&pod["spec"]["volumes"]).map(|volume| text(&volume["name"]));
    let known = known.filter(|name| name.starts_with(VOLUME)).map(str::to_owned).next();
    let (has_volume, name) = (known.is_some(), known.unwrap_or_else(new_name));
    let mount = json!({"name": name, "readOnly": true, "mountPath": MOUNT_PATH});
    let mut is_needed = false;
    for list in CONTAINERS {
        let containers = pod["spec"].get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten().filter(|one| one.is_object()) {
            if items(&container["volumeMounts"]).any(|there| there["mountPath"] == MOUNT_PATH) {
                continue;
            }
            push(container, "volumeMounts", mount.clone());
            is_needed = true;
        }
    }
    if is_needed && !has_volume {
        push(&mut pod["spec"], "volumes", json!({"name": name, "projected": token_volume()}));
    }
}

fn push(object: &mut Value, list: &str, value: Value) {
    match &mut object[list] {
        Value::Array(there) => there.push(value),
        other => *other = json!([value]),
    }
}

fn token_volume() -> Value {
    json!({"defaultMode": 0o644, "sources": [
        // The few seconds over an hour mark this time as a default, not a user's choice.
        {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
        {"configMap": {
            "name": "kube-root-ca.crt",
            "items": [{"key": "ca.crt", "path": "ca.crt"}],
        }},
        {"downwardAPI": {"items": [{
            "path": "namespace",
            "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"},
        }]}},
    ]})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_mounts_something_there_is_left_alone() {
        let other = json!({"name": "own", "mountPath": MOUNT_PATH});
        let mut pod = json!({"spec": {
            "initContainers": [{"name": "a"}],
            "containers": [{"name": "b", "volumeMounts": [other]}],
        }});
        mount_token(&mut pod, || "kube-api-access-x".to_owned());
        let mount = &pod["spec"]["initContainers"][0]["volumeMounts"][0];
        assert_eq!(mount["name"], "kube-api-access-x");
        assert_eq!(pod["spec"]["containers"][0]["volumeMounts"], json!([other]));
        assert_eq!(pod["spec"]["volumes"].as_array().map(Vec::len), Some(1));
        // A pod that was read and is created again has all of it.
        let whole = pod.clone();
        mount_token(&mut pod, || panic!("it has a volume"));
        assert_eq!(pod, whole);
    }

    #[test]
    fn a_pods_own_manifest_gets_back_what_its_creation_added() {
        let manifest = json!({"spec": {"containers": [{"name": "a", "image": "b"}]}});
        let mut stored = manifest.clone();
        stored["spec"]["serviceAccountName"] = DEFAULT.into();
        mount_token(&mut stored, || "kube-api-access-x".to_owned());
        let mut new = manifest.clone();
        keep(&mut new, &stored);
        assert_eq!(new, stored);
        // Without the plugin nothing was added.
        keep(&mut new, &manifest);
        assert_eq!(new, stored);
        let mut new = manifest.clone();
        keep(&mut new, &manifest);
        assert_eq!(new, manifest);
    }

    #[test]
    fn secrets_are_limited_to_those_of_the_account() {
        let account = json!({
            "metadata": {"name": "a", "annotations": {ONLY_NAMED_SECRETS: "true"}},
            "secrets": [{"name": "mine"}],
            "imagePullSecrets": [{"name": "pull"}],
        });
        let variable =
            |secret: &str| json!({"name": "V", "valueFrom": {"secretKeyRef": {"name": secret}}});
        let table = [
            (json!({"volumes": [{"secret": {"secretName": "mine"}}]}), ""),
            (
                json!({"volumes": [{"secret": {"secretName": "x"}}]}),
                "volume with secret.secretName=",
            ),
            (json!({"containers": [{"name": "c", "env": [variable("mine")]}]}), ""),
            (
                json!({"containers": [{"name": "c", "env": [variable("x")]}]}),
                "container c with envVar V",
            ),
            (
                json!({"initContainers": [
                    {"name": "c", "envFrom": [{"secretRef": {"name": "x"}}]},
                ]}),
                "init container c with envFrom",
            ),
            (json!({"imagePullSecrets": [{"name": "pull"}]}), ""),
            (json!({"imagePullSecrets": [{"name": "mine"}]}), "imagePullSecrets[0].name"),
        ];
        for (spec, fault) in table {
            let found = check_secrets(&account, &json!({"spec": spec})).err().unwrap_or_default();
            assert_eq!(found.is_empty(), fault.is_empty(), "{spec}: {found}");
            assert!(found.starts_with(fault), "{spec}: {found}");
        }
    }
}
