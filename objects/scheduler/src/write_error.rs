//! The errors that can occur while the scheduler writes a decision to the API server. Their
//! messages appear in the pod's `PodScheduled` condition.

use controller_runtime::error::{is_conflict, is_rejected, message_of};
use controller_runtime::key::ObjectKey;
use controller_runtime::leader::LeaseLost;
use controller_runtime::objects::claims::DeviceBindingError;

use crate::framework::extender::ExtenderError;

/// The step at which the binding of a pod failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BindingError {
    #[error("running PreBind plugin \"VolumeBinding\": {0}")]
    VolumeWrite(WriteError),
    #[error("running PreBind plugin \"VolumeBinding\": binding volumes: {0}")]
    VolumeWait(WriteError),
    #[error("running PreBind plugin \"VolumeBinding\": {}", WriteError::Aborted)]
    VolumeWaitAborted,
    #[error("running PreBind plugin \"DynamicResources\": {0}")]
    Devices(WriteError),
    #[error(transparent)]
    Extender(#[from] ExtenderError),
    #[error(transparent)]
    LeaseLost(#[from] LeaseLost),
    #[error("running Bind plugin \"DefaultBinder\": {}", message_of(.error))]
    Bind { error: kube::Error, follows_extender: bool },
    #[error("the binding panicked")]
    Panicked,
}

impl BindingError {
    /// Returns whether the pod may be bound despite the error, now or later. An extender reports
    /// only text, so none of its errors proves the opposite.
    pub(crate) fn may_be_bound(&self) -> bool {
        match self {
            Self::VolumeWrite(_) | Self::VolumeWait(_) | Self::Devices(_) => false,
            Self::VolumeWaitAborted => false,
            Self::Bind { error, follows_extender } => {
                *follows_extender || is_conflict(error) || !is_rejected(error)
            }
            Self::Extender(_) | Self::LeaseLost(_) | Self::Panicked => true,
        }
    }
}

/// The reason why a write failed, or why the wait for its effect ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("{}", message_of(.0))]
    Api(#[from] kube::Error),
    /// The patch may still take effect, for as long as the object has this resource version.
    #[error("{}", message_of(.error))]
    Unknown { error: Box<kube::Error>, version: u64 },
    /// The object was replaced, or every attempt to write it ended in a conflict.
    #[error("{kind} {name:?} has been modified in the meantime")]
    Modified { kind: String, name: String },
    #[error("context deadline exceeded")]
    Timeout,
    #[error("device binding timeout: context deadline exceeded")]
    DeviceTimeout,
    #[error("preempted by DefaultPreemption")]
    Aborted,
    #[error("the report panicked")]
    ReportPanicked,

    #[error("pod does not exist any more: pod {pod:?} not found")]
    PodDeleted { pod: String },
    #[error("pv {volume:?} is bound to another claim")]
    VolumeTaken { volume: String },
    #[error("PVC {claim:?} is provisioned for node {node:?}")]
    OtherNodeSelected { claim: String, node: String },
    #[error("failed to get node {node:?}: node {node:?} not found")]
    NodeNotFound { node: String },
    #[error("failed to check {step}: {resource} \"{key}\" not found")]
    NotFound { step: &'static str, resource: &'static str, key: ObjectKey },
    #[error("ClaimRef got reset for pv {volume:?}")]
    ClaimRefReset { volume: String },
    #[error("provisioning failed for PVC {claim:?}")]
    ProvisioningFailed { claim: String },
    #[error(
        "pv {volume:?} node affinity doesn't match node {node:?}: no matching NodeSelectorTerms"
    )]
    VolumeUnreachable { volume: String, node: String },

    #[error("claim {0} got deleted in the meantime")]
    ClaimDeleted(ObjectKey),
    #[error("claim {0} got allocated elsewhere in the meantime")]
    ClaimAllocated(ObjectKey),
    #[error("claim {0} got deallocated elsewhere in the meantime")]
    ClaimDeallocated(ObjectKey),
    #[error(transparent)]
    DeviceBinding(#[from] DeviceBindingError),
}
