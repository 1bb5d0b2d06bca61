//! Attaches the disks of pods to their nodes, and detaches the disks that no pod needs.
//!
//! A VolumeAttachment requests the attach from a CSI driver; the kubelet reads
//! `status.volumesAttached`.
//!
//! Invariants: an exclusive disk is requested for a second node only after the server has confirmed
//! that its first attachment is gone. A disk is removed from the node's status before it is
//! detached, and not while the node has it mounted, unless the node is lost or out of service. The
//! in-memory state is rebuilt at startup from nodes and attachments.

mod attaching;
mod detaching;
mod disk;
mod inline;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{
    all_synced, on_change, queue_all, queue_changes, reconcile_keys,
};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::Informer;
use controller_runtime::informer::lookup::{Lookup, both_states};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_controlled_by;
use controller_runtime::objects::pods::node_name;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::VolumeSettings;
use super::fields::{ClaimFields, VolumeFields};
use super::pod_claims::{claim_key, claim_names, has_stopped, volumes_of};
use disk::{AttachableDisk, DiskId};

/// The annotation on nodes whose kubelet leaves attaching to this controller.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// Runs the attach/detach controller until shutdown.
pub async fn run(context: Context, settings: VolumeSettings) {
    let pods = context.informer();
    let it = Arc::new(DiskAttacher {
        client: context.client.clone(),
        recorder: context.recorder("attachdetach-controller"),
        forces_detach: settings.forces_detach,
        pods_by_claim: Lookup::new(&pods, claim_names),
        pods,
        nodes: context.informer(),
        claims: context.informer(),
        volumes: context.informer(),
        drivers: context.informer(),
        attachments: context.informer(),
        disks_by_node: Mutex::default(),
        nodes_by_disk: Mutex::default(),
        queue: Queue::new(),
    });
    if !all_synced!(context, it.pods, it.nodes, it.claims, it.volumes, it.drivers, it.attachments) {
        return;
    }
    it.recover();
    it.subscribe();
    let (name, workers) = ("persistentvolume-attach-detach", context.workers);
    reconcile_keys(&context, name, workers, &it.queue, &it, |it, key| it.reconcile(key).boxed())
        .await;
}

struct DiskAttacher {
    client: Client,
    recorder: Recorder,
    forces_detach: bool,
    pods: Informer<Pod>,
    pods_by_claim: Lookup<Pod>,
    nodes: Informer<Node>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    drivers: Informer<CSIDriver>,
    attachments: Informer<VolumeAttachment>,
    /// The disks of each node. A worker removes its node's entry while it reconciles the node.
    disks_by_node: Mutex<HashMap<String, NodeDisks>>,
    nodes_by_disk: Mutex<HashMap<DiskId, DiskNodes>>,
    /// The keys of the nodes to reconcile.
    queue: Queue<ObjectKey>,
}

/// The disks that are or may be attached to a node.
type NodeDisks = BTreeMap<DiskId, DiskState>;

#[derive(Debug)]
struct DiskState {
    stage: DiskStage,
    /// The time since which no pod on the node has needed the disk.
    unused_since: Option<Instant>,
    /// Whether the node last reported the disk as mounted. This value is used after the node is
    /// deleted.
    is_mounted: bool,
    /// The keys and UIDs of the pods that last needed the disk.
    users: Vec<(ObjectKey, Option<String>)>,
}

impl DiskState {
    fn new(stage: DiskStage) -> Self {
        Self { stage, unused_since: None, is_mounted: false, users: Vec::new() }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum DiskStage {
    /// The attach is in progress. The pods get a warning at `deadline` if the driver has not
    /// responded.
    Attaching {
        deadline: Option<Instant>,
    },
    Attached {
        device_path: String,
    },
    Detaching,
}

#[derive(Debug, Default)]
struct DiskNodes {
    holding: BTreeSet<String>,
    /// The nodes that wait for the disk. They are queued when another node releases it.
    waiting: BTreeSet<String>,
}

/// A disk and the pods of one node that need it.
struct DiskDemand {
    disk: AttachableDisk,
    pods: Vec<Arc<Pod>>,
}

impl DiskAttacher {
    fn recover(&self) {
        let note = |node: &str, id: DiskId, stage| {
            self.nodes_by_disk.lock().entry(id.clone()).or_default().holding.insert(node.into());
            let state = DiskState::new(stage);
            self.disks_by_node.lock().entry(node.into()).or_default().insert(id, state);
        };
        for attachment in self.attachments.list() {
            let name = attachment.spec.source.persistent_volume_name.as_ref();
            let volume = name.and_then(|name| self.volumes.get(&ObjectKey::new("", name)));
            let spec = attachment.spec.source.inline_volume_spec.clone();
            let volume =
                volume.unwrap_or_else(|| PersistentVolume { spec, ..Default::default() }.into());
            if let Some(disk) = AttachableDisk::from_persistent_volume(&volume) {
                note(&attachment.spec.node_name, disk.id, DiskStage::Attaching { deadline: None });
            }
        }
        for node in self.nodes.list() {
            for (id, path) in published(&node) {
                let stage = DiskStage::Attached { device_path: path.to_owned() };
                note(&node.name_any(), DiskId(id.to_owned()), stage);
            }
        }
    }

    fn subscribe(self: &Arc<Self>) {
        queue_changes(&self.nodes, &self.queue, |_| true);
        on_change(&self.pods, self, |it, change| {
            both_states(change).for_each(|pod| it.queue_node_of(pod))
        });
        on_change(&self.attachments, self, |it, change| {
            it.queue.add(ObjectKey::new("", &change.object().spec.node_name));
        });
        on_change(&self.claims, self, |it, change| {
            it.queue_users(&ObjectKey::of(&**change.object()))
        });
        on_change(&self.volumes, self, |it, change| {
            change.object().claim_key().iter().for_each(|claim| it.queue_users(claim));
        });
        on_change(&self.drivers, self, |it, _| queue_all(&it.queue, it.nodes.list()));
    }

    fn queue_users(&self, claim: &ObjectKey) {
        self.pods_by_claim.get(&claim.to_string()).iter().for_each(|pod| self.queue_node_of(pod));
    }

    fn queue_node_of(&self, pod: &Pod) {
        let may_be_disk = |it: &Volume| {
            claim_key(pod, it).is_some() || AttachableDisk::from_inline_volume(it).is_some()
        };
        if let Some(node) = node_name(pod).filter(|_| volumes_of(pod).iter().any(may_be_disk)) {
            self.queue.add(ObjectKey::new("", node));
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let mut disks = self.disks_by_node.lock().remove(&key.name).unwrap_or_default();
        let result = self.advance(key, &mut disks).await;
        if !disks.is_empty() {
            self.disks_by_node.lock().insert(key.name.clone(), disks);
        }
        result
    }

    /// Attaches and detaches the disks of one node. A failure for one disk does not block the other
    /// disks.
    async fn advance(&self, key: &ObjectKey, disks: &mut NodeDisks) -> ReconcileResult {
        let node = self.nodes.try_get(key)?;
        let is_managed = node.as_ref().is_none_or(|node| node.annotations().contains_key(MANAGED));
        if disks.is_empty() && (node.is_none() || !is_managed) {
            return Ok(None);
        }
        let demands = self.demands(&key.name);
        let mut result = Ok(());
        for demand in demands.values().filter(|_| is_managed) {
            result = result.and(self.attach(key, demand, disks).await);
        }
        let leaving = self.ready_to_detach(key, node.as_deref(), &demands, disks);
        if let Some(node) = node.filter(|_| !disks.is_empty()) {
            self.publish(&node, disks, &leaving).await?;
        } else if !leaving.is_empty()
            && Api::<Node>::all(self.client.clone()).get_opt(&key.name).await?.is_some()
        {
            // The node has registered again, and may have mounted the disks.
            return Err(Error::Behind(key.to_string()));
        }
        result.and(self.detach(&key.name, &leaving, disks).await).map(|()| None)
    }

    fn demands(&self, node: &str) -> BTreeMap<DiskId, DiskDemand> {
        let mut demands = BTreeMap::new();
        for pod in self.pods.indexed(node).iter().filter(|pod| !has_stopped(pod)) {
            for disk in volumes_of(pod).iter().filter_map(|volume| self.disk_of(pod, volume)) {
                let entry = demands.entry(disk.id.clone());
                entry.or_insert(DiskDemand { disk, pods: Vec::new() }).pods.push(pod.clone());
            }
        }
        demands
    }

    fn disk_of(&self, pod: &Pod, volume: &Volume) -> Option<AttachableDisk> {
        let Some(key) = claim_key(pod, volume) else {
            return AttachableDisk::from_inline_volume(volume)
                .filter(|it| self.needs_attachment(&it.id));
        };
        let claim = self.claims.get(&key).filter(|claim| claim.phase() == "Bound")?;
        if volume.ephemeral.is_some() && !is_controlled_by(&claim.metadata, pod) {
            return None;
        }
        let volume = self.volumes.get(&claim.volume_key()?).filter(|it| it.is_bound_to(&claim))?;
        let disk = AttachableDisk::from_persistent_volume(&volume)?;
        self.needs_attachment(&disk.id).then_some(disk)
    }

    fn needs_attachment(&self, disk: &DiskId) -> bool {
        let driver = disk.csi().and_then(|(name, _)| self.drivers.get(&ObjectKey::new("", name)));
        driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
    }

    /// Publishes the disks that the kubelet may mount in the node's status. Always writes before a
    /// detach: the resource version check then proves that the node has not started to use the disk
    /// in the meantime.
    async fn publish(
        &self,
        node: &Node,
        disks: &NodeDisks,
        leaving: &[DiskId],
    ) -> Result<(), Error> {
        let staying = disks.iter().filter(|(id, _)| !leaving.contains(id));
        let attached: BTreeMap<_, _> = staying
            .filter_map(|(id, state)| match &state.stage {
                DiskStage::Attached { device_path } => Some((id.0.as_str(), device_path.as_str())),
                _ => None,
            })
            .collect();
        if leaving.is_empty() && attached == published(node) {
            return Ok(());
        }
        let entries = attached.iter().map(|(name, path)| json!({"name": name, "devicePath": path}));
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": node.resource_version()},
            "status": {"volumesAttached": entries.collect::<Vec<_>>()},
        }));
        let api = Api::<Node>::all(self.client.clone());
        api.patch_status(&node.name_any(), &PatchParams::default(), &patch).await?;
        Ok(())
    }
}

/// Returns the attached disks in a node's status, with their device paths.
fn published(node: &Node) -> BTreeMap<&str, &str> {
    let attached = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
    attached.map(|volume| (volume.name.as_str(), volume.device_path.as_str())).collect()
}
