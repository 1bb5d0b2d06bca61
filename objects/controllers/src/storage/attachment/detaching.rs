//! Detaches a disk from a node when it is safe to do so.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::error::Error;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::ResourceExt;
use kube::api::{DeleteParams, Preconditions};
use tokio::time::Instant;

use super::{DiskAttacher, DiskDemand, DiskId, DiskStage, NodeDisks};
use crate::storage::pod_claims::has_stopped;

/// How long to wait for a node that is not ready to unmount a disk before forcing the detach.
/// *Source*: kube-controller-manager 1.37.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(6 * 60);

impl DiskAttacher {
    /// Records which disks no pod needs, and returns the disks that may be detached now.
    pub(super) fn ready_to_detach(
        &self,
        key: &ObjectKey,
        node: Option<&Node>,
        demands: &BTreeMap<DiskId, DiskDemand>,
        disks: &mut NodeDisks,
    ) -> Vec<DiskId> {
        let mut ready = Vec::new();
        for (id, state) in disks.iter_mut().filter(|(_, it)| it.stage != DiskStage::Detaching) {
            state.is_mounted = node.map_or(state.is_mounted, |node| is_mounted(node, id));
            if let Some(demand) = demands.get(id) {
                state.users =
                    demand.pods.iter().map(|it| (ObjectKey::of(&**it), it.uid())).collect();
            }
            // A pod keeps its disk even if its claim or volume has been removed by force.
            let is_used = state.users.iter().any(|(pod, uid)| {
                self.pods.get(pod).is_some_and(|pod| pod.metadata.uid == *uid && !has_stopped(&pod))
            });
            if is_used && self.needs_attachment(id) {
                state.unused_since = None;
                continue;
            }
            let is_new = state.unused_since.is_none();
            let waited = state.unused_since.get_or_insert_with(Instant::now).elapsed();
            let is_overdue = self.forces_detach && waited >= UNMOUNT_TIMEOUT;
            // The machine of a deleted node may still run.
            let is_safe = node
                .map_or(is_overdue || !state.is_mounted, |node| may_detach(node, id, is_overdue));
            if is_safe {
                ready.push(id.clone());
            }
            if is_new {
                self.queue.add_after(key.clone(), UNMOUNT_TIMEOUT);
            }
        }
        ready
    }

    /// Starts detaching the disks in `leaving`, and forgets the disks whose attachments are gone.
    pub(super) async fn detach(
        &self,
        node: &str,
        leaving: &[DiskId],
        disks: &mut NodeDisks,
    ) -> Result<(), Error> {
        let mut detaching = Vec::new();
        for (id, state) in disks.iter_mut() {
            if leaving.contains(id) || state.stage == DiskStage::Detaching {
                state.stage = DiskStage::Detaching;
                detaching.push(id.clone());
            }
        }
        let mut result = Ok(());
        for id in detaching {
            match self.remove_attachment(node, &id).await {
                Ok(true) => {
                    disks.remove(&id);
                    self.release(node, &id);
                }
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Deletes the VolumeAttachment. Returns whether it is gone from both the server and the
    /// informer.
    async fn remove_attachment(&self, node: &str, id: &DiskId) -> Result<bool, Error> {
        let Some(name) = id.attachment_name(node) else { return Ok(true) };
        let cached = self.attachments.get(&ObjectKey::new("", &name));
        if cached.as_ref().is_some_and(|attachment| is_being_deleted(&attachment.metadata)) {
            return Ok(false);
        }
        let api = Api::<VolumeAttachment>::all(self.client.clone());
        let Some(live) = api.get_opt(&name).await? else { return Ok(cached.is_none()) };
        // The next attachment has the same name, and a late request must not delete it.
        let same = Preconditions { uid: live.uid(), resource_version: None };
        let deleted = api.delete(&name, &DeleteParams::default().preconditions(same)).await;
        api.ignore_if_gone(&live.metadata, deleted).await?;
        cached.map(|_| false).ok_or(Error::Behind(name))
    }

    fn release(&self, node: &str, id: &DiskId) {
        let mut all = self.nodes_by_disk.lock();
        let Some(nodes) = all.get_mut(id) else { return };
        nodes.holding.remove(node);
        nodes.waiting.iter().for_each(|other| self.queue.add(ObjectKey::new("", other)));
        // A new pod of the same node may have waited for the detach.
        self.queue.add(ObjectKey::new("", node));
        if nodes.holding.is_empty() {
            all.remove(id);
        }
    }
}

fn is_mounted(node: &Node, id: &DiskId) -> bool {
    node.status.iter().flat_map(|status| &status.volumes_in_use).any(|names| names.contains(&id.0))
}

fn may_detach(node: &Node, id: &DiskId, is_overdue: bool) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !is_mounted(node, id)
        || taints.any(|taint| taint.key == "node.kubernetes.io/out-of-service")
        || (is_overdue && !conditions.any(|it| it.type_ == "Ready" && it.status == "True"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mounted_disk_is_detached_only_from_a_lost_or_out_of_service_node() {
        let allows = |mounted: &str, ready: &str, taint: &str, is_overdue| {
            let node = json!({
                "spec": {"taints": [{"key": format!("node.kubernetes.io/{taint}")}]},
                "status": {"volumesInUse": [mounted],
                    "conditions": [{"type": "Ready", "status": ready}]},
            });
            may_detach(&serde_json::from_value(node).unwrap(), &DiskId("a".into()), is_overdue)
        };
        assert!(allows("b", "True", "unschedulable", false));
        assert!(!allows("a", "True", "unschedulable", true));
        assert!(!allows("a", "Unknown", "unreachable", false));
        assert!(allows("a", "Unknown", "unreachable", true));
        assert!(allows("a", "Unknown", "out-of-service", false));
    }
}
