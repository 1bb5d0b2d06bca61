//! The namespace controller. It deletes everything in a terminating namespace, pods first, and
//! removes the namespace's finalizer once nothing remains.
//!
//! Invariants: the finalizer is removed only after every resource that the server has was checked
//! and found empty. A resource that could not be checked counts as not empty. Pods are deleted
//! before any object that they may need. Only objects that were listed while the namespace had its
//! UID are deleted, each by its own UID, so a late cleanup leaves a successor alone.

mod conditions;
mod contents;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::{Api, body};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::PostParams;
use kube::{Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

/// The finalizer that keeps a namespace until its content is deleted.
const FINALIZER: &str = "kubernetes";
/// The wait before a namespace is emptied, in which all API servers learn of the deletion, and
/// creations that were already admitted are stored. *Source*: kube-controller-manager 1.37.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The maximum delay before rechecking a namespace for content whose deletion is not watched.
const RECHECK_DELAY_MAX: Duration = Duration::from_secs(15);

/// Runs the namespace controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(Namespaces {
        clock: context.clock,
        client: context.client.clone(),
        namespaces: context.informer(),
        pods: context.informer(),
        queue: Queue::new(),
        first_seen: Mutex::default(),
    });
    if !all_synced!(context, controller.namespaces, controller.pods) {
        return;
    }
    on_change(&controller.namespaces, &controller, Namespaces::namespace_changed);
    on_change(&controller.pods, &controller, Namespaces::pod_changed);
    reconcile_keys(
        &context,
        "namespace",
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    )
    .await;
}

struct Namespaces {
    client: Client,
    namespaces: Informer<Namespace>,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
    /// When this process first saw each terminating namespace. The deletion timestamp would not do,
    /// because it comes from another machine's clock.
    first_seen: Mutex<HashMap<ObjectKey, Instant>>,
    clock: Clock,
}

impl Namespaces {
    fn namespace_changed(&self, change: &Change<Namespace>) {
        let key = ObjectKey::of(&**change.object());
        let deletion = |it: &Namespace| (it.uid(), it.metadata.deletion_timestamp.clone());
        if !matches!(change, Change::Updated { old, new } if deletion(old) == deletion(new)) {
            self.first_seen.lock().remove(&key);
        }
        if is_being_deleted(change.object().meta()) && !matches!(change, Change::Deleted(_)) {
            self.first_seen.lock().entry(key.clone()).or_insert_with(Instant::now);
            self.queue.add(key);
        }
    }

    /// Queues a terminating namespace when its last pod is deleted, because pods are what a
    /// namespace usually waits for.
    fn pod_changed(&self, change: &Change<Pod>) {
        let Change::Deleted(pod) = change else { return };
        let namespace = pod.namespace().unwrap_or_default();
        let key = ObjectKey::new("", namespace.clone());
        let is_terminating = self.namespaces.get(&key).is_some_and(|n| is_being_deleted(n.meta()));
        if is_terminating && !self.pods.has_any_in(&namespace) {
            self.queue.add(key);
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(namespace) = self.namespaces.get(key) else { return Ok(None) };
        let finalizers = namespace.spec.as_ref().and_then(|s| s.finalizers.as_deref());
        let has_finalizer = finalizers.unwrap_or_default().iter().any(|f| f == FINALIZER);
        if !is_being_deleted(namespace.meta()) || !has_finalizer {
            return Ok(None);
        }
        let waited = self.first_seen.lock().get(key).map_or(Duration::ZERO, Instant::elapsed);
        if waited < GRACE_PERIOD {
            return Ok(Some(GRACE_PERIOD - waited));
        }
        if contents::read_terminating(&self.client, &namespace).await?.is_none() {
            return Ok(None);
        }
        let mut left = contents::delete(&self.client, &namespace).await;
        // The pass may have failed because the namespace was undeleted, which keeps its UID.
        if !left.errors.is_empty()
            && contents::read_terminating(&self.client, &namespace).await?.is_none()
        {
            return Ok(None);
        }
        if left.is_empty() {
            // The server rejects the finalization while it has objects that no client can list.
            // Clearing that failure before each attempt would queue the namespace without end.
            let has_failed = conditions::has_content_failure(&namespace);
            if !has_failed {
                self.write_conditions(&namespace, &left).await?;
            }
            match self.finalize(&namespace).await {
                Ok(()) if has_failed => {}
                Err(error) if !error.is_conflict() => left.errors.push(error.message()),
                result => return result.map(|()| None),
            }
        }
        self.write_conditions(&namespace, &left).await?;
        if let Some(first) = left.errors.first() {
            return Err(Error::Object(format!("not all contents were deleted: {first}")));
        }
        Ok((!left.is_empty()).then(|| self.recheck_delay(&namespace)))
    }

    /// Returns the delay before the next deletion pass, which grows the longer the namespace has
    /// been terminating. The deletion of the last pod triggers a pass regardless.
    fn recheck_delay(&self, namespace: &Namespace) -> Duration {
        let since =
            namespace.meta().deletion_timestamp.as_ref().map_or(Timestamp::UNIX_EPOCH, |t| t.0);
        let waited = self.clock.now().duration_since(since).unsigned_abs();
        let least_ms = if self.pods.has_any_in(&namespace.name_any()) { 5000 } else { 250 };
        (waited.saturating_sub(GRACE_PERIOD) / 4)
            .clamp(Duration::from_millis(least_ms), RECHECK_DELAY_MAX)
    }

    async fn write_conditions(
        &self,
        namespace: &Namespace,
        left: &contents::RemainingContents,
    ) -> Result<(), Error> {
        let before = namespace.status.clone().and_then(|s| s.conditions).unwrap_or_default();
        let after = conditions::compute(&before, left, self.clock.now());
        if before == after {
            return Ok(());
        }
        let fields = json!({
            "metadata": {"uid": namespace.meta().uid},
            "status": {"conditions": after},
        });
        let api = Api::<Namespace>::all(self.client.clone());
        let name = namespace.name_any();
        ignore_not_found(api.update_fields(&name, Some("status"), &fields).await)?;
        Ok(())
    }

    async fn finalize(&self, namespace: &Namespace) -> Result<(), Error> {
        let api = Api::<Namespace>::all(self.client.clone());
        let name = namespace.name_any();
        // Read the namespace again, because its conditions were just written.
        let Some(mut live) = contents::read_terminating(&self.client, namespace).await? else {
            return Ok(());
        };
        let spec = live.spec.get_or_insert_default();
        spec.finalizers.get_or_insert_default().retain(|f| f != FINALIZER);
        let params = PostParams::default();
        let call = api.call(|to| to.replace_subresource("finalize", &name, &params, body(&live)));
        api.ignore_if_gone(namespace.meta(), call.await).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use controller_runtime::informer::reflector::Update;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use kube::client::Body;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stale_cache_does_not_empty_a_namespace_that_exists_again() {
        let live = json!({"metadata": {"name": "shop", "uid": "1"},
            "spec": {"finalizers": [FINALIZER]}});
        let mut cached: Namespace = serde_json::from_value(live.clone()).unwrap();
        cached.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let server = tower::service_fn(move |request: http::Request<Body>| {
            seen.lock().push(format!("{} {}", request.method(), request.uri().path()));
            let body = Body::from(live.to_string().into_bytes());
            async { Ok::<_, Infallible>(http::Response::new(body)) }
        });
        let controller = Namespaces {
            client: Client::new(server, "default"),
            namespaces: Informer::detached(),
            pods: Informer::detached(),
            queue: Queue::new(),
            first_seen: Mutex::default(),
            clock: Clock::SYSTEM,
        };
        controller.namespace_changed(&Change::Added(Arc::new(cached.clone())));
        tokio::time::advance(GRACE_PERIOD).await;
        controller.namespaces.apply(Update::Applied(cached));
        let result = controller.reconcile(&ObjectKey::new("", "shop")).await;
        assert_eq!(*requests.lock(), ["GET /api/v1/namespaces/shop"]);
        assert!(matches!(result, Ok(None)));
        controller.finalize(&controller.namespaces.list()[0]).await.unwrap();
        assert!(requests.lock().iter().all(|it| it.starts_with("GET")), "the finalizer must stay");
    }
}
