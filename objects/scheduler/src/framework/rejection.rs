//! The reasons why a pod does not fit on a node, and the message that summarizes them for all
//! nodes. A [`Rejection`] corresponds to a `Status` of kube-scheduler that is not a success.
//!
//! Compat: the messages are those of kube-scheduler.

use std::collections::BTreeMap;

use controller_runtime::key::ObjectKey;

use crate::devices::error::AllocationError;

/// The result of a filter that a pod did not pass.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", Vec::from_iter(.reasons.iter().map(ToString::to_string)).join(", "))]
pub(crate) struct Rejection {
    pub(crate) kind: RejectionKind,
    pub(crate) reasons: Vec<RejectionReason>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RejectionKind {
    /// Other pods prevent the pod from fitting, so preemption may help.
    Occupied,
    /// The pod would not fit even if the node were empty.
    Unsuitable,
    /// The plugin failed with an error, which ends the scheduling attempt.
    Error,
}

/// One reason why a pod does not fit. The variants follow the order of the plugins.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum RejectionReason {
    #[error("node(s) were unschedulable")]
    NodeUnschedulable,
    #[error("node(s) had untolerated taint(s)")]
    UntoleratedTaint,
    #[error("pod affinity terms conflict")]
    AffinityTermsConflict,
    /// The pod's node affinity names other nodes, so no filter ran for this node.
    #[error("node(s) didn't satisfy plugin(s) [NodeAffinity]")]
    NodeNotNamed,
    #[error("node(s) didn't match scheduler-enforced node affinity")]
    EnforcedNodeAffinity,
    #[error("node(s) didn't match Pod's node affinity/selector")]
    NodeAffinity,
    #[error("node(s) didn't have free ports for the requested pod ports")]
    PortConflict,
    #[error("Too many pods")]
    TooManyPods,
    #[error("Insufficient {resource}")]
    Insufficient { resource: String },

    #[error("node(s) had no available disk")]
    DiskConflict,
    #[error(
        "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode \
         already in-use by another pod"
    )]
    ReadWriteOncePodConflict,
    #[error("{driver} CSI driver is not installed on the node")]
    DriverNotInstalled { driver: String },
    #[error("node(s) exceed max volume count")]
    TooManyVolumes,
    #[error("persistentvolumeclaim {claim:?} not found")]
    ClaimNotFound { claim: String },
    #[error(
        "waiting for ephemeral volume controller to create the persistentvolumeclaim {claim:?}"
    )]
    EphemeralClaimNotFound { claim: String },
    #[error("persistentvolumeclaim {claim:?} bound to non-existent persistentvolume {volume:?}")]
    ClaimLost { claim: String, volume: String },
    #[error("persistentvolumeclaim {claim:?} is being deleted")]
    ClaimBeingDeleted { claim: String },
    #[error("PVC {claim} was not created for pod {pod} (pod is not owner)")]
    ClaimNotOwned { claim: ObjectKey, pod: ObjectKey },
    #[error("pod has unbound immediate PersistentVolumeClaims")]
    UnboundImmediateClaim,
    #[error("node(s) didn't match PersistentVolume's node affinity")]
    VolumeNodeAffinity,
    #[error("node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)")]
    BoundVolumeMissing,
    #[error("node(s) didn't find available persistent volumes to bind")]
    NoVolumeToBind,
    #[error("node(s) did not have enough free storage")]
    NotEnoughStorage,
    #[error("PersistentVolumeClaim had no pv name and storageClass name")]
    ClaimWithoutClass,
    #[error("storageclass.storage.k8s.io {class:?} not found")]
    StorageClassNotFound { class: String },
    #[error("PersistentVolume had no name")]
    ClaimWithoutVolume,
    #[error("persistentvolume \"{volume}\" not found")]
    VolumeNotFound { volume: ObjectKey },
    #[error("node(s) had no available volume zone")]
    VolumeZoneConflict,

    #[error("node(s) didn't match pod topology spread constraints")]
    TopologySkew,
    #[error("node(s) didn't match pod topology spread constraints (missing required label)")]
    TopologyLabelMissing,
    #[error("node(s) didn't match pod affinity rules")]
    PodAffinity,
    #[error("node(s) didn't match pod anti-affinity rules")]
    PodAntiAffinity,
    #[error("node(s) didn't satisfy existing pods anti-affinity rules")]
    ExistingPodAntiAffinity,

    #[error("cannot schedule extended resource claim")]
    LeftoverResourceClaim,
    #[error("resourceclaim not available on the node")]
    ResourceClaimUnavailable,
    #[error("resourceclaim in use")]
    ResourceClaimInUse,
    #[error("resource claim {claim} is in the process of being allocated")]
    ResourceClaimPending { claim: ObjectKey },
    #[error(transparent)]
    Allocation(AllocationError),

    #[error("No preemption victims found for incoming pod")]
    NoVictims,
    #[error("Preemption is not helpful for scheduling")]
    PreemptionNotHelpful,
    #[error("node(s) didn't match Pod's required features")]
    MissingFeatures,
    /// An extender rejected the node with this message, which may be empty.
    #[error("{0}")]
    Extender(String),
}

impl Rejection {
    pub(crate) fn occupied(reason: RejectionReason) -> Self {
        Self { kind: RejectionKind::Occupied, reasons: vec![reason] }
    }

    pub(crate) fn unsuitable(reason: RejectionReason) -> Self {
        Self { kind: RejectionKind::Unsuitable, reasons: vec![reason] }
    }
}

impl From<AllocationError> for Rejection {
    fn from(error: AllocationError) -> Self {
        let kind = match error {
            AllocationError::NoDevices
            | AllocationError::InvalidPools
            | AllocationError::UnknownClass { .. } => RejectionKind::Unsuitable,
            _ => RejectionKind::Error,
        };
        Self { kind, reasons: vec![RejectionReason::Allocation(error)] }
    }
}

/// Returns a message of the form `0/3 nodes are available: 1 …, 2 ….` Nodes without a rejection are
/// counted under `default_reason`.
pub(crate) fn summary<'a>(
    nodes: usize,
    rejections: impl ExactSizeIterator<Item = &'a Rejection>,
    default_reason: Option<RejectionReason>,
) -> String {
    let others = nodes.saturating_sub(rejections.len());
    let mut counts = BTreeMap::from_iter(default_reason.map(|it| (it.to_string(), others)));
    for reason in rejections.flat_map(|rejection| &rejection.reasons) {
        *counts.entry(reason.to_string()).or_default() += 1;
    }
    counts.retain(|reason, count| *count > 0 && !reason.is_empty());
    let mut parts: Vec<_> = counts.iter().map(|(text, count)| format!(" {count} {text}")).collect();
    // Compat: the parts are sorted as text, so "10 …" comes before "2 …".
    parts.sort();
    let end = if parts.is_empty() { "" } else { "." };
    format!("0/{nodes} nodes are available:{}{end}", parts.join(","))
}
