//! The kinds that the scheduler reads, and the messages by which its loop learns of changes.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
};
use tokio::sync::mpsc::UnboundedSender;

use super::binding::Placement;
use super::queue::Trigger;
use crate::runtime::context::Context;
use crate::runtime::informer::{Change, Informer, InformerKind};
use crate::runtime::key::ObjectKey;

/// Unbounded, as informers must not wait. The loop empties it before each decision.
pub(super) type SchedulerInbox = UnboundedSender<SchedulerInput>;

pub(super) enum SchedulerInput {
    Pod(Change<Pod>),
    Node(Change<Node>),
    Slice(Change<ResourceSlice>),
    DeviceClass(Change<DeviceClass>),
    TaintRule(Change<DeviceTaintRule>),
    ResourceClaim(ObjectKey),
    /// The first lists of the four kinds above have been sent.
    DevicesComplete,
    /// An object changed that plugins read from its informer.
    Wake(Trigger),
    BindingEnd(Arc<Placement>, Result<(), String>),
    /// The failure of the pod with this uid is written.
    Park(String, Vec<Trigger>),
}

pub(crate) struct ClusterObjects {
    pub(crate) pods: Informer<Pod>,
    pub(crate) nodes: Informer<Node>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) services: Informer<Service>,
    pub(crate) replica_sets: Informer<ReplicaSet>,
    pub(crate) stateful_sets: Informer<StatefulSet>,
    pub(crate) replication_controllers: Informer<ReplicationController>,
    pub(crate) budgets: Informer<PodDisruptionBudget>,
    pub(crate) claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) storage_classes: Informer<StorageClass>,
    pub(crate) csi_nodes: Informer<CSINode>,
    pub(crate) csi_drivers: Informer<CSIDriver>,
    pub(crate) capacities: Informer<CSIStorageCapacity>,
    pub(crate) attachments: Informer<VolumeAttachment>,
    pub(crate) resource_claims: Informer<ResourceClaim>,
}

impl ClusterObjects {
    pub(super) fn watch(context: &Context, inbox: &SchedulerInbox) -> Self {
        use SchedulerInput::Wake;
        Self {
            pods: forward(context, inbox, SchedulerInput::Pod),
            nodes: forward(context, inbox, SchedulerInput::Node),
            namespaces: forward(context, inbox, |_| Wake(Trigger::Topology)),
            services: context.informer(),
            replica_sets: context.informer(),
            stateful_sets: context.informer(),
            replication_controllers: context.informer(),
            budgets: context.informer(),
            claims: forward(context, inbox, |_| Wake(Trigger::Storage)),
            volumes: forward(context, inbox, |_| Wake(Trigger::Storage)),
            storage_classes: forward(context, inbox, |_| Wake(Trigger::Storage)),
            csi_nodes: forward(context, inbox, |_| Wake(Trigger::Storage)),
            csi_drivers: forward(context, inbox, |_| Wake(Trigger::Storage)),
            capacities: forward(context, inbox, |_| Wake(Trigger::Storage)),
            attachments: forward(context, inbox, |_| Wake(Trigger::Storage)),
            resource_claims: watch_devices(context, inbox),
        }
    }

    /// Waits for all but the kinds of devices. A server may not have these, and only pods with
    /// claims need them.
    pub(super) async fn synced(&self) {
        self.pods.synced().await;
        self.nodes.synced().await;
        self.namespaces.synced().await;
        self.services.synced().await;
        self.replica_sets.synced().await;
        self.stateful_sets.synced().await;
        self.replication_controllers.synced().await;
        self.budgets.synced().await;
        self.claims.synced().await;
        self.volumes.synced().await;
        self.storage_classes.synced().await;
        self.csi_nodes.synced().await;
        self.csi_drivers.synced().await;
        self.capacities.synced().await;
        self.attachments.synced().await;
    }
}

fn watch_devices(context: &Context, inbox: &SchedulerInbox) -> Informer<ResourceClaim> {
    let slices = forward(context, inbox, SchedulerInput::Slice);
    let classes = forward(context, inbox, SchedulerInput::DeviceClass);
    let rules = forward(context, inbox, SchedulerInput::TaintRule);
    let claims = forward::<ResourceClaim>(context, inbox, |change| {
        SchedulerInput::ResourceClaim(ObjectKey::of(&**change.object()))
    });
    let inbox = inbox.clone();
    context.tasks.spawn(context.shutdown.clone().run_until_cancelled_owned(async move {
        tokio::join!(slices.synced(), classes.synced(), rules.synced(), claims.synced());
        let _ = inbox.send(SchedulerInput::DevicesComplete);
    }));
    context.informer()
}

fn forward<K: InformerKind>(
    context: &Context,
    inbox: &SchedulerInbox,
    input: fn(Change<K>) -> SchedulerInput,
) -> Informer<K> {
    let (informer, inbox) = (context.informer(), inbox.clone());
    // Sending fails only after shutdown.
    informer.subscribe(move |change| drop(inbox.send(input(change.clone()))));
    informer
}
