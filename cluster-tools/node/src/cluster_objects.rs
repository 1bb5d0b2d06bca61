//! Maintains the API objects of the built-in parts: those of DNS, and the warning about
//! NetworkPolicies that nothing enforces.
//!
//! Invariant: an object that an add-on has created under one of these names is left alone.

use std::time::Duration;

use anyhow::Result;
use controllers::joining::{ClusterApi, JoinError};
use serde_json::{Value, json};

use super::dns::{
    CONFIG_MAPS, DEFAULT_COREFILE, MANAGER_LABEL, PROXY_LABEL, SERVICES, is_built_in, usual_address,
};
use super::parts::BuiltInPart;

/// The warning for a NetworkPolicy that has no effect.
pub const POLICY_WARNING: &str = "Nothing enforces NetworkPolicies on Engram's pod network: \
    install the add-on kube-router, as docs/cluster/network-policy.md shows.";
const POLICY_NAME: &str = "engram-network-policy";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
/// The label with which an operator states whether a DaemonSet enforces NetworkPolicies.
const ENFORCER_LABEL: &str = "engram.dev/enforces-network-policy";
const ENFORCER_IMAGES: [&str; 5] =
    ["antrea-agent", "calico/node", "cilium/cilium", "kube-network-policies", "kube-router"];
const INTERVAL: Duration = Duration::from_secs(10);

/// Updates the objects at intervals, whenever `is_responsible` holds.
pub async fn maintain_objects(api: ClusterApi, is_responsible: impl Fn() -> bool) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if is_responsible() {
            update_objects(&api).await;
        }
    }
}

/// Creates or deletes the objects once. Nodes work without them, so errors are only logged.
pub async fn update_objects(api: &ClusterApi) {
    let updating = async {
        let dns = update_dns(api).await;
        dns.and(update_policy_warning(api).await)
    };
    if let Err(error) = updating.await {
        tracing::info!(%error, "cannot update the objects of the built-in parts");
    }
}

async fn is_disabled(api: &ClusterApi, part: BuiltInPart) -> Result<bool> {
    Ok(api.cluster_info().await?.is_some_and(|(list, _)| part.is_in(&list.disabled)))
}

async fn update_dns(api: &ClusterApi) -> Result<()> {
    let path = format!("{SERVICES}/kube-dns");
    let service = api.find(&path).await?;
    if let Some(mut other) = service.clone().filter(|it| !is_built_in(it)) {
        // kube-proxy must serve an add-on's Service that was applied over this one.
        let labels = other["metadata"]["labels"].as_object_mut();
        if labels.and_then(|all| all.remove(PROXY_LABEL)).is_some_and(|it| it == "engram") {
            api.replace(&path, &other).await?;
        }
        return Ok(());
    }
    let map_path = format!("{CONFIG_MAPS}/coredns");
    let map = api.find(&map_path).await?;
    let data = json!({"Corefile": DEFAULT_COREFILE});
    if is_disabled(api, BuiltInPart::Dns).await? {
        let unedited = map.filter(|it| it["data"] == data && service.is_some());
        api.delete_unchanged(&map_path, unedited.as_ref()).await?;
        return Ok(api.delete_unchanged(&path, service.as_ref()).await?);
    }
    match map {
        // With the Service, the nodes would start to use an add-on's ConfigMap.
        Some(other) if other["metadata"]["labels"][MANAGER_LABEL] != "engram" => return Ok(()),
        Some(_) => {}
        None => {
            let metadata = json!({"name": "coredns", "labels": {MANAGER_LABEL: "engram"}});
            api.create(CONFIG_MAPS, &json!({"metadata": metadata, "data": data})).await?;
        }
    }
    if service.is_some() {
        return Ok(());
    }
    let mut service = json!({
        "metadata": {"name": "kube-dns", "labels": {"k8s-app": "kube-dns", PROXY_LABEL: "engram"}},
        "spec": {"clusterIP": usual_address(&api.service_ranges().await?), "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP"},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP"},
        ]},
    });
    match api.create(SERVICES, &service).await {
        // Another Service may have the usual address.
        Err(JoinError::Rejected(422, _)) => service["spec"]["clusterIP"] = Value::Null,
        created => return Ok(created?),
    }
    Ok(api.create(SERVICES, &service).await?)
}

/// Returns whether the cluster uses the built-in network without a running policy add-on.
pub async fn lacks_policy_enforcer(api: &ClusterApi) -> Result<bool> {
    Ok(!is_disabled(api, BuiltInPart::PodNetwork).await?
        && !api.list("/apis/apps/v1/daemonsets", enforces_policies).await?.contains(&true))
}

fn enforces_policies(set: &Value) -> bool {
    if let Some(stated) = set["metadata"]["labels"][ENFORCER_LABEL].as_str() {
        return stated == "true";
    }
    let containers = set["spec"]["template"]["spec"]["containers"].as_array().into_iter().flatten();
    let mut images = containers.filter_map(|it| it["image"].as_str());
    set["status"]["numberReady"].as_u64() > Some(0)
        && images.any(|image| ENFORCER_IMAGES.iter().any(|known| image.contains(known)))
}

async fn update_policy_warning(api: &ClusterApi) -> Result<()> {
    let policy = json!({
        "matchConstraints": {"resourceRules": [{
            "apiGroups": ["networking.k8s.io"], "apiVersions": ["*"],
            "resources": ["networkpolicies"], "operations": ["CREATE", "UPDATE"],
        }]},
        "failurePolicy": "Ignore",
        "validations": [{"expression": "false", "message": POLICY_WARNING}],
    });
    let binding = json!({"policyName": POLICY_NAME, "validationActions": ["Warn"]});
    let is_needed = lacks_policy_enforcer(api).await?;
    for (resource, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        let path = format!("{ADMISSION}/{resource}/{POLICY_NAME}");
        if !is_needed {
            api.delete(&path).await?;
        } else if api.find(&path).await?.is_none() {
            let object = json!({"metadata": {"name": POLICY_NAME}, "spec": spec});
            api.create(&format!("{ADMISSION}/{resource}"), &object).await?;
        }
    }
    Ok(())
}
