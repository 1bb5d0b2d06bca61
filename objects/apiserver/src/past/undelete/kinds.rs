//! The rules of an undeletion that depend on an object's kind.

use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use registry::{Registry, object};
use schema::Value;

use super::super::keys::ObjectKey;

/// The resources that others need, in the order of their creation. A quota follows the objects
/// with data, which it must not reject, and precedes all objects that create pods.
const FIRST: [&str; 13] = [
    "namespaces",
    "customresourcedefinitions",
    "serviceaccounts",
    "networkpolicies",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "limitranges",
    "roles",
    "rolebindings",
    "services",
    "resourcequotas",
    "jobs",
];
/// A claim with these annotations counts as bound.
const BINDING_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/storage-provisioner"];

/// Returns the place of an object among those whose owners exist.
pub(super) fn rank(key: &ObjectKey<'_>) -> usize {
    FIRST.iter().position(|plural| key.is(plural)).unwrap_or(FIRST.len())
}

/// Returns whether an object is created before its owners, and gets its references to them
/// afterwards. Their controllers would otherwise replace it at once: with an empty volume, a new
/// password or a second run.
pub(super) fn precedes_owners(key: &ObjectKey<'_>, value: &Value) -> bool {
    let owners = items(value, "metadata.ownerReferences");
    ["persistentvolumeclaims", "secrets", "jobs"].iter().any(|plural| key.is(plural))
        && !owners.is_empty()
        && owners.iter().all(|owner| owner["kind"] != "Pod")
}

/// Returns a patch with the settings of an object that a controller creates in every new namespace.
pub(super) fn settings_of_default(key: &ObjectKey<'_>, value: &Value) -> Option<Value> {
    let metadata = &value["metadata"];
    let patch = serde_json::json!({
        "metadata": {"labels": metadata["labels"], "annotations": metadata["annotations"]},
        "automountServiceAccountToken": value["automountServiceAccountToken"],
        "imagePullSecrets": value["imagePullSecrets"], "secrets": value["secrets"],
    });
    (key.is("serviceaccounts") && key.name == "default").then_some(patch)
}

/// Returns the note for an object whose name is taken, possibly by a controller's new object.
pub(super) fn describe_kept(key: &ObjectKey<'_>) -> &'static str {
    match key.built_in.map(|resource| resource.plural()) {
        Some("persistentvolumeclaims") => "the live object is kept, and may have an EMPTY volume",
        Some("serviceaccounts") => "the live object is kept, and may lack the former settings",
        _ => "the live object is kept",
    }
}

pub(super) fn find_reason_to_skip(key: &ObjectKey<'_>, value: &Value) -> Option<&'static str> {
    let has_controller =
        items(value, "metadata.ownerReferences").iter().any(|it| it["controller"] == true);
    match key.built_in?.plural() {
        "pods" if matches!(text(value, "status.phase"), "Succeeded" | "Failed") => {
            Some("it had finished, and would run again")
        }
        "pods" | "endpointslices" if has_controller => Some("its controller creates it again"),
        "endpoints"
            if value["metadata"]["labels"]["endpoints.kubernetes.io/managed-by"].is_string() =>
        {
            Some("its controller creates it again")
        }
        "persistentvolumes"
            if is_erased_on_release(value) && !value["spec"]["claimRef"].is_null() =>
        {
            Some("its contents are lost, because its reclaim policy was Delete")
        }
        _ => None,
    }
}

/// Removes the parts of an object that no longer hold, and returns a note for the user.
pub(super) async fn prepare(
    registry: &Registry,
    key: &ObjectKey<'_>,
    value: &mut Value,
) -> Result<String, Status> {
    // Without its status, a finished Job would run again, and so might the task of an operator.
    if key.built_in.is_some() && key.group != "batch" {
        remove(value, &["status"]);
    }
    let note = match key.built_in.map(|resource| resource.plural()) {
        Some("persistentvolumeclaims") => return prepare_claim(registry, value).await,
        Some("pods") => {
            // A kubelet does not start a UID again that it has stopped.
            remove(&mut value["metadata"], &["uid"]);
            remove(&mut value["spec"], &["nodeName", "ephemeralContainers"]);
            "it starts as a new pod, without its former files and logs"
        }
        Some("jobs")
            if !items(value, "status.conditions")
                .iter()
                .any(|it| matches!(text(it, "type"), "Complete" | "Failed")) =>
        {
            "this version had not finished, so it runs again"
        }
        Some("serviceaccounts") => "its unexpired tokens work again",
        Some("services") if text(value, "spec.type") == "LoadBalancer" => {
            "its external address may change"
        }
        None if !object::finalizers(value).is_empty() => {
            "whatever its finalizers removed outside the cluster stays lost"
        }
        _ => "",
    };
    Ok(note.to_owned())
}

async fn prepare_claim(registry: &Registry, claim: &mut Value) -> Result<String, Status> {
    let name = text(claim, "spec.volumeName").to_owned();
    if name.is_empty()
        || claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"].is_null()
    {
        return Ok(String::new());
    }
    let volume = registry.get_referenced(("", "v1", "persistentvolumes"), "", &name).await?;
    let note = match volume.as_ref().map(|it| (it, text(it, "spec.claimRef.uid"))) {
        None => format!("the volume {name} was deleted, and its contents do not come back"),
        Some((_, uid)) if !["", object::text(claim, "uid")].contains(&uid) => {
            format!("the volume {name} belongs to another claim now")
        }
        Some((volume, _))
            if object::is_deleting(volume)
                || (is_erased_on_release(volume) && text(volume, "status.phase") != "Failed") =>
        {
            format!("the volume {name} is being erased, and its contents do not come back")
        }
        Some(_) => return Ok(format!("it gets the volume {name} back, with its contents")),
    };
    remove(&mut claim["spec"], &["volumeName"]);
    if let Some(annotations) = claim["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|name, _| !BINDING_ANNOTATIONS.iter().any(|it| name.starts_with(it)));
    }
    Ok(format!("{note}: the claim needs a new volume"))
}

fn is_erased_on_release(volume: &Value) -> bool {
    text(volume, "spec.persistentVolumeReclaimPolicy") != "Retain"
}

/// Removes the address or the ports of a Service that `error` reports as taken. Returns `None` if
/// nothing changes.
pub(super) fn give_up_allocation(
    key: &ObjectKey<'_>,
    value: &mut Value,
    error: &Status,
) -> Option<&'static str> {
    if !key.is("services") || !matches!(error.reason, Reason::Invalid | Reason::InternalError) {
        return None;
    }
    let (spec, message) = (&mut value["spec"], error.message.to_lowercase());
    if message.contains("clusterip") {
        return remove(spec, &["clusterIP", "clusterIPs"]).then_some("it has a new cluster IP");
    }
    let ports = spec
        .get_mut("ports")
        .and_then(Value::as_array_mut)
        .filter(|_| message.contains("nodeport"))?;
    let had_ports = ports.iter_mut().fold(false, |had, port| had | remove(port, &["nodePort"]));
    (had_ports | remove(spec, &["healthCheckNodePort"])).then_some("it has new node ports")
}

/// Removes fields, and returns whether there was any.
fn remove(map: &mut Value, fields: &[&str]) -> bool {
    map.as_object_mut()
        .is_some_and(|map| fields.iter().filter_map(|it| map.remove(*it)).count() > 0)
}
