//! Attaches a disk to a node, and reports the progress to the node's pods.

use std::time::Duration;

use controller_runtime::api::requests::create;
use controller_runtime::error::{Error, is_already_exists, message_of};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::ResourceExt;
use tokio::time::Instant;

use super::{DiskAttacher, DiskDemand, DiskStage, DiskState, NodeDisks};

/// How long to wait for a CSI driver to attach a disk before the pods get a warning event.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(120);

impl DiskAttacher {
    pub(super) async fn attach(
        &self,
        node: &ObjectKey,
        demand: &DiskDemand,
        disks: &mut NodeDisks,
    ) -> Result<(), Error> {
        let id = &demand.disk.id;
        if !disks.contains_key(id) && !self.reserve(&node.name, demand) {
            return Ok(());
        }
        let fresh = DiskState::new(DiskStage::Attaching { deadline: None });
        let stage = &mut disks.entry(id.clone()).or_insert(fresh).stage;
        if *stage == DiskStage::Detaching {
            return Ok(());
        }
        let is_attached = self.ensure_attachment(&node.name, demand).await?;
        match (&*stage, is_attached) {
            (DiskStage::Attached { .. }, true) => {}
            (_, true) => {
                *stage = DiskStage::Attached { device_path: String::new() };
                let volume = &demand.disk.volume;
                let message = format!("AttachVolume.Attach succeeded for volume {volume:?} ");
                for pod in &demand.pods {
                    self.recorder.normal(&**pod, "SuccessfulAttachVolume", &message);
                }
            }
            (DiskStage::Attaching { deadline: Some(at) }, false) if Instant::now() < *at => {}
            (earlier, false) => {
                if matches!(earlier, DiskStage::Attaching { deadline: Some(_) }) {
                    let (driver, handle) = id.csi().unwrap_or_default();
                    let reason = format!(
                        "timed out waiting for external-attacher of {driver} CSI driver to attach \
                         volume {handle}"
                    );
                    self.report_failure(demand, &reason);
                }
                *stage = DiskStage::Attaching { deadline: Some(Instant::now() + DRIVER_TIMEOUT) };
                self.queue.add_after(node.clone(), DRIVER_TIMEOUT);
            }
        }
        Ok(())
    }

    /// Reserves the disk for the node. Returns false if the node must wait until another node
    /// releases the disk.
    fn reserve(&self, node: &str, demand: &DiskDemand) -> bool {
        let mut all = self.nodes_by_disk.lock();
        let nodes = all.entry(demand.disk.id.clone()).or_default();
        if !demand.disk.is_exclusive || nodes.holding.is_empty() {
            nodes.holding.insert(node.to_owned());
            return true;
        }
        if nodes.waiting.insert(node.to_owned()) {
            let others =
                nodes.holding.iter().filter_map(|it| self.demands(it).remove(&demand.disk.id));
            let users: Vec<_> =
                others.flat_map(|other| other.pods).map(|pod| ObjectKey::of(&*pod)).collect();
            for pod in &demand.pods {
                let (volume, reason) = (&demand.disk.volume, describe_users(pod, &users));
                let message =
                    format!("Waiting for detach for volume {volume:?} Volume is already {reason}");
                self.recorder.warning(&**pod, "FailedAttachVolume", message);
            }
        }
        false
    }

    /// Creates the VolumeAttachment if it is missing. Returns whether the disk is attached.
    async fn ensure_attachment(&self, node: &str, demand: &DiskDemand) -> Result<bool, Error> {
        let id = &demand.disk.id;
        let Some((name, (driver, _))) = id.attachment_name(node).zip(id.csi()) else {
            return Ok(true);
        };
        if let Some(attachment) = self.attachments.get(&ObjectKey::new("", &name)) {
            let status = attachment.status.clone().unwrap_or_default();
            if let Some(error) = status.attach_error.filter(|_| !status.attached) {
                self.report_failure(demand, &error.message.unwrap_or_default());
            }
            return Ok(status.attached && !is_being_deleted(&attachment.metadata));
        }
        let mut attachment = VolumeAttachment::default();
        attachment.metadata.name = Some(name);
        attachment.spec.attacher = driver.to_owned();
        attachment.spec.node_name = node.to_owned();
        match &demand.disk.inline_spec {
            Some(spec) => attachment.spec.source.inline_volume_spec = Some(spec.clone()),
            None => {
                attachment.spec.source.persistent_volume_name = Some(demand.disk.volume.clone())
            }
        }
        match create(&self.client, &attachment).await {
            Err(error) if !is_already_exists(&error) => {
                let reason =
                    format!("kubernetes.io/csi: attacher.Attach failed: {}", message_of(&error));
                self.report_failure(demand, &reason);
                Err(error.into())
            }
            _ => Ok(false),
        }
    }

    fn report_failure(&self, demand: &DiskDemand, reason: &str) {
        let message =
            format!("AttachVolume.Attach failed for volume {:?} : {reason}", demand.disk.volume);
        demand
            .pods
            .iter()
            .for_each(|pod| self.recorder.warning(&**pod, "FailedAttachVolume", &message));
    }
}

/// Describes the pods that use a disk. Pods in other namespaces are only counted, because the
/// reader of the event may not be allowed to see them.
fn describe_users(reader: &Pod, users: &[ObjectKey]) -> String {
    let namespace = reader.namespace().unwrap_or_default();
    let visible = users.iter().filter(|user| user.namespace == namespace);
    let names: Vec<_> = visible.map(|user| user.name.as_str()).collect();
    match (names.join(", ").as_str(), users.len() - names.len()) {
        ("", 0) => "exclusively attached to one node, waiting on detach before it can be attached \
                    to another node"
            .to_owned(),
        ("", hidden) => format!("used by {hidden} pod(s) in different namespaces"),
        (names, 0) => format!("used by pod(s) {names}"),
        (names, hidden) => {
            format!("used by pod(s) {names} and {hidden} pod(s) in different namespaces")
        }
    }
}
