//! Helpers shared by the controllers that own pods through a label selector: finding a pod's owner
//! and counting pods.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, queue_changes};
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::controller_of;
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::{is_empty, selects};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{DaemonSet, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::Resource;
use serde::Serialize;

use crate::pod_control::{OwnedPods, PodOwners};

/// The delay after which an owner that is waiting to observe its own writes is reconciled again, in
/// case a broken watch missed them.
pub(super) const RECHECK: Duration = Duration::from_secs(60);

/// A kind that owns the pods which it selects.
pub(super) trait Workload:
    InformerKind + Resource<Scope = NamespaceResourceScope> + Serialize
{
    fn selector(&self) -> Cow<'_, LabelSelector>;
}

macro_rules! workloads {
    ($($kind:ty),*) => {$(
        impl Workload for $kind {
            fn selector(&self) -> Cow<'_, LabelSelector> {
                Cow::Borrowed(&self.spec.selector)
            }
        }
    )*};
}

workloads!(DaemonSet, ReplicaSet, StatefulSet);

impl Workload for ReplicationController {
    fn selector(&self) -> Cow<'_, LabelSelector> {
        let match_labels = self.spec.as_ref().and_then(|spec| spec.selector.clone());
        Cow::Owned(LabelSelector { match_labels, match_expressions: None })
    }
}

impl<K: Workload> PodOwners for Informer<K> {
    fn owner_of(&self, pod: &Pod) -> Option<ObjectKey> {
        owner_key(self, &pod.metadata)
    }

    fn adopters_of(&self, pod: &Pod) -> Vec<ObjectKey> {
        adopter_keys(self, &pod.metadata)
    }
}

/// Returns the key of the object's controlling owner, or `None` if a different owner has since
/// taken that name. The key is returned even if the owner is not cached, because its first pods can
/// arrive before it.
pub(super) fn owner_key<K: Workload>(
    owners: &Informer<K>,
    object: &ObjectMeta,
) -> Option<ObjectKey> {
    let owner = controller_of(object).filter(|owner| owner.kind == K::kind(&()))?;
    let key = ObjectKey::new(object.namespace.clone().unwrap_or_default(), &owner.name);
    let known = owners.get(&key);
    known.is_none_or(|known| known.meta().uid.as_ref() == Some(&owner.uid)).then_some(key)
}

/// Returns the keys of the owners whose selector matches the object.
pub(super) fn adopter_keys<K: Workload>(
    owners: &Informer<K>,
    object: &ObjectMeta,
) -> Vec<ObjectKey> {
    let mut owners = owners.may_select(object);
    owners.retain(|owner| {
        let selector = owner.selector();
        !is_empty(&selector) && selects(&selector, object.labels.as_ref())
    });
    owners.iter().map(|owner| ObjectKey::of(&**owner)).collect()
}

/// Subscribes to changes so that an owner of kind `K` is queued whenever it or one of its pods
/// changes. `component` is the source name of recorded events.
pub(super) fn follow<K: Workload>(context: &Context, component: &'static str) -> Arc<OwnedPods> {
    let own = Arc::new(OwnedPods::new(context.client.clone(), context.recorder(component)));
    let owners = context.informer::<K>();
    queue_changes(&owners, &own.queue, |_| true);
    on_change(&context.informer::<Pod>(), &own, move |own, change| own.changed(&owners, change));
    own
}

/// Decides which pods have been ready for `minReadySeconds` at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Availability {
    min_ready_seconds: i32,
    now: Timestamp,
}

impl Availability {
    pub(super) fn at(now: Timestamp, min_ready_seconds: Option<i32>) -> Self {
        Self { min_ready_seconds: min_ready_seconds.unwrap_or_default(), now }
    }

    pub(super) fn includes(self, pod: &Pod) -> bool {
        self.wait(pod).is_some_and(|wait| wait.is_zero())
    }

    /// Returns the time until the next of these pods has been ready for `minReadySeconds`.
    pub(super) fn next_change(self, pods: &[Arc<Pod>]) -> Option<Duration> {
        pods.iter().filter_map(|pod| self.wait(pod)).filter(|wait| !wait.is_zero()).min()
    }

    fn wait(self, pod: &Pod) -> Option<Duration> {
        match self.min_ready_seconds {
            // Skip the time comparison, because the clock of the pod's node may be ahead of the
            // controller's.
            0 => pods::is_ready(pod).then_some(Duration::ZERO),
            seconds => pods::until_available(pod, seconds, self.now),
        }
    }
}

/// Returns the number of items as the `i32` that status fields use.
pub(super) fn count(items: impl Iterator) -> i32 {
    i32::try_from(items.count()).unwrap_or(i32::MAX)
}

/// Returns `None` for zero, matching status fields that the server omits when they are zero.
pub(super) fn unless_zero(count: i32) -> Option<i32> {
    (count != 0).then_some(count)
}

/// Returns the value of a label, or an empty string if the label is missing.
pub(super) fn label<'a>(object: &'a ObjectMeta, key: &str) -> &'a str {
    object.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
}

/// Builds a pod for tests. Each letter of `state` sets a property: `n` the new revision (otherwise
/// the old one), `r` ready, `t` terminating, `f` failed.
#[cfg(test)]
pub(super) fn test_pod(name: &str, node: &str, state: &str) -> Arc<Pod> {
    let pick = |letter, yes, no| if state.contains(letter) { yes } else { no };
    let pod = serde_json::json!({
        "metadata": {
            "name": name,
            "uid": name,
            "labels": {super::history::REVISION_LABEL: pick('n', "new", "old")},
            "deletionTimestamp": state.contains('t').then_some("2026-01-01T00:00:00Z"),
        },
        "spec": {"nodeName": node},
        "status": {
            "phase": pick('f', "Failed", "Running"),
            "conditions": [{"type": "Ready", "status": pick('r', "True", "False")}],
        },
    });
    Arc::new(serde_json::from_value(pod).expect("a pod"))
}
