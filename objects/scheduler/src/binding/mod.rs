//! Writes a scheduling decision: first the pod's volumes and devices, then its binding
//! (`DefaultBinder`).
//!
//! Invariant: a pod is bound only after the caches show its volumes and devices as taken.

mod devices;
mod reserving;
mod volumes;

use controller_runtime::api::body;
use controller_runtime::key::ObjectKey;
use futures::TryFutureExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use serde_json::json;

use crate::events::PodEvent;
use crate::framework::placement::Placement;
use crate::write_error::{BindingError, WriteError};
use crate::writer::SchedulerWriter;

pub(super) use devices::free_claim;
pub(super) use reserving::{ReservingWrites, take_over_devices};

impl Placement {
    pub(super) async fn write(&self, writes: &mut ReservingWrites<'_>) -> Result<(), BindingError> {
        let writer = writes.writer;
        if self.is_slow() {
            Box::pin(self.prepare(writes)).await?;
        }
        let permit = writer.begin_call().await;
        // The future is boxed, so that the many tasks that wait for a permit stay small.
        Box::pin(self.bind(writer)).await?;
        drop(permit);
        let note = format!("Successfully assigned {} to {}", self.pod.key, self.node);
        writer.events.record(PodEvent::new(&self.pod, "Scheduled", "Binding", note));
        Ok(())
    }

    async fn prepare(&self, writes: &mut ReservingWrites<'_>) -> Result<(), BindingError> {
        let writer = writes.writer;
        writer.write_nomination(&self.pod, Some(&self.node)).await;
        let versions = volumes::bind(writes, self).await?;
        let preparation = async {
            let claims = devices::reserve(writes, self).await.map_err(BindingError::Devices)?;
            // Only the waits overlap, because a dropped write would not be followed.
            futures::future::try_join(
                volumes::wait(writer, self, &versions).map_err(|error| match error {
                    WriteError::Aborted => BindingError::VolumeWaitAborted,
                    other => BindingError::VolumeWait(other),
                }),
                devices::wait(writer, self, &claims).map_err(BindingError::Devices),
            )
            .await
        };
        let outcome = preparation.await;
        if outcome.is_err() {
            devices::unreserve(writes, self).await;
        }
        outcome.map(drop)
    }

    async fn unless_aborted(
        &self,
        wait: impl Future<Output = Result<(), WriteError>>,
    ) -> Result<(), WriteError> {
        self.abort.run_until_cancelled(wait).await.unwrap_or(Err(WriteError::Aborted))
    }

    async fn bind(&self, writer: &SchedulerWriter) -> Result<(), BindingError> {
        let mut extenders = writer.extenders.iter();
        let binder = extenders.find(|it| it.binds() && it.is_interested_in(&self.pod));
        if let Some(extender) = binder {
            match writer.context.run_fenced(extender.bind(&self.pod, &self.node)).await? {
                Ok(()) => return Ok(()),
                Err(error) => extender.fail_unless_ignorable(error)?,
            }
        }
        let ObjectKey { namespace, name } = &self.pod.key;
        let binding = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            // The UID makes the server reject the binding for another pod of the same name.
            "metadata": { "name": name, "namespace": namespace, "uid": self.pod.uid },
            "target": { "kind": "Node", "name": self.node },
        });
        let (pods, params) = (writer.api::<Pod>(&self.pod), PostParams::default());
        let outcome =
            pods.call(|to| to.create_subresource("binding", name, &params, body(&binding))).await;
        outcome.map_err(|error| BindingError::Bind { error, follows_extender: binder.is_some() })
    }
}
