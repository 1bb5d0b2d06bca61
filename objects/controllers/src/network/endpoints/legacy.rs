//! The controller for Endpoints, the predecessor of EndpointSlices, with one object per Service.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{create, delete, update};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_all, queue_changes, reconcile_keys};
use controller_runtime::error::{
    Error, ReconcileResult, is_namespace_terminating, message_of, status_of,
};
use controller_runtime::informer::Informer;
use controller_runtime::informer::lookup::both_states;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service,
};
use kube::{Client, ResourceExt};

use super::membership::{ServiceMembers, TriggerTimes};
use super::{PACE, resolve};
use crate::network::slices::{TRIGGER_TIME, annotate};
use crate::network::{EndpointSettings, subsets};

const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// The annotation on Endpoints that serve as a leader election lock and have no Service.
const ELECTION_RECORD: &str = "control-plane.alpha.kubernetes.io/leader";
/// The maximum number of addresses in an Endpoints object. Further addresses are dropped to limit
/// the object's size.
const ADDRESSES_MAX: usize = 1000;

pub(super) async fn run(
    context: Context,
    members: Arc<ServiceMembers>,
    settings: EndpointSettings,
) {
    let it = Arc::new(EndpointsPublisher {
        client: context.client.clone(),
        recorder: context.recorder(MANAGER),
        members,
        endpoints: context.informer(),
        trigger_times: TriggerTimes::default(),
    });
    if !all_synced!(context, it.members.services, it.members.pods, it.endpoints) {
        return;
    }
    let (queue, workers) = (Queue::paced(PACE), context.workers);
    it.members.subscribe(&queue, settings.endpoints_batch_period);
    queue_changes(&it.endpoints, &queue, |change| both_states(change).any(is_managed));
    // Queue all existing Endpoints, because their Service may have been deleted while no controller
    // was running.
    let mut existing = it.endpoints.list();
    existing.retain(|endpoints| !endpoints.annotations().contains_key(ELECTION_RECORD));
    queue_all(&queue, existing);
    reconcile_keys(&context, "endpoints", workers, &queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

/// Returns whether this controller, rather than a user, wrote the Endpoints.
fn is_managed(endpoints: &Endpoints) -> bool {
    endpoints.labels().get(MANAGED_BY).is_some_and(|by| by == MANAGER)
}

struct EndpointsPublisher {
    client: Client,
    recorder: Recorder,
    members: Arc<ServiceMembers>,
    endpoints: Informer<Endpoints>,
    trigger_times: TriggerTimes,
}

impl EndpointsPublisher {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let old = self.endpoints.get(key);
        let Some(service) = self.members.services.try_get(key)? else {
            self.trigger_times.forget(key);
            // Delete the Endpoints here. They have no owner reference, so the garbage collector
            // does not delete them.
            if let Some(old) = old {
                let services = Api::<Service>::namespaced(self.client.clone(), &key.namespace);
                if services.get_opt(&key.name).await?.is_some() {
                    return Err(Error::Behind(key.to_string()));
                }
                delete(&self.client, &*old).await?;
            }
            return Ok(None);
        };
        if !resolve::has_selector(&service) {
            return Ok(None);
        }
        let pods = self.members.pods_of(&service);
        let trigger_time = self.trigger_times.next(&service, &pods);
        let mut new = endpoints(&service, &pods, old.as_deref());
        if old.as_ref().is_some_and(|old| is_same(old, &new)) {
            return Ok(None);
        }
        annotate(&mut new.metadata, TRIGGER_TIME, trigger_time);
        let (result, reason, action) = match old {
            Some(_) => {
                (update(&self.client, &new).await, "FailedToUpdateEndpoint", "update endpoint")
            }
            None => (
                create(&self.client, &new).await,
                "FailedToCreateEndpoint",
                "create endpoint for service",
            ),
        };
        match result {
            Err(error) if status_of(&error) == Some(409) => Err(Error::Behind(key.to_string())),
            Err(error) if !is_namespace_terminating(&error) => {
                let message = format!("Failed to {action} {key}: {}", message_of(&error));
                self.recorder.warning(&new, reason, message);
                Err(error.into())
            }
            _ => Ok(None),
        }
    }
}

fn endpoints(service: &Service, pods: &[Arc<Pod>], old: Option<&Endpoints>) -> Endpoints {
    let family = resolve::families(service).into_iter().next().unwrap_or_default();
    let of_pods: Vec<_> = pods.iter().filter_map(|pod| subset(service, pod, &family)).collect();
    let mut subsets = subsets::canonical(&of_pods);
    let mut metadata = old.map(|old| old.metadata.clone()).unwrap_or_default();
    (metadata.namespace, metadata.name) = (service.namespace(), Some(service.name_any()));
    metadata.labels.insert(resolve::labels(service)).insert(MANAGED_BY.into(), MANAGER.into());
    annotate(&mut metadata, OVER_CAPACITY, truncate(&mut subsets).then(|| "truncated".to_owned()));
    Endpoints { metadata, subsets: Some(subsets) }
}

fn subset(service: &Service, pod: &Pod, family: &str) -> Option<EndpointSubset> {
    let publishes_all = resolve::publishes_not_ready(service);
    let ports = resolve::ports(service, pod);
    let needs_ports = service.spec.as_ref()?.ports.as_ref().is_some_and(|ports| !ports.is_empty());
    if (is_being_deleted(&pod.metadata) && !publishes_all) || (needs_ports && ports.is_empty()) {
        return None;
    }
    let address = EndpointAddress {
        ip: resolve::address(pod, family)?,
        hostname: resolve::hostname(service, pod),
        node_name: pods::node_name(pod).map(ToOwned::to_owned),
        target_ref: Some(resolve::target(pod)),
    };
    let ports = ports.into_iter().map(|port| EndpointPort {
        name: port.name.filter(|name| !name.is_empty()),
        port: port.port.unwrap_or_default(),
        protocol: port.protocol,
        app_protocol: port.app_protocol,
    });
    Some(subsets::subset(ports.collect(), [(&address, publishes_all || pods::is_ready(pod))]))
}

/// Truncates all subsets proportionally to fit the address limit, preferring ready addresses.
/// Returns whether the limit was exceeded.
fn truncate(subsets: &mut Vec<EndpointSubset>) -> bool {
    if subsets.iter().flat_map(subsets::addresses).count() <= ADDRESSES_MAX {
        return false;
    }
    let lists = subsets.iter_mut().map(|it| (&mut it.addresses, &mut it.not_ready_addresses));
    let (ready, others): (Vec<_>, Vec<_>) = lists.unzip();
    let mut capacity_left = ADDRESSES_MAX;
    for lists in [ready, others] {
        let lists: Vec<_> = lists.into_iter().flatten().collect();
        let (total, budget) = (lists.iter().map(|list| list.len()).sum::<usize>(), capacity_left);
        for list in lists {
            list.truncate((list.len() * budget).div_ceil(total.max(1)).min(capacity_left));
            capacity_left -= list.len();
        }
    }
    subsets.retain(|subset| subsets::addresses(subset).next().is_some());
    true
}

fn is_same(old: &Endpoints, new: &Endpoints) -> bool {
    let subsets = |it: &Endpoints| subsets::canonical(it.subsets.as_deref().unwrap_or_default());
    old.labels() == new.labels()
        && old.annotations() == new.annotations()
        && subsets(old) == subsets(new)
}

#[cfg(test)]
mod tests {
    use super::super::resolve::tests::{by_name, pod};
    use super::*;

    #[test]
    fn endpoints_over_capacity_keep_ready_addresses_and_are_annotated() {
        let pods: Vec<_> = (0..1200).map(|it| pod(&format!("10.1.{it}"), it >= 300, 80)).collect();
        let large = endpoints(&by_name(), &pods, None);
        assert_eq!(large.annotations()[OVER_CAPACITY], "truncated");
        let subset = large.subsets.clone().unwrap().remove(0);
        assert_eq!(
            (subset.addresses.unwrap().len(), subset.not_ready_addresses.unwrap().len()),
            (900, 100)
        );
        assert!(is_same(&large, &endpoints(&by_name(), &pods, Some(&large))));
        assert!(endpoints(&by_name(), &pods[..1000], Some(&large)).annotations().is_empty());
    }
}
