//! The handle through which the ResourceQuota plugin updates the status of quotas.
//!
//! Invariant: the handle can write no other resource.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use api_base::status::Status;
use api_storage::cache::Object;
use api_storage::storage::Revision;
use parking_lot::Mutex;
use registry::admission::ResourceId;
use registry::state::{Attempt, PendingWrite};
use registry::{Registry, ServedResource, errors};
use schema::Value;

pub(super) const QUOTAS: ResourceId = ("", "v1", "resourcequotas");
/// The number of remembered updates. A charge that needs a forgotten update is not refunded.
const OWN_UPDATES_MAX: usize = 4096;

/// The revisions before and after this server's latest updates of quotas, oldest first.
type OwnUpdates = Arc<Mutex<VecDeque<(Revision, Revision)>>>;

/// A client for ResourceQuotas. Its reference is weak, because the registry owns the plugin.
#[derive(Debug, Clone)]
pub(crate) struct QuotaClient(Weak<Registry>, OwnUpdates);

/// The quotas of one namespace.
pub(super) struct NamespaceQuotas {
    registry: Arc<Registry>,
    resource: Arc<ServedResource>,
    own_updates: OwnUpdates,
    pub(super) namespace: String,
}

impl QuotaClient {
    pub(crate) fn new(registry: &Arc<Registry>) -> Self {
        Self(Arc::downgrade(registry), Arc::default())
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> Result<NamespaceQuotas, Status> {
        let registry =
            self.0.upgrade().ok_or_else(|| Status::internal("the server is stopping"))?;
        let (group, version, plural) = QUOTAS;
        let resource =
            registry.resource(group, version, plural).ok_or_else(Status::no_such_path)?;
        Ok(NamespaceQuotas {
            registry,
            resource,
            own_updates: Arc::clone(&self.1),
            namespace: namespace.to_owned(),
        })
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

    /// Replaces a quota. Returns false if another writer changed it first.
    pub(super) async fn update(
        &self,
        writing: &mut PendingWrite<'_>,
        quota: Value,
        dry_run: bool,
    ) -> Result<bool, Status> {
        let before = revision_of(writing);
        let Attempt::Done(after) = writing.write(&quota, dry_run).await? else {
            return Ok(false);
        };
        if !dry_run {
            writing.set_current(quota, after);
            let mut updates = self.own_updates.lock();
            if updates.len() == OWN_UPDATES_MAX {
                updates.pop_front();
            }
            updates.push_back((before, after));
        }
        Ok(true)
    }

    /// Returns the revision that a quota has if only this server has updated it since `revision`.
    pub(super) fn follow_own_updates(&self, revision: Revision) -> Revision {
        let updates = self.own_updates.lock();
        updates.iter().fold(revision, |at, &(before, after)| if at == before { after } else { at })
    }
}

pub(super) fn revision_of(writing: &PendingWrite<'_>) -> Revision {
    writing.current.as_ref().map_or(Revision::NONE, |quota| quota.revision)
}
