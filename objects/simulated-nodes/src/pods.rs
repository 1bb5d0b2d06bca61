//! Runs the pods of all simulated nodes: computes the next action for each pod and writes it to the
//! API server.
//!
//! Invariants: a status is written only to the version of the pod from which it was computed. A pod
//! that starts without a delay costs one write.

use std::collections::HashMap;
use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::paths::field_equals;
use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::{self, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::pods::node_name;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::{Recorder, reference_to};
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, ObjectReference, Pod};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use parking_lot::Mutex;
use serde_json::json;

use crate::addresses::{self, Addresses};
use crate::lifecycle::{self, Effects, KubeletEvent, PodAction, PodEnvironment, probes, resize};
use crate::{WORKERS, node};

struct PodRunner {
    context: Context,
    /// The value of `--sim-nodes`.
    node_count: usize,
    nodes: Informer<Node>,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
    recorder: Recorder,
    addresses: Mutex<Addresses>,
    /// The time at which the current value of the failing-probes annotation was first seen, by pod
    /// UID.
    annotated: Mutex<HashMap<String, Timestamp>>,
    /// Serializes resizes, so that two pods are not granted the same free capacity.
    resizes: tokio::sync::Semaphore,
}

/// Runs the simulated pods until shutdown.
pub(super) async fn run(context: &Context, node_count: usize) {
    let runner = Arc::new(PodRunner {
        context: context.clone(),
        node_count,
        nodes: context.informer(),
        pods: context.informer(),
        queue: Queue::new(),
        recorder: context.recorder("kubelet"),
        addresses: Mutex::default(),
        annotated: Mutex::default(),
        resizes: tokio::sync::Semaphore::new(1),
    });
    on_change(&runner.nodes, &runner, PodRunner::node_changed);
    on_change(&runner.pods, &runner, PodRunner::pod_changed);
    reconcile_keys(context, "simulated-pods", WORKERS, &runner.queue, &runner, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

impl PodRunner {
    fn runs_pods(&self, node: &Node) -> bool {
        node::is_alive(self.node_count, node) && node::address_of(node).is_some()
    }

    fn node_changed(&self, change: &Change<Node>) {
        let ran = matches!(change, Change::Updated { old, .. } if self.runs_pods(old));
        if !ran && self.runs_pods(change.object()) {
            for pod in self.pods.indexed(&change.object().name_any()) {
                self.queue.add(ObjectKey::of(&*pod));
            }
        }
    }

    fn pod_changed(&self, change: &Change<Pod>) {
        let pod = change.object();
        if let Change::Updated { old, .. } = change
            && old.metadata.uid != pod.metadata.uid
        {
            self.forget(old);
        }
        let Some(uid) = pod.metadata.uid.as_deref().filter(|_| node_name(pod).is_some()) else {
            return;
        };
        match change {
            Change::Deleted(_) => return self.forget(pod),
            Change::Updated { old, .. }
                if old.annotations().get(probes::FAILING)
                    != pod.annotations().get(probes::FAILING) =>
            {
                self.annotated.lock().remove(uid);
            }
            _ => {}
        }
        let stored = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        for address in stored.filter_map(|it| it.ip.parse().ok()) {
            self.addresses.lock().record(uid, address);
        }
        self.queue.add(ObjectKey::of(&**pod));
    }

    fn forget(&self, pod: &Pod) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        self.annotated.lock().remove(uid);
        self.addresses.lock().release(uid);
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key) else { return Ok(None) };
        let node = node_name(&pod).and_then(|name| self.nodes.get(&ObjectKey::new("", name)));
        let Some(node) = node.filter(|it| self.runs_pods(it)) else { return Ok(None) };
        let mut environment = self.build_environment(&pod, &node);
        if self.pods.get(key).is_none_or(|now| now.metadata.uid != pod.metadata.uid) {
            // The deletion may have been handled before the addresses were allocated.
            self.forget(&pod);
            return Ok(None);
        }
        let _permit;
        if resize::is_requested(&pod) {
            _permit = self.resizes.acquire().await;
            // List from the server, because the informer may not show the previous resize yet.
            let on_node =
                ListParams::default().fields(&field_equals("spec.nodeName", &node.name_any()));
            let pods = Api::<Pod>::all(self.context.client.clone()).list(&on_node).await?;
            environment.resize_deferral = resize::find_deferral(&pod, &node, pods.items());
        }
        let effects = Effects::default();
        let action = lifecycle::next_action(&pod, &environment, &effects);
        if self.write(key, &pod, action).await? {
            for KubeletEvent { field_path, severity, reason, message } in effects.events.take() {
                let about = ObjectReference { field_path, ..reference_to(&*pod) };
                self.recorder.record(about, severity, reason, message);
            }
        }
        let left = effects.alarm.get().map(|at| at.duration_since(self.context.clock.now()));
        Ok(left.map(|left| left.try_into().unwrap_or_default()))
    }

    fn build_environment(&self, pod: &Pod, node: &Node) -> PodEnvironment {
        let now = Timestamp::from_second(self.context.clock.now().as_second()).unwrap_or_default();
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let host_ips: Vec<_> = node::addresses_of(node).map(str::to_owned).collect();
        let pod_ips = if pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true) {
            host_ips.clone()
        } else {
            let ranges = addresses::ranges_of(node, node::address_of(node).unwrap_or_default());
            let mut addresses = self.addresses.lock();
            ranges.into_iter().map(|it| addresses.get_or_allocate(uid, it).to_string()).collect()
        };
        let mut probes_annotated = now;
        if pod.annotations().contains_key(probes::FAILING) {
            probes_annotated = *self.annotated.lock().entry(uid.to_owned()).or_insert(now);
        }
        PodEnvironment { now, host_ips, pod_ips, probes_annotated, resize_deferral: None }
    }

    /// Performs the action, and returns whether anything was written.
    async fn write(
        &self,
        key: &ObjectKey,
        pod: &Pod,
        action: PodAction,
    ) -> Result<bool, kube::Error> {
        let pods = Api::<Pod>::namespaced(self.context.client.clone(), &key.namespace);
        let call = match action {
            PodAction::Nothing => return Ok(false),
            PodAction::Report(status) => {
                let metadata = json!({"resourceVersion": pod.metadata.resource_version});
                let patch = Patch::Merge(json!({"metadata": metadata, "status": status}));
                pods.call(|to| {
                    to.patch_subresource("status", &key.name, &PatchParams::default(), &patch)
                })
            }
            PodAction::Remove => {
                // The UID precondition protects a new pod with the same name.
                let preconditions = Preconditions { uid: pod.uid(), resource_version: None };
                pods.delete(
                    &key.name,
                    &DeleteParams::default().grace_period(0).preconditions(preconditions),
                )
            }
        };
        match call.await {
            // The watch will deliver the conflicting change and queue the pod again.
            Err(error) if error::is_not_found(&error) || error::is_conflict(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }
}
