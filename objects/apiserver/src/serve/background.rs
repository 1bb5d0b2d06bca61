//! The tasks that run for as long as the server handles requests.

use std::sync::Arc;
use std::time::Duration;

use api_storage::storage::{Compactor, Storage};
use futures::future::{join_all, try_join_all};
use registry::Registry;

use super::bootstrap;
use super::readiness::StartupSteps;
use crate::controllers::first_pass::FirstPass;
use crate::controllers::{
    api_services, custom_resources, flow_control, identity_lease, service_leaks,
};
use crate::rest::{ApiState, ProcessInfo, StartupStep};

/// The default interval and the timeout of the store's health probe.
const STORE_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Takes turns with other API servers at compacting each store, and notifies the caches.
pub(super) async fn run_compactors(registry: Arc<Registry>, interval: Option<Duration>) {
    let Some(interval) = interval else { return };
    join_all(registry.stores().map(|store| run_compactor(&registry, store, interval))).await;
}

async fn run_compactor(registry: &Registry, store: &Arc<dyn Storage>, interval: Duration) {
    let compactor = Compactor::start(Arc::clone(store), interval);
    let mut compacted = compactor.compacted();
    while compacted.changed().await.is_ok() {
        let revision = *compacted.borrow_and_update();
        registry.record_compaction(store, revision);
    }
}

/// Runs the server's own controllers, and completes the startup steps that depend on them.
pub(super) async fn run_controllers(
    state: Arc<ApiState>,
    steps: StartupSteps,
    kubelet_user: Option<&'static str>,
    heartbeat: Option<Duration>,
) {
    let (registry, aggregator) = (Arc::clone(&state.registry), Arc::clone(&state.aggregator));
    let (ready, routed) = tokio::sync::oneshot::channel();
    let extensions =
        api_services::extensions::run_controller(Arc::clone(&registry), aggregator, ready);
    let (ready, served) = tokio::sync::oneshot::channel();
    let definitions = custom_resources::run_controller(Arc::clone(&registry), ready);
    let caches = async {
        let built_in = async {
            registry.ready().await;
            steps.built_in_caches.done();
        };
        // Order: custom resources and extension APIs are served before the server reports that it
        // is ready. Discovery depends on those two steps, so they wait for no other cache.
        tokio::join!(
            built_in,
            complete(&steps.definitions, served),
            complete(&steps.extensions, routed)
        );
        steps.caches.done();
    };
    let registration = async {
        steps.built_in_caches.wait_done().await;
        let (ready, registered) = tokio::sync::oneshot::channel();
        let controller = api_services::local::run_controller(Arc::clone(&registry), ready);
        tokio::join!(controller, complete(&steps.registration, registered));
    };
    let (of_roles, roles) = (Arc::clone(&registry), steps.roles.clone());
    let roles = async {
        caches.await;
        if let Some(step) = roles {
            bootstrap::roles::reconcile(of_roles, kubelet_user, step).await;
        }
    };
    let fairness = async {
        steps.built_in_caches.wait_done().await;
        let first_pass = FirstPass::new(|| steps.flow_control.done());
        flow_control::run_controller(&registry, state.seats.fairness(), first_pass).await;
    };
    // Order: no request needs the Lease, so startup does not wait for it to be written.
    let after_start = async {
        steps.wait_for_requirements().await;
        steps.maintenance.done();
        if let Some(process) = ProcessInfo::current() {
            let has_heartbeats = heartbeat.is_some();
            identity_lease::run_controller(&registry, &process.host_name, has_heartbeats).await;
        }
    };
    // Order: this does not wait for startup, which a leaked address of the `kubernetes` Service
    // would block.
    let first_pass = FirstPass::new(|| steps.allocations.done());
    let leaks = service_leaks::free_leaked_addresses(&registry, state.request_timeout, first_pass);
    tokio::join!(
        definitions,
        leaks,
        roles,
        extensions,
        registration,
        fairness,
        after_start,
        state.certificates.warn_regularly()
    );
}

/// Completes a step once its controller is ready. Waits forever if the controller has stopped.
async fn complete(step: &StartupStep, ready: tokio::sync::oneshot::Receiver<()>) {
    match ready.await {
        Ok(()) => step.done(),
        Err(_) => std::future::pending().await,
    }
}

/// Periodically probes the stores and updates their health check.
pub(super) async fn probe_stores(
    registry: Arc<Registry>,
    step: Arc<StartupStep>,
    interval: Option<Duration>,
) {
    let mut pulse = tokio::time::interval(interval.unwrap_or(STORE_PROBE_INTERVAL));
    pulse.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        pulse.tick().await;
        let probes = try_join_all(registry.stores().map(|store| store.current_revision()));
        match tokio::time::timeout(STORE_PROBE_INTERVAL, probes).await {
            Ok(Ok(_)) => step.done(),
            Ok(Err(error)) => step.undone(&error.to_string()),
            Err(_) => step.undone("the store is not responding"),
        }
    }
}
