//! The controller of the EndpointSlices that list a Service's pods.

use std::collections::HashSet;
use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_all, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::lookup::Lookup;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_reference, is_being_deleted};
use controller_runtime::objects::pods::node_name;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use parking_lot::Mutex;

use super::hints::{self, ZoneCapacities};
use super::membership::{ServiceMembers, TriggerTimes};
use super::{PACE, resolve};
use crate::network::EndpointSettings;
use crate::network::slices::{EndpointGroup, SliceTemplate, SliceWriter};

const MANAGER: &str = "endpointslice-controller.k8s.io";

pub(super) async fn run(
    context: Context,
    members: Arc<ServiceMembers>,
    settings: EndpointSettings,
) {
    let queue = Queue::paced(PACE);
    let it = Arc::new(SlicePublisher {
        recorder: context.recorder("endpoint-slice-controller"),
        nodes: context.informer(),
        slices: SliceWriter::new(&context, MANAGER, settings.slice_endpoints_max, &queue),
        balanced_services: Lookup::new(&members.services, |service| {
            Vec::from_iter(hints::wants_balance(service).then(String::new))
        }),
        members,
        zones: Mutex::default(),
        with_balance: Mutex::default(),
        trigger_times: TriggerTimes::default(),
        queue,
    });
    let slices = context.informer::<EndpointSlice>();
    if !all_synced!(context, it.members.services, it.members.pods, it.nodes, slices) {
        return;
    }
    it.members.subscribe(&it.queue, settings.slice_batch_period);
    on_change(&it.nodes, &it, SlicePublisher::node_changed);
    let workers = context.workers;
    reconcile_keys(&context, "endpointslice", workers, &it.queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

struct SlicePublisher {
    recorder: Recorder,
    members: Arc<ServiceMembers>,
    nodes: Informer<Node>,
    slices: Arc<SliceWriter>,
    /// The Services whose topology hints depend on the capacity of the zones.
    balanced_services: Lookup<Service>,
    zones: Mutex<ZoneCapacities>,
    /// The Services that currently have hints based on zone capacity.
    with_balance: Mutex<HashSet<ObjectKey>>,
    trigger_times: TriggerTimes,
    queue: Queue<ObjectKey>,
}

impl SlicePublisher {
    fn node_changed(&self, change: &Change<Node>) {
        let name = change.object().name_any();
        let present = (!matches!(change, Change::Deleted(_))).then(|| &**change.object());
        if self.zones.lock().set_node(&name, present) {
            queue_all(&self.queue, self.balanced_services.all());
        }
        if !matches!(change, Change::Updated { old, new } if hints::zone(old) == hints::zone(new)) {
            for pod in self.members.pods.indexed(&name) {
                queue_all(&self.queue, self.members.services_of(&pod));
            }
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let service = self.members.services.get(key).filter(|it| resolve::has_selector(it));
        let Some(service) = service else {
            // The garbage collector deletes the slices with their Service.
            self.slices.forget(key);
            self.trigger_times.forget(key);
            self.with_balance.lock().remove(key);
            return Ok(None);
        };
        let mut pods = self.members.pods_of(&service);
        pods.retain(|pod| resolve::publishes_not_ready(&service) || self.has_node(&service, pod));
        let zone = |node: &str| hints::zone(&*self.nodes.get(&ObjectKey::new("", node))?).cloned();
        let mut groups = Vec::new();
        for family in resolve::families(&service) {
            let mut of_family = resolve::groups(&service, &pods, &family, &zone);
            self.add_hints(&service, &family, &mut of_family);
            groups.extend(of_family);
        }
        let template = SliceTemplate {
            owner: controller_reference(&*service),
            may_create: !is_being_deleted(&service.metadata),
            labels: resolve::labels(&service),
            annotations: None,
            trigger_time: self.trigger_times.next(&service, &pods),
        };
        let result = self.slices.write(key, template, groups).await;
        if let Err(error) = &result
            && !error.is_conflict()
        {
            self.report_failure(&service, &error.to_string());
        }
        result.map(|()| None)
    }

    /// Returns whether the pod's node exists, and records a warning event if it does not.
    fn has_node(&self, service: &Service, pod: &Pod) -> bool {
        let node = node_name(pod).unwrap_or_default();
        let exists = self.nodes.get(&ObjectKey::new("", node)).is_some();
        if !exists {
            let (pod, key) = (pod.name_any(), ObjectKey::of(service));
            let cause = format!("skipping Pod {pod} for Service {key}: Node {node} Not Found");
            self.report_failure(service, &cause);
        }
        exists
    }

    fn report_failure(&self, service: &Service, cause: &str) {
        let key = ObjectKey::of(service);
        let message = format!("Error updating Endpoint Slices for Service {key}: {cause}");
        self.recorder.warning(service, "FailedToUpdateEndpointSlices", message);
    }

    fn add_hints(&self, service: &Service, family: &str, groups: &mut [EndpointGroup]) {
        let endpoints = groups.iter_mut().flat_map(|group| &mut group.endpoints);
        let ready =
            endpoints.filter(|it| it.conditions.as_ref().and_then(|it| it.ready) == Some(true));
        let (key, mut ready) = (ObjectKey::of(service), ready.collect::<Vec<_>>());
        let message = |text: &str| format!("{text}, addressType: {family}");
        let warn = |text: &str| {
            self.recorder.warning(service, "TopologyAwareHintsDisabled", message(text))
        };
        if !hints::wants_balance(service) {
            hints::prefer_near(service, &mut ready);
            if self.with_balance.lock().remove(&key) {
                warn("Topology Aware Hints has been disabled");
            }
            return;
        }
        let balanced = self.zones.lock().balance(&mut ready);
        if let Err(cause) = balanced {
            self.with_balance.lock().remove(&key);
            warn(&cause.to_string());
        } else if self.with_balance.lock().insert(key) {
            let text = message("Topology Aware Hints has been enabled");
            self.recorder.normal(service, "TopologyAwareHintsEnabled", text);
        }
    }
}
