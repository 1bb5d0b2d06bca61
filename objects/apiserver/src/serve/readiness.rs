//! The steps of startup, which `/readyz` reports.
//!
//! Compat: kube-apiserver has a check for each of its post-start hooks. Engram starts in fewer
//! steps, and reports each step under the names of all hooks whose work it does.

use std::sync::Arc;

use api_storage::encryption::EncryptedStorage;

use super::authorization::AuthorizationMode;
use crate::rest::{
    DEFINITIONS_CHECK, EXTENSIONS_CHECK, Health, HealthCheck, LogCheck, Ping, StartupStep,
};

/// The checks that pass once the caches of the built-in resources are filled.
const BUILT_IN_CACHES: &[&str] = &[
    "poststarthook/storage-readiness",
    "poststarthook/generic-apiserver-start-informers",
    "poststarthook/start-apiserver-admission-initializer",
];
/// The checks that pass once the existing custom resources are served.
const DEFINITIONS: &[&str] = &[
    DEFINITIONS_CHECK,
    "poststarthook/start-apiextensions-informers",
    "poststarthook/start-apiextensions-controllers",
];
/// The checks that pass once the existing extension servers are routed and monitored.
const EXTENSIONS: &[&str] = &[
    EXTENSIONS_CHECK,
    "poststarthook/start-kube-aggregator-informers",
    "poststarthook/apiservice-status-remote-available-controller",
    "poststarthook/apiservice-discovery-controller",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/apiservice-openapiv3-controller",
];
/// The checks that pass once the system objects exist.
const OBJECTS: &[&str] = &[
    "poststarthook/start-system-namespaces-controller",
    "poststarthook/bootstrap-controller",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
    "poststarthook/start-cluster-authentication-info-controller",
    "poststarthook/start-kubernetes-service-cidr-controller",
    "poststarthook/start-legacy-token-tracking-controller",
];
/// The checks that pass once the APIServices of the built-in groups exist.
const REGISTRATION: &[&str] = &[
    "autoregister-completion",
    "poststarthook/kube-apiserver-autoregistration",
    "poststarthook/apiservice-status-local-available-controller",
];
/// The checks that pass once the controllers that no request depends on have started.
const MAINTENANCE: &[&str] = &[
    "poststarthook/priority-and-fairness-config-consumer",
    "poststarthook/priority-and-fairness-filter",
    "poststarthook/start-kube-apiserver-identity-lease-controller",
    "poststarthook/start-kube-apiserver-identity-lease-garbage-collector",
];

/// The startup steps that must complete before the server is ready.
#[derive(Debug, Clone)]
pub(super) struct StartupSteps {
    pub(super) store: Arc<StartupStep>,
    pub(super) caches: Arc<StartupStep>,
    pub(super) built_in_caches: Arc<StartupStep>,
    pub(super) definitions: Arc<StartupStep>,
    pub(super) extensions: Arc<StartupStep>,
    pub(super) objects: Arc<StartupStep>,
    pub(super) registration: Arc<StartupStep>,
    pub(super) maintenance: Arc<StartupStep>,
    /// The first pass over the default flow schemas and priority levels.
    pub(super) flow_control: Arc<StartupStep>,
    /// The first pass over the cluster IPs and node ports of the Services.
    pub(super) allocations: Arc<StartupStep>,
    /// The step that creates the default roles. `None` without RBAC, in which case kube-apiserver
    /// creates none either.
    pub(super) roles: Option<Arc<StartupStep>>,
}

impl StartupSteps {
    pub(super) fn new(authorization: &[AuthorizationMode]) -> Self {
        let by_roles = authorization.contains(&AuthorizationMode::Rbac);
        let hook = |names: &[&'static str]| StartupStep::hook(names[0]);
        StartupSteps {
            store: StartupStep::vital("etcd", "not reached yet"),
            caches: StartupStep::new("informer-sync", "caches are being filled"),
            built_in_caches: hook(BUILT_IN_CACHES),
            definitions: hook(DEFINITIONS),
            extensions: hook(EXTENSIONS),
            objects: hook(OBJECTS),
            registration: hook(REGISTRATION),
            maintenance: hook(MAINTENANCE),
            flow_control: hook(&["poststarthook/priority-and-fairness-config-producer"]),
            allocations: hook(&["poststarthook/start-service-ip-repair-controllers"]),
            roles: by_roles.then(|| hook(&["poststarthook/rbac/bootstrap-roles"])),
        }
    }

    /// Waits for the steps that `maintenance` follows.
    pub(super) async fn wait_for_requirements(&self) {
        let steps = [&self.store, &self.caches, &self.objects, &self.registration];
        for step in steps.into_iter().chain(&self.roles) {
            step.wait_done().await;
        }
    }

    pub(super) async fn wait_done(&self) {
        for step in [&self.maintenance, &self.flow_control, &self.allocations] {
            step.wait_done().await;
        }
    }

    pub(super) fn health(&self, kms_check: Option<EncryptedStorage>) -> Health {
        let mut checks: Vec<Arc<dyn HealthCheck>> = vec![
            Arc::new(Ping),
            Arc::new(LogCheck),
            self.store.clone(),
            self.store.alias("etcd-readiness"),
            self.caches.clone(),
        ];
        let hooks = [
            (&self.built_in_caches, BUILT_IN_CACHES),
            (&self.definitions, DEFINITIONS),
            (&self.extensions, EXTENSIONS),
            (&self.objects, OBJECTS),
            (&self.registration, REGISTRATION),
            (&self.maintenance, MAINTENANCE),
        ];
        for (step, names) in hooks {
            checks.extend(names.iter().map(|name| step.alias(name)));
        }
        let single = [&self.flow_control, &self.allocations].into_iter().chain(&self.roles);
        checks.extend(single.map(|step| Arc::clone(step) as Arc<dyn HealthCheck>));
        checks.extend(kms_check.map(|it| Arc::new(it) as Arc<dyn HealthCheck>));
        Health::new(checks)
    }
}
