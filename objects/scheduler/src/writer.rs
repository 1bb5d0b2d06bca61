//! State shared by the tasks that write the scheduler's decisions to the API server.
//!
//! Invariant: at most [`CALLS_MAX`] API calls are in flight, not counting event writes. A task that
//! waits for another controller holds no permit.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::{Api, ApiCall};
use controller_runtime::context::Context;
use controller_runtime::error::{is_conflict, is_rejected};
use controller_runtime::health::progress::{self, BusyTask};
use controller_runtime::informer::InformerKind;
use controller_runtime::objects::pods;
use futures::FutureExt as _;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::core::request::Error::BuildRequest;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::events::PodEvents;
use crate::framework::extender::Extender;
use crate::framework::objects::ClusterObjects;
use crate::snapshot::{PodInfo, nominated_node};
use crate::watches::{SchedulerInbox, SchedulerInput};
use crate::write_error::WriteError;

/// The maximum number of concurrent API calls. It is large enough for the store to commit many
/// bindings with each sync.
const CALLS_MAX: usize = 64;
const CONFLICTS_MAX: usize = 16;
/// The longest time for which the API server works on a patch, whatever its `--request-timeout` is.
/// *Source*: kube-apiserver has this limit for every patch.
pub(super) const PATCH_TIMEOUT: Duration = Duration::from_secs(34);
/// The minimum interval at which a waiting task checks the caches, however fast they change.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A function that returns the strategic merge patch for an object, or `None` if no change is
/// needed.
pub(super) type PatchBuilder<'a, K> = &'a (dyn Fn(&K) -> Result<Option<Value>, WriteError> + Sync);

pub(super) struct SchedulerWriter {
    pub(super) context: Context,
    pub(super) extenders: Arc<[Extender]>,
    pub(super) objects: ClusterObjects,
    pub(super) events: PodEvents,
    calls: Semaphore,
    inbox: SchedulerInbox,
    changes: watch::Sender<()>,
}

impl SchedulerWriter {
    pub(super) fn new(context: Context, extenders: Arc<[Extender]>, inbox: SchedulerInbox) -> Self {
        Self {
            objects: ClusterObjects::watch(&context, &inbox),
            events: PodEvents::start(&context.with_own_rate()),
            calls: Semaphore::new(CALLS_MAX),
            changes: watch::Sender::new(()),
            context,
            extenders,
            inbox,
        }
    }

    /// Spawns a task that is cancelled at shutdown, because another process may be the leader by
    /// then.
    pub(super) fn spawn<F>(self: &Arc<Self>, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let shutdown = self.context.shutdown.clone();
        let task = shutdown.run_until_cancelled_owned(Box::pin(task(self.clone())));
        self.context.spawn(task.map(drop));
    }

    /// Waits for a permit. The task counts as busy while it holds the permit, so that a call that
    /// never ends is reported as a stall.
    pub(super) async fn begin_call(&self) -> (SemaphorePermit<'_>, BusyTask) {
        (self.calls.acquire().await.expect("the semaphore is never closed"), progress::mark_busy())
    }

    pub(super) fn send(&self, input: SchedulerInput) {
        // Sending fails only after shutdown.
        let _ = self.inbox.send(input);
    }

    pub(super) fn api<K>(&self, pod: &PodInfo) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        Api::namespaced(self.context.client.clone(), &pod.key.namespace)
    }

    /// Patches an object, or its status if the patch has a status, conditional on the resource
    /// version. After a conflict, reads the object again and rebuilds the patch.
    pub(super) async fn edit<K: InformerKind>(
        &self,
        api: Api<K>,
        cached: &K,
        build_patch: PatchBuilder<'_, K>,
    ) -> Result<Box<K>, WriteError> {
        let _permit = self.begin_call().await;
        // The future is boxed, so that the many tasks that wait for a permit stay small.
        Box::pin(async {
            let name = cached.name_any();
            let mut object = cached.clone();
            for _ in 0..CONFLICTS_MAX {
                let Some(mut patch) = build_patch(&object)? else { return Ok(Box::new(object)) };
                patch["metadata"]["resourceVersion"] = json!(object.resource_version());
                match send_patch(&api, &name, &patch).await {
                    Ok(stored) => return Ok(Box::new(stored)),
                    Err(error) if is_conflict(&error) => {}
                    Err(error) if is_rejected(&error) => return Err(error.into()),
                    Err(error) => {
                        return Err(WriteError::Unknown {
                            error: Box::new(error),
                            version: version(&object),
                        });
                    }
                }
                object = api.get(&name).await?;
                if object.meta().uid != cached.meta().uid {
                    break;
                }
            }
            Err(WriteError::Modified { kind: K::kind(&()).into_owned(), name })
        })
        .await
    }

    /// Sets or clears `status.nominatedNodeName`. The field is only informational, so a failure is
    /// just logged.
    pub(super) async fn write_nomination(&self, pod: &PodInfo, node: Option<&str>) {
        let build_patch = |pod: &Pod| {
            let differs = pods::node_name(pod).is_none() && nominated_node(pod) != node;
            Ok(differs.then(|| json!({ "status": { "nominatedNodeName": node } })))
        };
        let newest = self.objects.pods.get(&pod.key).filter(|it| it.uid() == pod.object.uid());
        if let Some(newest) = newest
            && let Err(error) = self.edit(self.api(pod), &*newest, &build_patch).await
        {
            tracing::debug!(key = %pod.key, %error, "cannot write the nominated node");
        }
    }

    /// Wakes the tasks in [`Self::wait_until`], so that they check their conditions again.
    pub(super) fn announce_change(&self) {
        self.changes.send_replace(());
    }

    pub(super) async fn wait_until(
        &self,
        timeout: Duration,
        is_done: &(dyn Fn() -> Result<bool, WriteError> + Sync),
    ) -> Result<(), WriteError> {
        let mut changes = self.changes.subscribe();
        let wait = async {
            while !is_done()? {
                let _ = tokio::join!(changes.changed(), tokio::time::sleep(RECHECK_INTERVAL));
            }
            Ok(())
        };
        let outcome = tokio::time::timeout(timeout, wait).await;
        outcome.unwrap_or(Err(WriteError::Timeout))
    }
}

/// Sends a strategic merge patch to an object, or to its status if the patch has a status.
pub(super) fn send_patch<K: InformerKind>(api: &Api<K>, name: &str, patch: &Value) -> ApiCall<K> {
    let body = Patch::Strategic(patch.clone());
    let call = api.call(|to| {
        let mut request = match patch.get("status") {
            Some(_) => to.patch_subresource("status", name, &PatchParams::default(), &body)?,
            None => to.patch(name, &PatchParams::default(), &body)?,
        };
        let uri = format!("{}?timeout={}s", request.uri().path(), PATCH_TIMEOUT.as_secs());
        *request.uri_mut() =
            http::Uri::try_from(uri).map_err(|error| BuildRequest(error.into()))?;
        Ok(request)
    });
    call.returning()
}

/// Returns the resource version as a number, for checking whether a cache shows a write yet.
pub(super) fn version(object: &impl Resource) -> u64 {
    object.meta().resource_version.as_ref().and_then(|it| it.parse().ok()).unwrap_or_default()
}
