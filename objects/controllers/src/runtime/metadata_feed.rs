//! An informer without its type, for the garbage collector, which reads only metadata.

use futures::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::runtime::informer::{Change, Informer, InformerKind};

/// Gets an object's metadata before and after a change; none where the object does not exist.
pub(crate) type MetadataHandler =
    Box<dyn Fn(Option<&ObjectMeta>, Option<&ObjectMeta>) + Send + Sync>;

pub(crate) trait MetadataFeed: Send + Sync {
    fn is_of(&self, group: &str, plural: &str) -> bool;

    /// Subscribes `handler`. The future ends when the handler has seen the first whole state.
    fn follow(&self, handler: MetadataHandler) -> BoxFuture<'static, ()>;
}

impl<K: InformerKind> MetadataFeed for Informer<K> {
    fn is_of(&self, group: &str, plural: &str) -> bool {
        K::group(&()) == group && K::plural(&()) == plural
    }

    fn follow(&self, handler: MetadataHandler) -> BoxFuture<'static, ()> {
        self.subscribe(move |change| match change {
            Change::Added(new) => handler(None, Some(new.meta())),
            Change::Updated { old, new } => handler(Some(old.meta()), Some(new.meta())),
            Change::Deleted(old) => handler(Some(old.meta()), None),
        });
        let informer = self.clone();
        Box::pin(async move { informer.synced().await })
    }
}
