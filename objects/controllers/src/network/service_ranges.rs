//! The ServiceCIDR controller. It marks ServiceCIDRs as ready and keeps a deleted one for as long
//! as a Service depends on it.
//!
//! Invariant: every Service address lies in a ServiceCIDR.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::requests::{update, update_status};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_all, reconcile_keys};
use controller_runtime::error::{ReconcileResult, is_conflict};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{Client, ResourceExt};

use super::ip_range::IpRange;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const IN_USE: &str = "There are still IPAddresses referencing the ServiceCIDR, please remove them \
                      or create a new ServiceCIDR";
/// The time that API servers are given to notice a deletion and stop allocating addresses from the
/// range.
const GRACE: Duration = Duration::from_secs(10);

/// Runs the ServiceCIDR controller until shutdown.
pub async fn run(context: Context) {
    let it = Arc::new(ServiceRanges {
        clock: context.clock,
        client: context.client.clone(),
        recorder: context.recorder("service-cidr-controller"),
        ranges: context.informer(),
        addresses: context.informer(),
        queue: Queue::paced(Duration::from_millis(100)),
    });
    if !all_synced!(context, it.ranges, it.addresses) {
        return;
    }
    on_change(&it.ranges, &it, |it, _| queue_all(&it.queue, it.ranges.list()));
    on_change(&it.addresses, &it, |it, _| queue_all(&it.queue, it.ranges.list()));
    reconcile_keys(&context, "service-cidr", 1, &it.queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

struct ServiceRanges {
    client: Client,
    recorder: Recorder,
    ranges: Informer<ServiceCIDR>,
    addresses: Informer<IPAddress>,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

impl ServiceRanges {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(mut range) = self.ranges.get(key).map(Arc::unwrap_or_clone) else {
            return Ok(None);
        };
        let is_protected = range.finalizers().iter().any(|name| name == FINALIZER);
        let Some(Time(deleted)) = range.metadata.deletion_timestamp else {
            if !is_protected {
                range.finalizers_mut().push(FINALIZER.to_owned());
                range = update(&self.client, &range).await?;
            }
            return self
                .set_ready_condition(range, ["True", "", "Kubernetes Service CIDR is ready"])
                .await;
        };
        if self.is_needed(&range) {
            return self.set_ready_condition(range, ["False", "Terminating", IN_USE]).await;
        }
        let waited =
            Duration::try_from(self.clock.now().duration_since(deleted)).unwrap_or_default();
        if waited < GRACE {
            return Ok(Some(GRACE - waited));
        }
        if is_protected {
            range.finalizers_mut().retain(|name| name != FINALIZER);
            update(&self.client, &range).await?;
        }
        Ok(None)
    }

    /// Returns whether a Service has an address in this deleted range that no remaining range
    /// covers.
    fn is_needed(&self, range: &ServiceCIDR) -> bool {
        let staying = self.ranges.list().into_iter().filter(|it| !is_being_deleted(&it.metadata));
        let others: Vec<_> = staying.flat_map(|other| networks(&other)).collect();
        let own = networks(range);
        let covers = |networks: &[IpRange], ip| networks.iter().any(|it| it.has_host(ip));
        let addresses = self.addresses.list().into_iter();
        addresses
            .filter(|it| it.labels().get(MANAGED_BY).is_some_and(|by| by == "ipallocator.k8s.io"))
            .filter_map(|address| address.name_any().parse().ok())
            .any(|ip| covers(&own, ip) && !covers(&others, ip))
    }

    async fn set_ready_condition(
        &self,
        mut range: ServiceCIDR,
        ready: [&str; 3],
    ) -> ReconcileResult {
        let conditions = range.status.get_or_insert_default().conditions.get_or_insert_default();
        let current = conditions.iter().find(|condition| condition.type_ == "Ready");
        if current.is_some_and(|it| [it.status.as_str(), &it.reason, &it.message] == ready) {
            return Ok(None);
        }
        let [status, reason, message] = ready.map(str::to_owned);
        conditions.retain(|condition| condition.type_ != "Ready");
        conditions.push(Condition {
            type_: "Ready".to_owned(),
            status,
            reason,
            message,
            last_transition_time: Time(self.clock.now()),
            observed_generation: None,
        });
        update_status(&self.client, &range).await.inspect_err(|error| {
            if !is_being_deleted(&range.metadata) && !is_conflict(error) {
                let message = "The ServiceCIDR Status can not be set to Ready=True";
                self.recorder.warning(&range, "KubernetesServiceCIDRError", message);
            }
        })?;
        Ok(None)
    }
}

fn networks(range: &ServiceCIDR) -> Vec<IpRange> {
    let texts = range.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    texts.filter_map(|text| text.parse().ok()).collect()
}
