//! A generic controller that deletes objects when they expire.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::requests::delete;
use controller_runtime::context::Context;
use controller_runtime::controller::{queue_changes, reconcile_keys};
use controller_runtime::informer::InformerKind;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use jiff::Timestamp;

/// The maximum wait before an expiry time is rechecked, because the wall clock may be changed in
/// the meantime.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Deletes expired objects until shutdown. Objects for which `expiry` returns `None` are kept.
pub(crate) async fn delete_expired<K: InformerKind>(
    context: Context,
    name: &'static str,
    expiry: fn(&K) -> Option<Timestamp>,
) {
    let (objects, queue) = (context.informer::<K>(), Queue::new());
    queue_changes(&objects, &queue, move |change| expiry(change.object()).is_some());
    let state = Arc::new((context.client.clone(), objects, expiry, context.clock));
    reconcile_keys(&context, name, 1, &queue, &state, |(client, objects, expiry, clock), key| {
        Box::pin(async move {
            let object = objects.get(key).filter(|object| !is_being_deleted(object.meta()));
            let Some((end, object)) = object.as_deref().and_then(expiry).zip(object) else {
                return Ok(None);
            };
            if let Ok(left) = Duration::try_from(end.duration_since(clock.now()))
                && !left.is_zero()
            {
                return Ok(Some(left.min(WAIT_MAX)));
            }
            delete(client, &*object).await?;
            Ok(None)
        })
    })
    .await;
}
