//! The rules of an undeletion that depend on an object's kind.

use std::collections::{BTreeMap, BTreeSet};

use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use registry::{IpFamily, Registry, ServedResource, object};
use resources::core::service::addresses::ServiceAddresses;
use resources::core::service::node_ports::taken_ports;
use schema::Value;
use values::selector::LabelSelector;

use super::super::keys::ObjectKey;

/// The resources that others need, in the order of their creation.
const FIRST: [&str; 11] = [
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
];
/// A quota follows the objects that it need not reject, and precedes those that create pods.
const LAST: [&str; 9] = [
    "pods",
    "resourcequotas",
    "statefulsets",
    "daemonsets",
    "deployments",
    "replicasets",
    "replicationcontrollers",
    "cronjobs",
    "jobs",
];
/// The groups in which every kind restricts pods.
const POLICY_GROUPS: [&str; 4] =
    ["admissionregistration.k8s.io", "constraints.gatekeeper.sh", "policy", "security.istio.io"];
/// The label by which a namespace restricts its pods.
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// The number of random cluster IPs that are tried for a Service whose own is taken.
const ADDRESSES_TRIED_MAX: usize = 100;
const NEW_IP: &str = "it has a new cluster IP";
/// A claim with these annotations counts as bound.
const BINDING_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/storage-provisioner"];

/// Returns the place of an object among those whose owners exist. An object that `has_runs` counts
/// as a workload, because they are created with it.
pub(super) fn rank(key: &ObjectKey<'_>, has_runs: bool) -> usize {
    let find = |plurals: &[&str]| plurals.iter().position(|plural| key.is(plural));
    let late = find(&LAST).or(has_runs.then_some(LAST.len()));
    let middle = usize::from(!is_policy(key));
    find(&FIRST).unwrap_or(FIRST.len() + late.map_or(middle, |at| at + 2))
}

/// Returns whether an object restricts pods. A custom kind shows that only by its name.
pub(super) fn is_policy(key: &ObjectKey<'_>) -> bool {
    key.is("limitranges")
        || key.plural.ends_with("policies")
        || key.plural.ends_with("quotas")
        || POLICY_GROUPS.contains(&key.group)
}

/// Returns whether an object can start pods, or belongs to the rollout of one that does. An
/// operator can start pods for any custom object.
pub(super) fn is_workload(key: &ObjectKey<'_>) -> bool {
    !is_policy(key)
        && (key.built_in.is_none() || runs_for_owner(key) || LAST.iter().any(|it| key.is(it)))
}

/// Returns the name of the setting by which an object that is no policy restricts pods, if the
/// former version has that setting and `live` does not.
pub(super) fn find_lost_restriction(
    key: &ObjectKey<'_>,
    former: &Value,
    live: &Value,
) -> Option<&'static str> {
    if key.is("namespaces") {
        let [former, live] = [former, live].map(|it| &it["metadata"]["labels"][POD_SECURITY_LABEL]);
        (former.is_string() && former != "privileged" && live.is_null())
            .then_some(POD_SECURITY_LABEL)
    } else if key.is("serviceaccounts") {
        let field = "automountServiceAccountToken";
        (former[field] == false && live[field].is_null()).then_some(field)
    } else {
        None
    }
}

/// Returns whether an object is created before its owners, and gets its references to them
/// afterwards. Their controllers would otherwise replace it at once: with an empty volume, a new
/// password, a second run or the wrong step of a rollout. A policy must precede its owners' pods.
pub(super) fn precedes_owners(key: &ObjectKey<'_>, value: &Value) -> bool {
    let owners = items(value, "metadata.ownerReferences");
    let would_be_replaced = (holds_data(key) || runs_for_owner(key) || is_container(key))
        && owners.iter().all(|owner| owner["kind"] != "Pod");
    !owners.is_empty() && (would_be_replaced || is_policy(key))
}

/// Returns whether an object's owners must wait if it cannot be restored.
pub(super) fn holds_data(key: &ObjectKey<'_>) -> bool {
    key.is("persistentvolumeclaims") || key.is("secrets")
}

/// Returns whether an object is a run of its owner, or a step of its rollout. It comes back just
/// before that owner, and only if the owner passes a dry run.
pub(super) fn runs_for_owner(key: &ObjectKey<'_>) -> bool {
    key.is("replicasets") || key.is("controllerrevisions") || key.is("jobs")
}

pub(super) fn is_container(key: &ObjectKey<'_>) -> bool {
    key.is("namespaces") || key.is("customresourcedefinitions")
}

/// Returns the resources whose controllers adopt such an object if it has no owner.
pub(super) fn list_adopters(key: &ObjectKey<'_>) -> &'static [&'static str] {
    match key.built_in.map(|resource| resource.plural()) {
        Some("replicasets") => &["deployments"],
        Some("controllerrevisions") => &["statefulsets", "daemonsets"],
        _ => &[],
    }
}

/// Returns the names by which [`list_owners`] refers to an object. The first is its UID.
pub(super) fn list_identities(key: &ObjectKey<'_>, value: &Value) -> Vec<String> {
    let ObjectKey { namespace, name, .. } = key;
    let templates =
        items(value, "spec.volumeClaimTemplates").iter().filter(|_| key.is("statefulsets"));
    let claims =
        templates.map(|it| format!("claims {namespace}/{}-{name}", object::text(it, "name")));
    let own =
        [object::text(value, "uid").to_owned(), format!("{}/{namespace}/{name}", key.resource())];
    own.into_iter().chain(claims).collect()
}

/// Names the objects whose deletion takes an object along, with or without an owner reference. A
/// claim also belongs to the StatefulSet that would replace it with an empty one.
pub(super) fn list_owners(key: &ObjectKey<'_>, value: &Value) -> Vec<String> {
    let ObjectKey { namespace, name, .. } = key;
    let account = value["metadata"]["annotations"]["kubernetes.io/service-account.uid"].as_str();
    let definition =
        || format!("customresourcedefinitions.apiextensions.k8s.io//{}", key.resource());
    let claims = name
        .rsplit_once('-')
        .filter(|(_, ordinal)| key.is("persistentvolumeclaims") && ordinal.parse::<u32>().is_ok());
    let implied = [
        claims.map(|(prefix, _)| format!("claims {namespace}/{prefix}")),
        (!namespace.is_empty()).then(|| format!("namespaces//{namespace}")),
        key.built_in.is_none().then(definition),
        key.is("endpoints").then(|| format!("services/{namespace}/{name}")),
        account.filter(|_| key.is("secrets")).map(str::to_owned),
    ];
    let named =
        items(value, "metadata.ownerReferences").iter().map(|it| text(it, "uid").to_owned());
    named.chain(implied.into_iter().flatten()).filter(|it| !it.is_empty()).collect()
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

/// Returns whether an undeletion waits until a dependent is gone. A Job would count the pods that
/// are still being deleted as failures.
pub(super) fn must_be_gone(key: &ObjectKey<'_>, value: &Value) -> bool {
    find_reason_to_skip(key, value).is_none()
        || items(value, "metadata.ownerReferences").iter().any(|owner| owner["kind"] == "Job")
}

pub(super) fn find_reason_to_skip(key: &ObjectKey<'_>, value: &Value) -> Option<&'static str> {
    match key.built_in?.plural() {
        "pods" if matches!(text(value, "status.phase"), "Succeeded" | "Failed") => {
            Some("it had finished, and would run again")
        }
        "pods" | "endpointslices" if has_controller(value) => {
            Some("its controller creates it again")
        }
        "configmaps" if key.name == "kube-root-ca.crt" => Some("its controller creates it again"),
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
    if key.group == "apps"
        && let Some(status) = value.get_mut("status").and_then(Value::as_object_mut)
    {
        // These fields identify the revisions of a rollout.
        status.retain(|name, _| name.ends_with("Revision") || name == "collisionCount");
    } else if key.built_in.is_some() && key.group != "batch" {
        remove(value, &["status"]);
    }
    let note = match key.built_in.map(|resource| resource.plural()) {
        Some("persistentvolumeclaims") => return prepare_claim(registry, value).await,
        Some("pods") => {
            // A kubelet does not start a UID again that it has stopped.
            value["metadata"]["uid"] = registry.seams().uid().into();
            value["metadata"]["creationTimestamp"] = registry.seams().now_text().into();
            remove(&mut value["spec"], &["nodeName", "ephemeralContainers"]);
            "it starts as a new pod, without its former files and logs"
        }
        Some("jobs")
            if !items(value, "status.conditions")
                .iter()
                .any(|it| matches!(text(it, "type"), "Complete" | "Failed")) =>
        {
            // The time in which it was deleted must not count against its deadline. Kubernetes'
            // controller writes a new start time only together with a count that has changed.
            remove(&mut value["status"], &["startTime", "active", "ready", "terminating"]);
            uncount_orphans(registry, key, value).await?;
            "this version had not finished, so it runs again"
        }
        Some("jobs") if !value["spec"]["ttlSecondsAfterFinished"].is_null() => {
            "it is deleted again if its ttlSecondsAfterFinished is over"
        }
        Some("jobs") if has_controller(value) => {
            "it is deleted again if it exceeds its owner's history limit"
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

/// Takes the pods that a Job has left behind out of its counts. It adopts and counts them again.
async fn uncount_orphans(
    registry: &Registry,
    key: &ObjectKey<'_>,
    job: &mut Value,
) -> Result<(), Status> {
    if job["status"]["succeeded"].is_null() && job["status"]["failed"].is_null() {
        return Ok(());
    }
    let selector = read_selector(job);
    let pods = registry.list_cached(("", "v1", "pods"), Some(key.namespace)).await?;
    let is_orphan = |pod: &&Value| {
        selector.matches(&pod["metadata"]["labels"])
            && !has_controller(pod)
            && !object::is_deleting(pod)
    };
    let phases = Vec::from_iter(pods.iter().filter(is_orphan).map(|pod| text(pod, "status.phase")));
    for (field, phase) in [("succeeded", "Succeeded"), ("failed", "Failed")] {
        let orphans = phases.iter().filter(|it| **it == phase).count() as u64;
        if let Some(count) = job["status"][field].as_u64() {
            job["status"][field] = count.saturating_sub(orphans).into();
        }
    }
    Ok(())
}

/// Returns the selector of a workload. An invalid selector matches nothing.
pub(super) fn read_selector(workload: &Value) -> LabelSelector {
    LabelSelector::from_object(&workload["spec"]["selector"]).unwrap_or(LabelSelector::nothing())
}

fn has_controller(value: &Value) -> bool {
    items(value, "metadata.ownerReferences").iter().any(|it| it["controller"] == true)
}

async fn prepare_claim(registry: &Registry, claim: &mut Value) -> Result<String, Status> {
    let name = text(claim, "spec.volumeName").to_owned();
    if name.is_empty()
        || claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"].is_null()
    {
        return Ok(String::new());
    }
    let volume = registry.get_referenced(("", "v1", "persistentvolumes"), "", &name).await?;
    let loss = match volume.as_ref().map(|it| (it, &it["spec"]["claimRef"])) {
        None => Some("was deleted, and its contents do not come back"),
        Some((_, holder))
            if ["uid", "name", "namespace"]
                .iter()
                .any(|it| !["", object::text(claim, it)].contains(&text(holder, it))) =>
        {
            Some("belongs to another claim now")
        }
        Some((volume, holder))
            if object::is_deleting(volume)
                || (is_erased_on_release(volume)
                    && !text(holder, "uid").is_empty()
                    && text(volume, "status.phase") != "Failed") =>
        {
            Some("is being erased, and its contents do not come back")
        }
        Some(_) => None,
    };
    let Some(note) = loss else {
        // The claim is bound again, in case the volume's reference to it was cleared.
        remove(&mut claim["metadata"]["annotations"], &["pv.kubernetes.io/bind-completed"]);
        // Admission would give a claim without a class today's default, which its volume lacks.
        if text(claim, "spec.storageClassName").is_empty()
            && claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].is_null()
        {
            claim["spec"]["storageClassName"] = "".into();
        }
        return Ok(format!("it gets the volume {name} back, with its contents"));
    };
    if let Some(annotations) = claim["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|name, _| !BINDING_ANNOTATIONS.iter().any(|it| name.starts_with(it)));
    }
    remove(&mut claim["spec"], &["volumeName"]);
    // The former UID would match the old volume, and give a new volume the same name.
    if volume.is_some() {
        claim["metadata"]["uid"] = registry.seams().uid().into();
    }
    Ok(format!("the volume {name} {note}: the claim needs a new volume"))
}

fn is_erased_on_release(volume: &Value) -> bool {
    text(volume, "spec.persistentVolumeReclaimPolicy") != "Retain"
}

/// The cluster IPs and node ports that the Services of an undeletion had.
#[derive(Default)]
pub(super) struct FormerAddresses {
    ips: BTreeSet<String>,
    ports: BTreeSet<u16>,
}

impl FormerAddresses {
    pub(super) fn add(&mut self, service: &Value) {
        let ServiceAddresses { addresses, ports } = ServiceAddresses::of(service);
        self.ips.extend(addresses);
        self.ports.extend(ports);
    }

    /// Replaces each node port of a Service that is not available, and returns a note if there is
    /// any. The allocator is not left to choose, because it could take another former port.
    pub(super) async fn replace_ports(
        &self,
        registry: &Registry,
        services: &ServedResource,
        service: &mut Value,
    ) -> Result<Option<String>, Status> {
        let mut lost = ServiceAddresses::of(service).ports;
        if lost.is_empty() {
            return Ok(None);
        }
        let (range, (taken, _)) = (registry.node_ports(), taken_ports(registry, services).await?);
        let own = lost.clone();
        lost.retain(|port| taken.contains(port) || !range.ports().contains(port));
        let free = range.candidates(registry.seams().entropy.next()).filter(|port| {
            !taken.contains(port) && !own.contains(port) && !self.ports.contains(port)
        });
        let new = BTreeMap::from_iter(lost.into_iter().map(u64::from).zip(free));
        let replace = |port: Option<&mut Value>| {
            if let Some(port) = port
                && let Some(new) = port.as_u64().and_then(|old| new.get(&old))
            {
                *port = (*new).into();
            }
        };
        replace(service["spec"].get_mut("healthCheckNodePort"));
        let entries = service["spec"].get_mut("ports").and_then(Value::as_array_mut);
        entries.into_iter().flatten().for_each(|entry| replace(entry.get_mut("nodePort")));
        let old = Vec::from_iter(new.keys().map(u64::to_string)).join(", ");
        Ok((!new.is_empty()).then(|| format!("it has new node ports in place of {old}")))
    }

    /// Replaces each cluster IP of a Service that is taken, which a dry run would not notice, and
    /// returns a note if there is any.
    pub(super) async fn replace_ips(
        &self,
        registry: &Registry,
        service: &mut Value,
    ) -> Result<Option<String>, Status> {
        let claims = registry.resource("networking.k8s.io", "v1", "ipaddresses");
        let (Some(claims), Some(ranges)) = (claims, registry.service_ranges()) else {
            return Ok(None);
        };
        let (spec, mut note) = (&mut service["spec"], None);
        'former: for (at, old) in items(spec, "clusterIPs").to_vec().iter().enumerate() {
            let old = old.as_str().unwrap_or_default();
            let Some(range) = IpFamily::of_text(old).and_then(|it| ranges.get(it)) else {
                continue;
            };
            if registry.get_latest(&claims, "", old).await?.is_none() {
                continue;
            }
            note = Some(NEW_IP.to_owned());
            for new in range.candidates(registry.seams().entropy.next()).take(ADDRESSES_TRIED_MAX) {
                let new = new.to_string();
                if !self.ips.contains(&new)
                    && registry.get_latest(&claims, "", &new).await?.is_none()
                {
                    spec["clusterIPs"][at] = new.into();
                    spec["clusterIP"] = spec["clusterIPs"][0].clone();
                    continue 'former;
                }
            }
            remove(spec, &["clusterIP", "clusterIPs"]);
            break;
        }
        Ok(note)
    }
}

/// Leaves the cluster IPs of a Service to the allocator if `error` rejects them, as it does outside
/// today's ranges. Returns a note unless nothing changes.
pub(super) fn give_up_ips(service: &mut Value, error: &Status) -> Option<String> {
    let causes = &error.details.as_ref().filter(|_| error.reason == Reason::Invalid)?.causes;
    let is_rejected = causes.iter().any(|it| it.field.starts_with("spec.clusterIP"));
    (is_rejected && remove(&mut service["spec"], &["clusterIP", "clusterIPs"]))
        .then(|| NEW_IP.to_owned())
}

/// Removes fields, and returns whether there was any.
fn remove(map: &mut Value, fields: &[&str]) -> bool {
    map.as_object_mut()
        .is_some_and(|map| fields.iter().filter_map(|it| map.remove(*it)).count() > 0)
}
