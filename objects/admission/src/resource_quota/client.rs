//! The handle through which the ResourceQuota plugin updates the status of quotas.
//!
//! Invariant: the handle can write no other resource.

use std::sync::{Arc, Weak};

use api_base::status::Status;
use api_storage::cache::Object;
use registry::admission::ResourceId;
use registry::state::PendingWrite;
use registry::{Registry, ServedResource, errors};

pub(super) const QUOTAS: ResourceId = ("", "v1", "resourcequotas");

/// A client for ResourceQuotas. Its reference is weak, because the registry owns the plugin.
#[derive(Debug, Clone)]
pub(crate) struct QuotaClient(Weak<Registry>);

/// The quotas of one namespace.
pub(super) struct NamespaceQuotas {
    registry: Arc<Registry>,
    resource: Arc<ServedResource>,
    pub(super) namespace: String,
}

impl QuotaClient {
    pub(crate) fn new(registry: &Arc<Registry>) -> Self {
        Self(Arc::downgrade(registry))
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> Result<NamespaceQuotas, Status> {
        let registry =
            self.0.upgrade().ok_or_else(|| Status::internal("the server is stopping"))?;
        let (group, version, plural) = QUOTAS;
        let resource =
            registry.resource(group, version, plural).ok_or_else(Status::no_such_path)?;
        Ok(NamespaceQuotas { registry, resource, namespace: namespace.to_owned() })
    }
}

impl NamespaceQuotas {
    /// Lists the cached quotas.
    pub(super) async fn list(&self) -> Result<Vec<Arc<Object>>, Status> {
        let quotas = self.registry.cache(&self.resource).all_in_namespace(&self.namespace).await;
        quotas.map_err(|error| errors::from_cache_error(&self.resource, "list", error))
    }

    /// Starts a compare-and-swap update of a quota, which bypasses admission.
    pub(super) async fn begin_update(&self, name: &str) -> Result<PendingWrite<'_>, Status> {
        self.registry.begin_write(&self.resource, "update", &self.namespace, name).await
    }
}
