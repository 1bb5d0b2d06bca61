//! The two kinds that this controller serves. A ReplicationController is a ReplicaSet with a
//! simpler selector and without a count of terminating pods.

use std::borrow::Cow;

use k8s_openapi::api::apps::v1::{
    ReplicaSet, ReplicaSetCondition, ReplicaSetSpec, ReplicaSetStatus,
};
use k8s_openapi::api::core::v1::{
    ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};

use super::status::with_defaults;
use crate::apps::workload::Workload;

/// A kind that specifies a number of identical pods.
pub(super) trait ReplicaKind: Workload {
    fn as_replica_set(&self) -> Cow<'_, ReplicaSet>;

    /// Returns a copy with this status; `None` if the object already has that status.
    fn with_status(&self, status: ReplicaSetStatus) -> Option<Self>;
}

impl ReplicaKind for ReplicaSet {
    fn as_replica_set(&self) -> Cow<'_, ReplicaSet> {
        Cow::Borrowed(self)
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Option<Self> {
        (with_defaults(self.status.as_ref()) != status)
            .then(|| Self { status: Some(status), ..self.clone() })
    }
}

impl ReplicaKind for ReplicationController {
    fn as_replica_set(&self) -> Cow<'_, ReplicaSet> {
        let (spec, status) =
            (self.spec.clone().unwrap_or_default(), self.status.clone().unwrap_or_default());
        let conditions = status.conditions.into_iter().flatten().map(|it| ReplicaSetCondition {
            type_: Some(it.type_),
            status: Some(it.status),
            reason: it.reason,
            message: it.message,
            last_transition_time: it.last_transition_time,
        });
        Cow::Owned(ReplicaSet {
            metadata: self.metadata.clone(),
            spec: ReplicaSetSpec {
                replicas: spec.replicas,
                min_ready_seconds: spec.min_ready_seconds,
                selector: self.selector().into_owned(),
                template: spec.template,
            },
            status: Some(ReplicaSetStatus {
                observed_generation: status.observed_generation,
                replicas: status.replicas,
                fully_labeled_replicas: status.fully_labeled_replicas,
                ready_replicas: status.ready_replicas,
                available_replicas: status.available_replicas,
                terminating_replicas: None,
                conditions: Some(conditions.collect()),
            }),
        })
    }

    fn with_status(&self, mut status: ReplicaSetStatus) -> Option<Self> {
        status.terminating_replicas = None;
        if with_defaults(self.as_replica_set().status.as_ref()) == status {
            return None;
        }
        let conditions =
            status.conditions.into_iter().flatten().map(|it| ReplicationControllerCondition {
                type_: it.type_.unwrap_or_default(),
                status: it.status.unwrap_or_default(),
                reason: it.reason,
                message: it.message,
                last_transition_time: it.last_transition_time,
            });
        let status = ReplicationControllerStatus {
            observed_generation: status.observed_generation,
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            conditions: Some(conditions.collect()),
        };
        Some(Self { status: Some(status), ..self.clone() })
    }
}
