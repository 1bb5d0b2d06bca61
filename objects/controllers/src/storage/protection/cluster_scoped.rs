//! The protection of objects that live in no namespace.
//!
//! Must not know: what makes an object used.

use std::sync::Arc;

use kube::ResourceExt;
use kube::core::ClusterResourceScope;

use crate::runtime::api::Api;
use crate::runtime::context::Context;
use crate::runtime::error::ReconcileResult;
use crate::runtime::informer::{Informer, InformerKind};
use crate::runtime::key::ObjectKey;
use crate::runtime::queue::Queue;
use crate::runtime::worker::work;

/// The protection of one kind.
pub(super) struct Protection<K> {
    /// The controller's name in the log.
    pub(super) controller: &'static str,
    pub(super) finalizer: &'static str,
    pub(super) objects: Informer<K>,
    /// Names of objects to look at; who learns that an object is no longer used adds it.
    pub(super) queue: Queue<String>,
}

impl<K: InformerKind> Protection<K>
where
    K: kube::Resource<Scope = ClusterResourceScope>,
{
    /// Runs until shutdown. `is_used` is asked about objects that are being deleted.
    pub(super) async fn run(
        self,
        context: Context,
        is_used: impl Fn(&K) -> bool + Clone + Send + Sync + 'static,
    ) {
        let (queue, finalizer) = (self.queue.clone(), self.finalizer);
        self.objects.subscribe(move |change| {
            let meta = change.object().meta();
            if super::is_held_by(finalizer, meta) || super::lacks(finalizer, meta) {
                queue.add(change.object().name_any());
            }
        });
        let api = Api::<K>::all(context.client.clone());
        let (name, workers, queue) = (self.controller, context.workers, self.queue.clone());
        let this = Arc::new(self);
        work(name, workers, queue, context.shutdown.clone(), move |name| {
            let (this, api, is_used) = (this.clone(), api.clone(), is_used.clone());
            async move { this.look_after(&api, &name, is_used).await }
        })
        .await;
    }

    async fn look_after(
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
