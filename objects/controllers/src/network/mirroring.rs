//! Mirrors the manually managed Endpoints of Services without a selector into EndpointSlices,
//! because kube-proxy reads only EndpointSlices.

use std::net::IpAddr;
use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_reference, is_being_deleted};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kube::ResourceExt;

use super::slices::{EndpointGroup, SliceTemplate, SliceWriter, TRIGGER_TIME};
use super::{EndpointSettings, subsets};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// The annotation on Endpoints that older programs use as a leader election lock.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

/// Runs the EndpointSlice mirroring controller until shutdown.
pub async fn run(context: Context, settings: EndpointSettings) {
    let queue = Queue::new();
    let mirror = Arc::new(EndpointsMirror {
        recorder: context.recorder("endpoint-slice-mirroring-controller"),
        services: context.informer(),
        endpoints: context.informer(),
        slices: SliceWriter::new(&context, MANAGER, settings.mirrored_endpoints_max, &queue),
        addresses_max: settings.mirrored_endpoints_max,
    });
    if !all_synced!(context, mirror.services, mirror.endpoints, context.informer::<EndpointSlice>())
    {
        return;
    }
    queue_changes(&mirror.services, &queue, |_| true);
    let batches = queue.clone();
    mirror.endpoints.subscribe(move |change| {
        batches.add_batched(ObjectKey::of(&**change.object()), settings.mirroring_batch_period);
    });
    let (name, workers) = ("endpointslice-mirroring", context.workers);
    reconcile_keys(&context, name, workers, &queue, &mirror, |it, key| it.reconcile(key).boxed())
        .await;
}

struct EndpointsMirror {
    recorder: Recorder,
    services: Informer<Service>,
    endpoints: Informer<Endpoints>,
    slices: Arc<SliceWriter>,
    /// The maximum number of addresses mirrored per subset, which is the capacity of a slice.
    addresses_max: usize,
}

impl EndpointsMirror {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let (template, groups) =
            match source(self.services.try_get(key)?, self.endpoints.try_get(key)?) {
                Some(source) => (template(&source), self.groups(&source)),
                None => (SliceTemplate::default(), Vec::new()),
            };
        self.slices.write(key, template, groups).await.map(|()| None)
    }

    fn groups(&self, source: &Endpoints) -> Vec<EndpointGroup> {
        let (mut groups, mut invalid, mut surplus) = (Vec::new(), 0, 0);
        for subset in subsets::canonical(source.subsets.as_deref().unwrap_or_default()) {
            let mut valid: Vec<_> = subsets::addresses(&subset).filter_map(endpoint).collect();
            invalid += subsets::addresses(&subset).count() - valid.len();
            surplus += valid.len().saturating_sub(self.addresses_max);
            valid.truncate(self.addresses_max);
            let (v6, v4) =
                valid.into_iter().partition(|it| it.addresses.iter().any(|ip| ip.contains(':')));
            groups.extend([("IPv4", v4), ("IPv6", v6)].map(|(family, endpoints)| EndpointGroup {
                family: family.to_owned(),
                ports: ports(&subset),
                endpoints,
            }));
        }
        if invalid > 0 {
            let message =
                format!("Skipped {invalid} invalid IP addresses when mirroring to EndpointSlices");
            self.recorder.warning(source, "InvalidIPAddress", message);
        }
        if surplus > 0 {
            let message = format!(
                "A max of {} addresses can be mirrored to EndpointSlices per \
                 Endpoints subset. {} addresses were skipped",
                self.addresses_max,
                surplus + invalid
            );
            self.recorder.warning(source, "TooManyAddressesToMirror", message);
        }
        groups.retain(|group| !group.endpoints.is_empty());
        groups
    }
}

/// Returns the Service's Endpoints if they should be mirrored.
fn source(
    service: Option<Arc<Service>>,
    endpoints: Option<Arc<Endpoints>>,
) -> Option<Arc<Endpoints>> {
    let (service, endpoints) = (service?, endpoints?);
    let is_mirrored = service.spec.as_ref()?.selector.as_ref().is_none_or(|it| it.is_empty())
        && endpoints.labels().get(SKIP).is_none_or(|skip| skip != "true")
        && !endpoints.annotations().contains_key(LEADER);
    is_mirrored.then_some(endpoints)
}

fn template(source: &Endpoints) -> SliceTemplate {
    let mut annotations = source.annotations().clone();
    annotations.remove(TRIGGER_TIME);
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    SliceTemplate {
        owner: controller_reference(source),
        may_create: !is_being_deleted(&source.metadata),
        labels: source.labels().clone(),
        annotations: Some(annotations),
        trigger_time: None,
    }
}

fn endpoint((address, is_ready): (&EndpointAddress, bool)) -> Option<Endpoint> {
    Some(Endpoint {
        addresses: vec![address.ip.parse::<IpAddr>().ok()?.to_canonical().to_string()],
        conditions: Some(EndpointConditions {
            ready: Some(is_ready),
            ..EndpointConditions::default()
        }),
        hostname: address.hostname.clone(),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    })
}

fn ports(subset: &EndpointSubset) -> Vec<EndpointPort> {
    let ports = subset.ports.iter().flatten().cloned().map(|port| EndpointPort {
        name: Some(port.name.unwrap_or_default()),
        port: Some(port.port),
        protocol: port.protocol,
        app_protocol: port.app_protocol,
    });
    ports.collect()
}
