//! Follows the writes that take volumes and devices, until the caches show what became of them.
//!
//! Each write is conditional on a resource version. Once the cache has a later version, the write
//! has either taken effect or never will. After an unknown outcome, an annotation forces a later
//! version. The write itself is not repeated, because its pod and claim may be gone by then.

use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::error::is_conflict;
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use futures::future::BoxFuture;
use serde_json::json;

use crate::write_error::WriteError;
use crate::writer::{PatchBuilder, SchedulerWriter, send_patch, version};

const FENCE_ANNOTATION: &str = "engram.dev/fenced-version";
const REPEAT_AFTER_MIN: Duration = Duration::from_millis(500);
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(10);

/// The writes of one placement to its volumes and claims.
pub(crate) struct ReservingWrites<'a> {
    pub(super) writer: &'a SchedulerWriter,
    unsettled: Vec<BoxFuture<'a, ()>>,
}

impl<'a> ReservingWrites<'a> {
    pub(crate) fn new(writer: &'a SchedulerWriter) -> Self {
        Self { writer, unsettled: Vec::new() }
    }

    /// Patches an object like [`SchedulerWriter::edit`]. The object must have been in `cache`, so
    /// that its absence there proves its deletion.
    pub(super) async fn edit<K: InformerKind>(
        &mut self,
        cache: &'a Informer<K>,
        object: &K,
        build_patch: PatchBuilder<'_, K>,
    ) -> Result<Box<K>, WriteError> {
        let writer = self.writer;
        let key = ObjectKey::of(object);
        let api = Api::<K>::namespaced(writer.context.client.clone(), &key.namespace);
        let outcome = writer.edit(api.clone(), object, build_patch).await;
        let (awaited, mut fence) = match &outcome {
            Ok(stored) => (version(&**stored), None),
            Err(WriteError::Unknown { version, .. }) => {
                let text = version.to_string();
                let fields =
                    json!({ "resourceVersion": text, "annotations": { FENCE_ANNOTATION: text } });
                (version.saturating_add(1), Some(json!({ "metadata": fields })))
            }
            Err(_) => return outcome,
        };
        self.unsettled.push(Box::pin(async move {
            let is_cached = || Ok(cache.get(&key).is_none_or(|it| version(&*it) >= awaited));
            let mut delay = REPEAT_AFTER_MIN;
            while writer.wait_until(delay, &is_cached).await.is_err() {
                delay = REPEAT_AFTER_MAX.min(delay * 2);
                let Some(patch) = &fence else { continue };
                let _permit = writer.calls.acquire().await;
                match send_patch(&api, &key.name, patch).await {
                    Err(error) if !is_conflict(&error) => {
                        tracing::warn!(%key, %error, "a reservation is still unconfirmed");
                    }
                    _ => fence = None,
                }
            }
        }));
        outcome
    }

    /// Waits until the caches show the outcome of every write.
    pub(crate) async fn settle(self) {
        futures::future::join_all(self.unsettled).await;
    }
}
