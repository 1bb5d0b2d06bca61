//! Finds the Secrets, ConfigMaps, claims and service accounts that pods and persistent volumes
//! refer to.
//!
//! Compat: these are the references that kube-apiserver's node authorizer follows.

use std::collections::HashMap;

use schema::Value;

/// The fields outside `spec` on which references depend. The node authorizer parses no others.
pub const FIELDS_OUTSIDE_SPEC: [(&str, &[&str]); 2] = [
    ("metadata", &["annotations", "name", "namespace"]),
    ("status", &["extendedResourceClaimStatus", "resourceClaimStatuses"]),
];

/// An object that a node may need.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RelatedObject {
    resource: &'static str,
    /// The object's namespace; empty for cluster-scoped objects.
    namespace: Box<str>,
    name: Box<str>,
}

impl RelatedObject {
    /// Identifies an object by the plural name of its resource, its namespace and its name.
    pub fn new(resource: &'static str, namespace: &str, name: &str) -> Self {
        RelatedObject { resource, namespace: namespace.into(), name: name.into() }
    }

    /// Returns the plural name of the object's resource.
    pub fn resource(&self) -> &'static str {
        self.resource
    }

    fn is_named(&self) -> bool {
        !self.name.is_empty()
    }
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

fn items<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    value[field].as_array().into_iter().flatten()
}

/// Returns the objects that a pod refers to in its own namespace. Returns nothing for a mirror pod.
pub fn of_pod(pod: &Value) -> Vec<RelatedObject> {
    let mirrored = &pod["metadata"]["annotations"]["kubernetes.io/config.mirror"];
    // A node creates mirror pods itself, so they must not grant it access to anything.
    if mirrored.is_null() { all_pod_references(pod) } else { Vec::new() }
}

/// Returns whether a pod refers to any Secret.
pub fn references_secret(pod: &Value) -> bool {
    all_pod_references(pod).iter().any(|object| object.resource() == "secrets")
}

/// Returns the first kind of API object that a pod refers to, worded as in rejection messages.
pub fn first_referenced_resource(pod: &Value) -> Option<&'static str> {
    // The deprecated `serviceAccount` field counts too.
    if !text(&pod["spec"], "serviceAccount").is_empty() {
        return Some("serviceaccounts");
    }
    let named = all_pod_references(pod);
    let resources = ["serviceaccounts", "secrets", "configmaps", "resourceclaims"];
    let of_resource = |wanted: &&str| named.iter().any(|it| it.resource() == *wanted);
    if let Some(found) = resources.into_iter().find(of_resource) {
        return Some(found);
    }
    if items(&pod["spec"], "resourceClaims").next().is_some() {
        return Some("resourceclaims");
    }
    let sources = [
        ("configMap", "configmaps (via configmap volumes)"),
        ("secret", "secrets (via secret volumes)"),
        ("azureFile", "secrets (via azureFile volumes)"),
        ("csi", "csidrivers (via CSI volumes)"),
        ("glusterfs", "endpoints (via glusterFS volumes)"),
        ("persistentVolumeClaim", "persistentvolumeclaims"),
        ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ];
    let projected = [
        ("configMap", "configmaps (via projected volumes)"),
        ("secret", "secrets (via projected volumes)"),
        ("serviceAccountToken", "serviceaccounts (via projected volumes)"),
        ("clusterTrustBundle", "clustertrustbundles"),
        ("podCertificate", "podcertificates"),
    ];
    let find = |source: &Value, known: &[(&str, &'static str)]| {
        known.iter().find(|(field, _)| !source[*field].is_null()).map(|(_, what)| *what)
    };
    items(&pod["spec"], "volumes").find_map(|volume| {
        let mut parts = items(&volume["projected"], "sources");
        find(volume, &sources).or_else(|| parts.find_map(|part| find(part, &projected)))
    })
}

fn all_pod_references(pod: &Value) -> Vec<RelatedObject> {
    let namespace = text(&pod["metadata"], "namespace");
    let spec = &pod["spec"];
    let mut named = vec![("serviceaccounts", text(spec, "serviceAccountName"))];
    named.extend(items(spec, "imagePullSecrets").map(|it| ("secrets", text(it, "name"))));
    for field in ["initContainers", "containers", "ephemeralContainers"] {
        items(spec, field).for_each(|container| add_container_references(container, &mut named));
    }
    for volume in items(spec, "volumes") {
        add_volume_references(volume, &mut named);
    }
    let made: Vec<String> = items(spec, "volumes")
        .filter(|volume| volume["ephemeral"].is_object())
        .map(|volume| format!("{}-{}", text(&pod["metadata"], "name"), text(volume, "name")))
        .collect();
    named.extend(made.iter().map(|name| ("persistentvolumeclaims", name.as_str())));
    let status = &pod["status"];
    let generated: HashMap<&str, &str> = items(status, "resourceClaimStatuses")
        .map(|it| (text(it, "name"), text(it, "resourceClaimName")))
        .collect();
    let claims =
        items(spec, "resourceClaims").map(|claim| match text(claim, "resourceClaimName") {
            "" => generated.get(text(claim, "name")).copied().unwrap_or_default(),
            name => name,
        });
    let claims = claims.chain([text(&status["extendedResourceClaimStatus"], "resourceClaimName")]);
    named.extend(claims.map(|name| ("resourceclaims", name)));
    let named = named.into_iter().filter(|(_, name)| !name.is_empty());
    named.map(|(resource, name)| RelatedObject::new(resource, namespace, name)).collect()
}

fn add_container_references<'a>(container: &'a Value, named: &mut Vec<(&'static str, &'a str)>) {
    for source in items(container, "envFrom") {
        named.push(("secrets", text(&source["secretRef"], "name")));
        named.push(("configmaps", text(&source["configMapRef"], "name")));
    }
    for variable in items(container, "env") {
        let source = &variable["valueFrom"];
        named.push(("secrets", text(&source["secretKeyRef"], "name")));
        named.push(("configmaps", text(&source["configMapKeyRef"], "name")));
    }
}

fn add_volume_references<'a>(volume: &'a Value, named: &mut Vec<(&'static str, &'a str)>) {
    named.push(("secrets", text(&volume["secret"], "secretName")));
    named.push(("secrets", text(&volume["azureFile"], "secretName")));
    named.push(("secrets", text(&volume["csi"]["nodePublishSecretRef"], "name")));
    for source in ["cephfs", "cinder", "flexVolume", "rbd", "scaleIO", "iscsi", "storageos"] {
        named.push(("secrets", text(&volume[source]["secretRef"], "name")));
    }
    named.push(("configmaps", text(&volume["configMap"], "name")));
    for source in items(&volume["projected"], "sources") {
        named.push(("secrets", text(&source["secret"], "name")));
        named.push(("configmaps", text(&source["configMap"], "name")));
    }
    named.push(("persistentvolumeclaims", text(&volume["persistentVolumeClaim"], "claimName")));
}

/// Returns the claim that a persistent volume is bound to, and the Secrets that a node needs to use
/// the volume.
pub fn of_persistent_volume(volume: &Value) -> Option<(RelatedObject, Vec<RelatedObject>)> {
    let spec = &volume["spec"];
    let claim = Some(&spec["claimRef"]).filter(|claim| claim.is_object())?;
    let namespace = text(claim, "namespace");
    let secret = |reference: &Value, default_namespace: &str| {
        let own = text(reference, "namespace");
        let namespace = if own.is_empty() { default_namespace } else { own };
        RelatedObject::new("secrets", namespace, text(reference, "name"))
    };
    let mut secrets: Vec<RelatedObject> = ["cephfs", "flexVolume", "rbd", "scaleIO", "iscsi"]
        .map(|source| secret(&spec[source]["secretRef"], namespace))
        .into();
    // These sources do not default to the claim's namespace.
    secrets.extend(["cinder", "storageos"].map(|source| secret(&spec[source]["secretRef"], "")));
    for field in ["nodePublishSecretRef", "nodeStageSecretRef", "nodeExpandSecretRef"] {
        secrets.push(secret(&spec["csi"][field], ""));
    }
    let file = &spec["azureFile"];
    let own = text(file, "secretNamespace");
    let own = if own.is_empty() { namespace } else { own };
    secrets.push(RelatedObject::new("secrets", own, text(file, "secretName")));
    secrets.retain(RelatedObject::is_named);
    Some((RelatedObject::new("persistentvolumeclaims", namespace, text(claim, "name")), secrets))
}
