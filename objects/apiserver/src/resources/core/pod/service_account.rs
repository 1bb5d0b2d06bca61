//! The admission plugin ServiceAccount: every pod runs as an existing account, and gets that
//! account's token, the cluster's CA and its own namespace where programs look for them.
//!
//! Invariant: an account that is not in the cache is looked up in the storage before a pod is
//! refused. The lookup of `default` is retried for a while, because a controller creates it after
//! its namespace.

use std::time::Duration;

use schema::Value;
use serde_json::json;

use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::registry::{object, refusals};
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
const MIRROR: &str = "kubernetes.io/config.mirror";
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
    let namespace = object::text(pod, "namespace").to_owned();
    let name = text(&pod["spec"]["serviceAccountName"]).to_owned();
    let Some(account) = account(registry, &namespace, &name).await? else {
        let why = format!(
            "error looking up service account {namespace}/{name}: serviceaccount {} not found",
            quoted(&name)
        );
        return Err(refusals::of_admission(row, pod, &why));
    };
    let automount = "automountServiceAccountToken";
    let wish = pod["spec"][automount].as_bool().or(account[automount].as_bool());
    if wish.unwrap_or(true) {
        mount_token(pod, || registry.seams().name(VOLUME));
    }
    let pulls = &account["imagePullSecrets"];
    if is_empty(&pod["spec"]["imagePullSecrets"]) && !is_empty(pulls) {
        pod["spec"]["imagePullSecrets"] = pulls.clone();
    }
    let strict = text(&account["metadata"]["annotations"][ONLY_NAMED_SECRETS]);
    // Compat: what Go reads as true.
    if matches!(strict, "1" | "t" | "T" | "TRUE" | "true" | "True") {
        check_secrets(&account, pod).map_err(|why| refusals::of_admission(row, pod, &why))?;
    }
    Ok(())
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
    let names_secret = |volume: &Value| !volume["secret"].is_null();
    let needs_token = |volume: &Value| {
        items(&volume["projected"]["sources"])
            .any(|source| !source["serviceAccountToken"].is_null())
    };
    if items(&spec["volumes"]).any(names_secret)
        || !is_empty(&spec["imagePullSecrets"])
        || secrets_of_containers(spec).next().is_some()
    {
        return Err("a mirror pod may not reference secrets");
    }
    if items(&spec["volumes"]).any(needs_token) {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

/// A secret that a container's environment names.
struct NamedSecret<'a> {
    list: &'static str,
    container: &'a str,
    /// `envVar NAME`, or `envFrom`.
    place: String,
    secret: &'a str,
}

fn secrets_of_containers(spec: &Value) -> impl Iterator<Item = NamedSecret<'_>> {
    let containers =
        CONTAINERS.into_iter().flat_map(|list| items(&spec[list]).map(move |one| (list, one)));
    containers.flat_map(|(list, container)| {
        let variables = items(&container["env"]).filter_map(|variable| {
            let reference = &variable["valueFrom"]["secretKeyRef"];
            let place = || format!("envVar {}", text(&variable["name"]));
            (!reference.is_null()).then(|| (place(), text(&reference["name"])))
        });
        let sources = items(&container["envFrom"]).filter_map(|source| {
            let reference = &source["secretRef"];
            (!reference.is_null()).then(|| ("envFrom".to_owned(), text(&reference["name"])))
        });
        let container = text(&container["name"]);
        variables.chain(sources).map(move |(place, secret)| NamedSecret {
            list,
            container,
            place,
            secret,
        })
    })
}

/// Whether a pod names only secrets that its account does. *Errors*: the first that it does not.
fn check_secrets(account: &Value, pod: &Value) -> Result<(), String> {
    let (spec, owner) = (&pod["spec"], object::text(account, "name"));
    let has = |list: &str, name: &str| items(&account[list]).any(|one| one["name"] == name);
    for volume in items(&spec["volumes"]).filter(|volume| !volume["secret"].is_null()) {
        let name = text(&volume["secret"]["secretName"]);
        if !has("secrets", name) {
            return Err(format!(
                "volume with secret.secretName=\"{name}\" is not allowed because service account \
                 {owner} does not reference that secret"
            ));
        }
    }
    for NamedSecret { list, container, place, secret } in secrets_of_containers(spec) {
        if !has("secrets", secret) {
            let kind = if list == "initContainers" { "init container" } else { "container" };
            return Err(format!(
                "{kind} {container} with {place} referencing secret.secretName=\"{secret}\" is not \
                 allowed because service account {owner} does not reference that secret"
            ));
        }
    }
    for (at, pull) in items(&spec["imagePullSecrets"]).enumerate() {
        let name = text(&pull["name"]);
        if !has("imagePullSecrets", name) {
            return Err(format!(
                "imagePullSecrets[{at}].name=\"{name}\" is not allowed because service account \
                 {owner} does not reference that imagePullSecret"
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
            "metadata": {"name": "a"},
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
