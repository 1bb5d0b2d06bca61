//! The kinds that the scheduler reads, and the messages by which its loop learns of changes.

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::informer::{Change, Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use tokio::sync::mpsc::UnboundedSender;

use crate::framework::objects::ClusterObjects;
use crate::framework::placement::Placement;
use crate::queue::Trigger;
use crate::snapshot::VictimDeletion;
use crate::write_error::BindingError;

/// The channel to the scheduler loop. It is unbounded, because informers must not block. The loop
/// drains it before each scheduling decision.
pub(super) type SchedulerInbox = UnboundedSender<SchedulerInput>;

pub(super) enum SchedulerInput {
    Pod(Change<Pod>),
    Node(Change<Node>),
    Slice(Change<ResourceSlice>),
    DeviceClass(Change<DeviceClass>),
    TaintRule(Change<DeviceTaintRule>),
    ResourceClaim(ObjectKey),
    /// The initial lists of ResourceSlices, DeviceClasses, DeviceTaintRules and ResourceClaims have
    /// been sent, and so have the last allocations of an earlier leader.
    DevicesComplete,
    /// An object that plugins read directly from its informer has changed.
    Wake(Trigger),
    BindingEnd(Arc<Placement>, Result<(), BindingError>),
    /// The caches show what became of all writes to the placement's volumes and devices.
    WritesSettled(Arc<Placement>),
    /// A pod has tried to delete a victim. Both are named by UID.
    Preempted {
        preemptor: String,
        victim: String,
        deletion: VictimDeletion,
    },
    /// The scheduling failure of the pod with this UID has been written, so the pod can be parked.
    Park(String, Vec<Trigger>),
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
}

fn watch_devices(context: &Context, inbox: &SchedulerInbox) -> Informer<ResourceClaim> {
    forward(context, inbox, SchedulerInput::Slice);
    forward(context, inbox, SchedulerInput::DeviceClass);
    forward(context, inbox, SchedulerInput::TaintRule);
    forward::<ResourceClaim>(context, inbox, |change| {
        SchedulerInput::ResourceClaim(ObjectKey::of(&**change.object()))
    })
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
