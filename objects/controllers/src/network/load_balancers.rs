//! Assigns each Service of type LoadBalancer an address from a configured range. kube-proxy
//! forwards the traffic that arrives for that address; routing it to a node is up to the network.
//!
//! Invariant: no two Services get the same address. There is a single worker, and it reserves an
//! address before writing it, because the cache shows a write only later, even a write that
//! appeared to fail.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use controller_runtime::api::requests::update_status;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service, ServiceSpec};
use kube::Client;
use parking_lot::Mutex;

use super::ip_range::IpRange;

/// Runs the load balancer controller until shutdown.
pub async fn run(context: Context, ranges: Vec<IpRange>) {
    if ranges.is_empty() {
        return;
    }
    let it = Arc::new(LoadBalancers {
        client: context.client.clone(),
        recorder: context.recorder("service-controller"),
        ranges,
        services: context.informer(),
        reservations: Mutex::default(),
        queue: Queue::new(),
    });
    if !all_synced!(context, it.services) {
        return;
    }
    on_change(&it.services, &it, LoadBalancers::service_changed);
    reconcile_keys(&context, "service-lb", 1, &it.queue, &it, |it, key| it.reconcile(key).boxed())
        .await;
}

struct LoadBalancers {
    client: Client,
    recorder: Recorder,
    ranges: Vec<IpRange>,
    services: Informer<Service>,
    reservations: Mutex<BTreeMap<ObjectKey, Vec<IpAddr>>>,
    queue: Queue<ObjectKey>,
}

/// The reason why a Service gets no address.
#[derive(Debug, thiserror::Error)]
enum AddressChoiceError {
    #[error("--load-balancer-range has no {} addresses", .families.join(" or "))]
    NoRange { families: Vec<String> },
    #[error("loadBalancerIP {requested:?} is not an address of {range}")]
    OutsideRange { requested: String, range: IpRange },
    #[error("another Service has the loadBalancerIP {0}")]
    Taken(IpAddr),
    #[error("all addresses of {0} are in use")]
    Exhausted(IpRange),
}

impl LoadBalancers {
    fn service_changed(&self, change: &Change<Service>) {
        // Order: queue this Service first, so that it releases its reservation before other
        // Services look for an address.
        self.queue.add(ObjectKey::of(&**change.object()));
        let frees_address = match change {
            Change::Updated { old, new } => {
                addresses(old).iter().any(|ip| !addresses(new).contains(ip))
            }
            Change::Deleted(old) => !addresses(old).is_empty(),
            Change::Added(_) => false,
        };
        if frees_address {
            self.queue_balancers();
        }
    }

    fn queue_balancers(&self) {
        for service in self.services.list().iter().filter(|it| balancer_spec(it).is_some()) {
            self.queue.add(ObjectKey::of(&**service));
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let mut service = self.services.try_get(key)?.map(Arc::unwrap_or_clone).unwrap_or_default();
        let Some(spec) = balancer_spec(&service) else {
            if self.reservations.lock().remove(key).is_some() {
                self.queue_balancers();
            }
            return Ok(None);
        };
        let present = addresses(&service);
        let chosen = match self.choose(key, spec, &present) {
            Ok(chosen) => chosen,
            Err(cause) => {
                self.recorder.warning(&service, "SyncLoadBalancerFailed", cause.to_string());
                return Ok(None);
            }
        };
        self.reservations.lock().insert(key.clone(), chosen.clone());
        if chosen != present {
            let ingress = chosen.iter().map(|ip| LoadBalancerIngress {
                ip: Some(ip.to_string()),
                ..LoadBalancerIngress::default()
            });
            let status = service.status.get_or_insert_default();
            status.load_balancer.get_or_insert_default().ingress = Some(ingress.collect());
            update_status(&self.client, &service).await?;
            self.recorder.normal(&service, "EnsuredLoadBalancer", "Ensured load balancer");
        }
        Ok(None)
    }

    /// Chooses one address for each of the Service's IP families that has a configured range.
    fn choose(
        &self,
        key: &ObjectKey,
        spec: &ServiceSpec,
        present: &[IpAddr],
    ) -> Result<Vec<IpAddr>, AddressChoiceError> {
        let families = spec.ip_families.as_deref().unwrap_or_default();
        let range_of =
            |family: &String| self.ranges.iter().find(|it| it.is_v6() == (family == "IPv6"));
        let ranges: Vec<&IpRange> = families.iter().filter_map(range_of).collect();
        let Some(first) = ranges.first() else {
            return Err(AddressChoiceError::NoRange { families: families.to_vec() });
        };
        let requested_ip =
            spec.load_balancer_ip.as_ref().filter(|text| !text.is_empty()).map(|text| {
                let ip = text.parse().ok().filter(|ip| ranges.iter().any(|it| it.has_host(*ip)));
                ip.ok_or_else(|| AddressChoiceError::OutsideRange {
                    requested: text.clone(),
                    range: **first,
                })
            });
        let requested_ip = requested_ip.transpose()?;
        let mut own = present.to_vec();
        own.extend(self.reservations.lock().get(key).into_iter().flatten());
        let pick =
            |range: &IpRange| match requested_ip.iter().chain(&own).find(|ip| range.has_host(**ip))
            {
                Some(ip) if own.contains(ip) || !self.in_use().contains(ip) => Ok(*ip),
                Some(ip) => Err(AddressChoiceError::Taken(*ip)),
                None => {
                    let in_use = self.in_use();
                    let free = range.hosts().find(|ip| !in_use.contains(ip));
                    free.ok_or(AddressChoiceError::Exhausted(*range))
                }
            };
        ranges.into_iter().map(pick).collect()
    }

    fn in_use(&self) -> BTreeSet<IpAddr> {
        let mut in_use = BTreeSet::new();
        in_use.extend(self.services.list().iter().flat_map(|service| addresses(service)));
        in_use.extend(self.reservations.lock().values().flatten().copied());
        in_use
    }
}

/// Returns the spec of a LoadBalancer Service that this controller handles. Returns `None` for
/// other Service types and for a Service with a `loadBalancerClass`.
fn balancer_spec(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref().filter(|spec| spec.load_balancer_class.is_none())?;
    (spec.type_.as_deref() == Some("LoadBalancer")).then_some(spec)
}

fn addresses(service: &Service) -> Vec<IpAddr> {
    let ingress =
        service.status.as_ref().and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    ingress.into_iter().flatten().filter_map(|it| it.ip.as_ref()?.parse().ok()).collect()
}
