//! The nodes that can use a PersistentVolume.

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::node_selector::selects_node;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume};
use kube::ResourceExt;

use super::objects::ClusterObjects;
use crate::snapshot::ZONE_LABEL;

pub(super) const REGION_LABEL: &str = "topology.kubernetes.io/region";
pub(super) const BETA_ZONE_LABEL: &str = "failure-domain.beta.kubernetes.io/zone";
pub(super) const BETA_REGION_LABEL: &str = "failure-domain.beta.kubernetes.io/region";
const MIGRATED_PLUGINS: &str = "storage.alpha.kubernetes.io/migrated-plugins";

/// Returns whether the node meets the volume's node affinity as it is written.
pub(super) fn is_reachable(volume: &PersistentVolume, node: &Node) -> bool {
    required_affinity(volume).is_none_or(|selector| selects_node(selector, node))
}

/// Returns whether the node can use a bound volume. Where a CSI driver has replaced the volume's
/// plugin, the zone is compared with that driver's label, because nodes may lack the old label.
pub(crate) fn is_attachable(
    objects: &ClusterObjects,
    volume: &PersistentVolume,
    node: &Node,
) -> bool {
    let Some(driver_label) = find_driver_label(objects, volume, node) else {
        return is_reachable(volume, node);
    };
    let mut selector = required_affinity(volume).cloned();
    let terms = selector.iter_mut().flat_map(|it| &mut it.node_selector_terms);
    let rules: Vec<_> = terms.flat_map(|it| it.match_expressions.iter_mut().flatten()).collect();
    let labels = [ZONE_LABEL, BETA_ZONE_LABEL];
    let in_affinity = labels.into_iter().find(|label| rules.iter().any(|it| it.key == *label));
    let in_labels = labels.into_iter().find(|label| volume.labels().contains_key(*label));
    let zone_label = in_affinity.or(in_labels).unwrap_or(ZONE_LABEL);
    for rule in rules {
        if rule.key == zone_label {
            rule.key = driver_label.to_owned();
        } else if rule.key == BETA_REGION_LABEL && zone_label == BETA_ZONE_LABEL {
            rule.key = REGION_LABEL.to_owned();
        }
    }
    let zones =
        volume.labels().get(zone_label).filter(|it| in_affinity.is_none() && !it.is_empty());
    let here = node.labels().get(driver_label).map(String::as_str);
    zones.is_none_or(|zones| zones.split("__").any(|zone| Some(zone) == here))
        && selector.is_none_or(|selector| selects_node(&selector, node))
}

/// Returns the zone label of the CSI driver that serves an in-tree volume on this node.
fn find_driver_label(
    objects: &ClusterObjects,
    volume: &PersistentVolume,
    node: &Node,
) -> Option<&'static str> {
    let spec = volume.spec.as_ref()?;
    let (plugin, label) = if spec.aws_elastic_block_store.is_some() {
        ("kubernetes.io/aws-ebs", "topology.ebs.csi.aws.com/zone")
    } else if spec.gce_persistent_disk.is_some() {
        ("kubernetes.io/gce-pd", "topology.gke.io/zone")
    } else if spec.cinder.is_some() {
        ("kubernetes.io/cinder", "topology.cinder.csi.openstack.org/zone")
    } else {
        return None;
    };
    let csi_node = objects.csi_nodes.get(&ObjectKey::of(node))?;
    csi_node.annotations().get(MIGRATED_PLUGINS)?.split(',').any(|it| it == plugin).then_some(label)
}

fn required_affinity(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()
}
