//! Follows the writes that take volumes and devices, until the caches show what became of them.
//!
//! Each write is conditional on a resource version. Once the cache has a later version, the write
//! has either taken effect or never will. After an unknown outcome, an annotation forces a later
//! version. The write itself is not repeated, because its pod and claim may be gone by then.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::error::is_conflict;
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims;
use futures::future::BoxFuture;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceSlice};
use serde_json::{Value, json};

use crate::watches::SchedulerInput;
use crate::write_error::WriteError;
use crate::writer::{PATCH_TIMEOUT, PatchBuilder, SchedulerWriter, send_patch, version};

const FENCE_ANNOTATION: &str = "engram.dev/fenced-version";
const REPEAT_AFTER_MIN: Duration = Duration::from_millis(500);
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(10);
/// The longest wait for an earlier leader's writes, so that one claim that rejects the annotation
/// cannot block all devices. It exceeds the timeout of those writes, because the store may still
/// be committing a write when its request times out.
const TAKE_OVER_WAIT_MAX: Duration = PATCH_TIMEOUT.saturating_add(Duration::from_secs(26));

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
        let key = ObjectKey::of(object);
        let api = Api::<K>::namespaced(self.writer.context.client.clone(), &key.namespace);
        let outcome = self.writer.edit(api, object, build_patch).await;
        match &outcome {
            Ok(stored) => self.follow(cache, key, version(&**stored), None),
            Err(WriteError::Unknown { version, .. }) => self.follow_unknown(cache, key, *version),
            Err(_) => {}
        }
        outcome
    }

    /// Follows a write that can take effect for as long as the object has this version.
    fn follow_unknown<K: InformerKind>(
        &mut self,
        cache: &'a Informer<K>,
        key: ObjectKey,
        version: u64,
    ) {
        let text = version.to_string();
        let fields = json!({ "resourceVersion": text, "annotations": { FENCE_ANNOTATION: text } });
        self.follow(cache, key, version.saturating_add(1), Some(json!({ "metadata": fields })));
    }

    fn follow<K: InformerKind>(
        &mut self,
        cache: &'a Informer<K>,
        key: ObjectKey,
        awaited: u64,
        mut fence: Option<Value>,
    ) {
        let writer = self.writer;
        let api = Api::<K>::namespaced(writer.context.client.clone(), &key.namespace);
        self.unsettled.push(Box::pin(async move {
            let is_cached = || Ok(cache.get(&key).is_none_or(|it| version(&*it) >= awaited));
            let mut delay = REPEAT_AFTER_MIN;
            while writer.wait_until(delay, &is_cached).await.is_err() {
                delay = REPEAT_AFTER_MAX.min(delay * 2);
                let Some(patch) = &fence else { continue };
                let _permit = writer.begin_call().await;
                match send_patch(&api, &key.name, patch).await {
                    Ok(_) => fence = None,
                    // A conflict proves nothing, because a webhook can return it too.
                    Err(error) if is_conflict(&error) => {}
                    Err(error) => {
                        tracing::warn!(%key, %error, "a reservation is still unconfirmed");
                    }
                }
            }
        }));
    }

    /// Waits until the caches show the outcome of every write.
    pub(crate) async fn settle(self) {
        futures::future::join_all(self.unsettled).await;
    }
}

/// Lets the loop allocate devices once the caches are filled, and show what became of the
/// allocations that an earlier leader may have sent. Their claims already have the finalizer.
pub(crate) async fn take_over_devices(writer: Arc<SchedulerWriter>) {
    let cache = &writer.objects.resource_claims;
    writer.context.informer::<ResourceSlice>().synced().await;
    writer.context.informer::<DeviceClass>().synced().await;
    writer.context.informer::<DeviceTaintRule>().synced().await;
    cache.synced().await;
    let (mut writes, all) = (ReservingWrites::new(&writer), cache.list());
    for claim in &all {
        if claims::has_finalizer(claim) && claims::allocation(claim).is_none() {
            writes.follow_unknown(cache, ObjectKey::of(&**claim), version(&**claim));
        }
    }
    if tokio::time::timeout(TAKE_OVER_WAIT_MAX, writes.settle()).await.is_err() {
        tracing::warn!("cannot confirm that the allocations of an earlier leader have ended");
    }
    // The cache can show a change before the informer has told the loop.
    for claim in all {
        writer.send(SchedulerInput::ResourceClaim(ObjectKey::of(&*claim)));
    }
    writer.send(SchedulerInput::DevicesComplete);
}
