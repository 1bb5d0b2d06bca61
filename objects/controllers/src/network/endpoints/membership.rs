//! Finds the pods of a Service and the Services of a pod by their labels.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, queue_changes};
use controller_runtime::informer::lookup::{Lookup, both_states};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::Labels;
use controller_runtime::queue::Queue;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use parking_lot::Mutex;

use super::resolve;

pub(super) struct ServiceMembers {
    pub(super) services: Informer<Service>,
    pub(super) pods: Informer<Pod>,
    pods_by_label: Lookup<Pod>,
}

impl ServiceMembers {
    pub(super) fn new(context: &Context) -> Self {
        let (services, pods) = (context.informer(), context.informer());
        Self { pods_by_label: Lookup::new(&pods, pod_terms), services, pods }
    }

    /// Queues a Service whenever it or one of its pods changes. Changes of pods are collected for
    /// `batch_period`.
    pub(super) fn subscribe(self: &Arc<Self>, queue: &Queue<ObjectKey>, batch_period: Duration) {
        queue_changes(&self.services, queue, |_| true);
        let queue = queue.clone();
        on_change(&self.pods, self, move |members, change| {
            if !matches!(change, Change::Updated { old, new }
                if resolve::has_same_endpoints(old, new))
            {
                for service in both_states(change).flat_map(|pod| members.services_of(pod)) {
                    queue.add_batched(ObjectKey::of(&*service), batch_period);
                }
            }
        });
    }

    pub(super) fn services_of(&self, pod: &Pod) -> Vec<Arc<Service>> {
        if pod_terms(pod).is_empty() {
            return Vec::new();
        }
        let candidates = self.services.may_select(&pod.metadata).into_iter();
        candidates.filter(|service| resolve::selects(service, pod)).collect()
    }

    /// Returns the Service's selected pods that have an IP address and have not finished, ordered
    /// by name.
    pub(super) fn pods_of(&self, service: &Service) -> Vec<Arc<Pod>> {
        let rarest =
            selector_terms(service).into_iter().min_by_key(|term| self.pods_by_label.count(term));
        let mut pods = self.pods_by_label.get(&rarest.unwrap_or_default());
        pods.retain(|pod| resolve::selects(service, pod));
        pods
    }
}

fn selector_terms(service: &Service) -> Vec<String> {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    terms(service.metadata.namespace.as_deref(), selector)
}

fn pod_terms(pod: &Pod) -> Vec<String> {
    let may_serve =
        pod.status.as_ref().is_some_and(|it| it.pod_ips.is_some()) && !pods::is_finished(pod);
    terms(pod.metadata.namespace.as_deref(), may_serve.then(|| pod.labels()))
}

fn terms(namespace: Option<&str>, labels: Option<&Labels>) -> Vec<String> {
    let namespace = namespace.unwrap_or_default();
    labels.into_iter().flatten().map(|(key, value)| [namespace, key, value].join("=")).collect()
}

/// The time of the latest published pod readiness change for each Service.
#[derive(Debug, Default)]
pub(super) struct TriggerTimes(Mutex<HashMap<ObjectKey, Timestamp>>);

impl TriggerTimes {
    /// Returns the time of the oldest readiness change since the previous call. The first call
    /// returns the Service's creation time.
    pub(super) fn next(&self, service: &Service, pods: &[Arc<Pod>]) -> Option<String> {
        let created = service.creation_timestamp()?.0;
        let changes = pods.iter().filter_map(|pod| {
            Some(pods::condition(pod, "Ready")?.last_transition_time.as_ref()?.0)
        });
        let newest = changes.clone().fold(created, Timestamp::max);
        let Some(published) = self.0.lock().insert(ObjectKey::of(service), newest) else {
            return Some(created.to_string());
        };
        changes.filter(|time| *time > published).min().map(|time| time.to_string())
    }

    pub(super) fn forget(&self, service: &ObjectKey) {
        self.0.lock().remove(service);
    }
}
