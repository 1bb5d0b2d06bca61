//! Deletion protection for cluster-scoped objects.
//!
//! Must not know: how to determine whether an object is in use.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use kube::ResourceExt;
use kube::core::ClusterResourceScope;

/// The protection controller for one cluster-scoped kind.
pub(super) struct Protection<K> {
    /// The controller's name in the log.
    pub(super) controller: &'static str,
    pub(super) finalizer: &'static str,
    pub(super) objects: Informer<K>,
    /// The names of the objects to reconcile. The caller adds an object when it may have become
    /// unused.
    pub(super) queue: Queue<String>,
}

impl<K: InformerKind> Protection<K>
where
    K: kube::Resource<Scope = ClusterResourceScope>,
{
    /// Runs the controller until shutdown. `is_used` is called for objects that are being deleted.
    pub(super) async fn run(
        self,
        context: Context,
        is_used: impl Fn(&K) -> bool + Clone + Send + Sync + 'static,
    ) {
        let (name, queue) = (self.controller, self.queue.clone());
        let it = Arc::new((self, Api::<K>::all(context.client.clone()), is_used));
        on_change(&it.0.objects, &it, |(this, ..), change| {
            let meta = change.object().meta();
            if super::is_held_by(this.finalizer, meta) || super::lacks(this.finalizer, meta) {
                this.queue.add(change.object().name_any());
            }
        });
        reconcile_keys(
            &context,
            name,
            context.workers,
            &queue,
            &it,
            |(this, api, is_used), name| this.reconcile(api, name, is_used.clone()).boxed(),
        )
        .await;
    }

    async fn reconcile(
        &self,
        api: &Api<K>,
        name: &str,
        is_used: impl Fn(&K) -> bool,
    ) -> ReconcileResult {
        let Some(object) = self.objects.get(&ObjectKey::new("", name)) else { return Ok(None) };
        if super::is_held_by(self.finalizer, object.meta()) && !is_used(&object) {
            super::remove(api, &*object, self.finalizer).await?;
        } else if super::lacks(self.finalizer, object.meta()) {
            super::add(api, &*object, self.finalizer).await?;
        }
        Ok(None)
    }
}
