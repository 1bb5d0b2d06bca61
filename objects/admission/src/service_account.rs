//! The ServiceAccount admission plugin. Every pod must run as an existing service account, and gets
//! that account's token, the cluster's CA certificate and its own namespace mounted at the
//! well-known path.
//!
//! Invariant: an account that is not in the cache is looked up in storage before a pod is rejected.
//! The lookup of `default` is retried for a while, because a controller creates that account after
//! its namespace.

use std::collections::HashSet;
use std::time::Duration;

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use registry::object;
use resources::core::pod::MIRROR_ANNOTATION;
use resources::core::references;
use schema::Value;
use serde_json::json;

const DEFAULT: &str = "default";
/// The number of lookups of the `default` service account, and the pause between them.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(150);
/// The name prefix of the token volume.
const VOLUME_PREFIX: &str = "kube-api-access-";
/// The path at which clients in a pod expect the service account token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ENFORCE_MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// The container lists in which the token volume is mounted.
const CONTAINERS: [&str; 2] = ["initContainers", "containers"];

/// The ServiceAccount admission plugin.
#[derive(Debug)]
pub(super) struct ServiceAccount;

#[async_trait]
#[outline::bodies]
impl Plugin for ServiceAccount {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        request.creates("", "pods")
            || match phase {
                Phase::Mutating => request.updates("", "pods", ""),
                Phase::Validating => request.updates("", "pods", "ephemeralcontainers"),
            }
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        let Some(old) = request.old else { return inject_account(cluster, request, pod).await };
        restore_injected_fields(pod, old);
        Ok(())
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        match request.old {
            None => validate_new_pod(cluster, request, pod).await,
            Some(_) => validate_ephemeral_containers(cluster, request, pod).await,
        }
    }
}

/// A pod refers to something that its service account does not allow. Compat: the messages are
/// kube-apiserver's.
#[derive(Debug, thiserror::Error)]
enum ForbiddenReference {
    #[error("a mirror pod may not reference service accounts")]
    MirrorAccount,
    #[error("a mirror pod may not reference secrets")]
    MirrorSecret,
    #[error("a mirror pod may not use ServiceAccountToken volume projections")]
    MirrorToken,
    #[error(
        "volume with secret.secretName=\"{secret}\" is not allowed because service account \
         {account} does not reference that secret"
    )]
    Volume { secret: String, account: String },
    #[error(
        "imagePullSecrets[{index}].name=\"{secret}\" is not allowed because service account \
         {account} does not reference that imagePullSecret"
    )]
    PullSecret { index: usize, secret: String, account: String },
    #[error(
        "{place} referencing secret.secretName=\"{secret}\" is not allowed because service account \
         {account} does not reference that secret"
    )]
    Environment { place: String, secret: String, account: String },
}

/// Sets a new pod's service account, and adds the account's token volume and image pull secrets.
///
/// *Errors*: 403 if the account does not exist or does not allow the Secrets that the pod uses.
async fn inject_account(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &mut Value,
) -> Result<(), Status> {
    if !pod["spec"].is_object() {
        return Ok(());
    }
    if !pod["metadata"]["annotations"][MIRROR_ANNOTATION].is_null() {
        return check_mirror(pod).map_err(|reason| request.forbidden(pod, reason));
    }
    if text(&pod["spec"]["serviceAccountName"]).is_empty() {
        pod["spec"]["serviceAccountName"] = DEFAULT.into();
        pod["spec"]["serviceAccount"] = DEFAULT.into();
    }
    let account = require_account(cluster, request, pod).await?;
    let automount = "automountServiceAccountToken";
    let should_mount = pod["spec"][automount].as_bool().or(account[automount].as_bool());
    if should_mount.unwrap_or(true) {
        mount_token(pod, || cluster.seams().generate_name(VOLUME_PREFIX));
    }
    let pull_secrets = &account["imagePullSecrets"];
    if is_empty(&pod["spec"]["imagePullSecrets"]) && !is_empty(pull_secrets) {
        pod["spec"]["imagePullSecrets"] = pull_secrets.clone();
    }
    check_secrets(&account, pod).map_err(|reason| request.forbidden(pod, reason))
}

/// Repeats the checks of [`inject_account`] on the final pod, which a webhook may have changed.
async fn validate_new_pod(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &Value,
) -> Result<(), Status> {
    if !pod["metadata"]["annotations"][MIRROR_ANNOTATION].is_null() {
        return check_mirror(pod).map_err(|reason| request.forbidden(pod, reason));
    }
    let account = require_account(cluster, request, pod).await?;
    check_secrets(&account, pod).map_err(|reason| request.forbidden(pod, reason))
}

/// Rejects ephemeral containers that read a Secret that the pod's service account does not allow.
///
/// *Errors*: 403 if the account has been deleted. Compat: 500 for a disallowed Secret.
async fn validate_ephemeral_containers(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &Value,
) -> Result<(), Status> {
    let account = require_account(cluster, request, pod).await?;
    if !limits_secrets(&account) {
        return Ok(());
    }
    check_environment(&account, &pod["spec"], &["ephemeralContainers"])
        .map_err(|error| Status::unknown(error.to_string()))
}

/// Returns the service account that a pod names. *Errors*: 403 if the account does not exist.
async fn require_account(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &Value,
) -> Result<Value, Status> {
    let (namespace, name) =
        (object::text(pod, "namespace"), text(&pod["spec"]["serviceAccountName"]));
    if name.is_empty() {
        let pod_name = object::text(pod, "name");
        let reason = format!("no service account specified for pod {namespace}/{pod_name}");
        return Err(request.forbidden(pod, reason));
    }
    find_account(cluster, namespace, name).await?.ok_or_else(|| {
        let reason = format!(
            "error looking up service account {namespace}/{name}: serviceaccount {} not found",
            quoted(name)
        );
        request.forbidden(pod, reason)
    })
}

/// Restores the fields that [`inject_account`] added if an update omits them, as the pod's
/// original manifest does.
///
/// Compat: Kubernetes rejects such an update. Accepting it is unambiguous, because no update may
/// change these fields.
fn restore_injected_fields(pod: &mut Value, old: &Value) {
    if !pod["spec"].is_object() {
        return;
    }
    for field in ["serviceAccountName", "serviceAccount", "imagePullSecrets"] {
        if pod["spec"][field].is_null() && !old["spec"][field].is_null() {
            pod["spec"][field] = old["spec"][field].clone();
        }
    }
    let mut volumes = items(&old["spec"]["volumes"]).map(|volume| text(&volume["name"]));
    if let Some(name) = volumes.find(|name| name.starts_with(VOLUME_PREFIX)) {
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

async fn find_account(
    cluster: ClusterView<'_>,
    namespace: &str,
    name: &str,
) -> Result<Option<Value>, Status> {
    let attempts = if name == DEFAULT { ATTEMPTS } else { 1 };
    for attempt in 0..attempts {
        if attempt > 0 {
            tokio::time::sleep(PAUSE).await;
        }
        if let Some(found) = cluster.get(("", "v1", "serviceaccounts"), namespace, name).await? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Checks that a mirror pod references no service account, Secret or token. A mirror pod is already
/// running, so it cannot be mutated and must not depend on the API.
fn check_mirror(pod: &Value) -> Result<(), ForbiddenReference> {
    let spec = &pod["spec"];
    if !text(&spec["serviceAccountName"]).is_empty() {
        return Err(ForbiddenReference::MirrorAccount);
    }
    let needs_token = |volume: &Value| {
        items(&volume["projected"]["sources"])
            .any(|source| !source["serviceAccountToken"].is_null())
    };
    if references::references_secret(pod) {
        return Err(ForbiddenReference::MirrorSecret);
    }
    if items(&spec["volumes"]).any(needs_token) {
        return Err(ForbiddenReference::MirrorToken);
    }
    Ok(())
}

/// Returns whether the pods of a service account may use only the Secrets that the account lists.
fn limits_secrets(account: &Value) -> bool {
    let value = text(&account["metadata"]["annotations"][ENFORCE_MOUNTABLE_SECRETS]);
    // Compat: these are the values that Go's `strconv.ParseBool` accepts as true.
    matches!(value, "1" | "t" | "T" | "TRUE" | "true" | "True")
}

fn names_in<'v>(account: &'v Value, list: &str) -> HashSet<&'v str> {
    items(&account[list]).map(|reference| text(&reference["name"])).collect()
}

/// Returns an error for the first Secret that a pod uses but its service account does not allow.
fn check_secrets(account: &Value, pod: &Value) -> Result<(), ForbiddenReference> {
    if !limits_secrets(account) {
        return Ok(());
    }
    let (spec, owner) = (&pod["spec"], object::text(account, "name"));
    let allowed = names_in(account, "secrets");
    for volume in items(&spec["volumes"]).filter(|volume| !volume["secret"].is_null()) {
        let name = text(&volume["secret"]["secretName"]);
        if !allowed.contains(name) {
            let (secret, account) = (name.to_owned(), owner.to_owned());
            return Err(ForbiddenReference::Volume { secret, account });
        }
    }
    check_environment(account, spec, &CONTAINERS)?;
    let allowed = names_in(account, "imagePullSecrets");
    for (index, pull) in items(&spec["imagePullSecrets"]).enumerate() {
        let name = text(&pull["name"]);
        if !allowed.contains(name) {
            let (secret, account) = (name.to_owned(), owner.to_owned());
            return Err(ForbiddenReference::PullSecret { index, secret, account });
        }
    }
    Ok(())
}

/// Checks the Secrets that `env` and `envFrom` reference in the given container lists.
fn check_environment(
    account: &Value,
    spec: &Value,
    lists: &[&str],
) -> Result<(), ForbiddenReference> {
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
            let source_name =
                variable.map_or("envFrom".to_owned(), |it| format!("envVar {}", text(it)));
            return Err(ForbiddenReference::Environment {
                place: format!("{kind} {} with {source_name}", text(&container["name"])),
                secret: text(&reference["name"]).to_owned(),
                account: owner.to_owned(),
            });
        }
    }
    Ok(())
}

/// Mounts the token volume in every container that has no other mount at the token path.
fn mount_token(pod: &mut Value, new_name: impl FnOnce() -> String) {
    let known = items(&pod["spec"]["volumes"]).map(|volume| text(&volume["name"]));
    let known = known.filter(|name| name.starts_with(VOLUME_PREFIX)).map(str::to_owned).next();
    let (has_volume, name) = (known.is_some(), known.unwrap_or_else(new_name));
    let mount = json!({"name": name, "readOnly": true, "mountPath": MOUNT_PATH});
    let mut is_needed = false;
    for list in CONTAINERS {
        let containers = pod["spec"].get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten().filter(|entry| entry.is_object()) {
            if items(&container["volumeMounts"]).any(|existing| existing["mountPath"] == MOUNT_PATH)
            {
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
        Value::Array(existing) => existing.push(value),
        other => *other = json!([value]),
    }
}

fn token_volume() -> Value {
    json!({"defaultMode": 0o644, "sources": [
        // The 7 seconds beyond an hour mark this expiration as the default rather than a user's
        // choice.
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
    fn container_with_its_own_mount_at_the_token_path_is_unchanged() {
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
        // A pod that was read back and is created again already has the volume and the mounts.
        let mounted = pod.clone();
        mount_token(&mut pod, || panic!("it has a volume"));
        assert_eq!(pod, mounted);
    }

    #[test]
    fn update_with_the_original_manifest_keeps_injected_service_account_fields() {
        let manifest = json!({"spec": {"containers": [{"name": "a", "image": "b"}]}});
        let mut stored = manifest.clone();
        stored["spec"]["serviceAccountName"] = DEFAULT.into();
        mount_token(&mut stored, || "kube-api-access-x".to_owned());
        let mut new = manifest.clone();
        restore_injected_fields(&mut new, &stored);
        assert_eq!(new, stored);
        // If the plugin was disabled at creation, there is nothing to restore.
        restore_injected_fields(&mut new, &manifest);
        assert_eq!(new, stored);
        let mut new = manifest.clone();
        restore_injected_fields(&mut new, &manifest);
        assert_eq!(new, manifest);
    }

    #[test]
    fn pod_may_use_only_the_secrets_that_its_service_account_lists() {
        let account = json!({
            "metadata": {"name": "a", "annotations": {ENFORCE_MOUNTABLE_SECRETS: "true"}},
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
            let found = check_secrets(&account, &json!({"spec": spec})).err();
            let found = found.map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(found.is_empty(), fault.is_empty(), "{spec}: {found}");
            assert!(found.starts_with(fault), "{spec}: {found}");
        }
    }
}
