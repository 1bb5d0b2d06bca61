//! The steps of startup, which `/readyz` reports.

use std::sync::Arc;

use api_storage::encryption::EncryptedStorage;

use super::authorization::AuthorizationMode;
use crate::rest::{Health, HealthCheck, Ping, StartupStep};

/// The startup steps that must complete before the server is ready.
#[derive(Debug, Clone)]
pub(super) struct StartupSteps {
    pub(super) store: Arc<StartupStep>,
    pub(super) caches: Arc<StartupStep>,
    pub(super) objects: Arc<StartupStep>,
    /// The step that creates the default roles. `None` without RBAC, in which case kube-apiserver
    /// creates none either.
    pub(super) roles: Option<Arc<StartupStep>>,
}

impl StartupSteps {
    pub(super) fn new(authorization: &[AuthorizationMode]) -> Self {
        let by_roles = authorization.contains(&AuthorizationMode::Rbac);
        let roles = || StartupStep::new("poststarthook/rbac/bootstrap-roles", "not yet");
        StartupSteps {
            store: StartupStep::vital("etcd", "not reached yet"),
            caches: StartupStep::new("informer-sync", "caches are being filled"),
            objects: StartupStep::new(
                "poststarthook/start-system-namespaces-controller",
                "not yet",
            ),
            roles: by_roles.then(roles),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<StartupStep>> {
        [&self.store, &self.caches, &self.objects].into_iter().chain(&self.roles)
    }

    pub(super) async fn wait_done(&self) {
        for step in self.all() {
            step.wait_done().await;
        }
    }

    pub(super) fn health(&self, kms_check: Option<EncryptedStorage>) -> Health {
        let mut checks: Vec<Arc<dyn HealthCheck>> = vec![Arc::new(Ping)];
        checks.extend(self.all().map(|step| Arc::clone(step) as Arc<dyn HealthCheck>));
        checks.extend(kms_check.map(|it| Arc::new(it) as Arc<dyn HealthCheck>));
        Health::new(checks)
    }
}
