//! The stable identity of a StatefulSet's pod: its name, labels, hostname and volume claims.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use controller_runtime::objects::ownership::controller_reference;
use controller_runtime::objects::pods;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume,
};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::apps::history::REVISION_LABEL;
use crate::apps::workload::label;

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// Returns the range of ordinals that should have a pod.
pub(super) fn ordinals(set: &StatefulSet) -> Range<i64> {
    let start = i64::from(set.spec.ordinals.as_ref().and_then(|it| it.start).unwrap_or(0));
    start..start + i64::from(set.spec.replicas.unwrap_or(1))
}

/// Parses the ordinal from the pod's name. Returns `None` if the name is not a valid pod name for
/// this StatefulSet.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i64> {
    let (prefix, digits) = pod.metadata.name.as_ref()?.rsplit_once('-')?;
    let is_padded = digits.len() > 1 && digits.starts_with('0');
    digits.parse().ok().filter(|_| !is_padded && set.metadata.name.as_deref() == Some(prefix))
}

pub(super) fn new_pod(
    set: &StatefulSet,
    ordinal: i64,
    template: &PodTemplateSpec,
    revision: &str,
) -> Pod {
    let name = format!("{}-{ordinal}", set.name_any());
    let mut pod = pods::from_template(set, controller_reference(set), template);
    pod.metadata.name = Some(name.clone());
    pod.labels_mut().extend([
        (NAME_LABEL.to_owned(), name.clone()),
        (INDEX_LABEL.to_owned(), ordinal.to_string()),
        (REVISION_LABEL.to_owned(), revision.to_owned()),
    ]);
    let volumes = volumes_with_claims(set, &pod);
    let spec = pod.spec.get_or_insert_default();
    spec.volumes = Some(volumes);
    spec.hostname = Some(name);
    spec.subdomain = set.spec.service_name.clone();
    pod
}

/// Returns the merge patch that restores the identity of an adopted or edited pod, or `None` if the
/// identity is intact. The server rejects a patch that changes volumes, and the resulting event
/// shows the user that the pod must be deleted.
pub(super) fn repair_patch(set: &StatefulSet, pod: &Pod) -> Option<Value> {
    let by_name: HashMap<_, _> = volumes(pod).iter().map(|it| (&it.name, it)).collect();
    let has_claims = claim_templates(set).iter().all(|template| {
        let volume = by_name.get(&template.name_any());
        let source = volume.and_then(|volume| volume.persistent_volume_claim.as_ref());
        source.is_some_and(|source| source.claim_name == claim_name(template, pod))
    });
    if has_claims && label(&pod.metadata, NAME_LABEL) == pod.name_any() {
        return None;
    }
    let labels = json!({NAME_LABEL: pod.name_any(), INDEX_LABEL: ordinal(set, pod)?.to_string()});
    let mut patch = json!({"metadata": {"uid": pod.uid(), "labels": labels}});
    if !has_claims {
        patch["spec"] = json!({"volumes": volumes_with_claims(set, pod)});
    }
    Some(patch)
}

pub(super) fn claim_templates(set: &StatefulSet) -> &[PersistentVolumeClaim] {
    set.spec.volume_claim_templates.as_deref().unwrap_or_default()
}

pub(super) fn claim_name(template: &PersistentVolumeClaim, pod: &Pod) -> String {
    format!("{}-{}", template.name_any(), pod.name_any())
}

fn volumes(pod: &Pod) -> &[Volume] {
    pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default()
}

/// Returns the pod's volumes plus one volume per claim template. A claim template replaces the
/// pod's volume of the same name.
fn volumes_with_claims(set: &StatefulSet, pod: &Pod) -> Vec<Volume> {
    let claims = claim_templates(set).iter().map(|template| Volume {
        name: template.name_any(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim_name(template, pod),
            read_only: None,
        }),
        ..Volume::default()
    });
    let mut names = HashSet::new();
    let all = claims.chain(volumes(pod).iter().cloned());
    all.filter(|volume| names.insert(volume.name.clone())).collect()
}
