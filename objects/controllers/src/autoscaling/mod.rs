//! The horizontal pod autoscaler, which scales any resource with a `scale` subresource based on
//! metrics.
//!
//! Metrics cannot be watched, so each autoscaler is evaluated once per period, and immediately when
//! its spec changes. A failure is reported in the autoscaler's status and retried in the next
//! period.
//!
//! Invariants: a target is never scaled down while one of its metrics is missing. A target that a
//! user scaled to zero stays at zero. Recent recommendations are kept only in memory. After a
//! restart the current replica count serves as a recommendation, so a restart can delay a
//! scale-down but never speed it up.

mod behavior;
mod error;
mod estimate;
mod evaluation;
mod proposal;
mod samples;
mod settings;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use controller_runtime::api::{Api, requests};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, every, queue_all, queue_changes, reconcile_keys};
use controller_runtime::error::{ReconcileResult, is_conflict, is_not_found, message_of};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use values::selector::LabelSelector;

use crate::own_writes::OwnWrites;
use crate::pods_by_label::PodsByLabel;
use behavior::ScalingHistory;
use evaluation::AutoscalerEvaluation;
use sources::MetricSources;

pub use settings::AutoscalerSettings;

/// The maximum number of times that a write is retried after a conflict.
const CONFLICTS_MAX: usize = 5;

/// Runs the horizontal pod autoscaler until shutdown.
pub async fn run(context: Context, settings: AutoscalerSettings) {
    let controller = Arc::new(Autoscalers::new(&context, settings));
    if !all_synced!(context, controller.autoscalers, controller.pods) {
        return;
    }
    let queue = Queue::new();
    queue_changes(
        &controller.autoscalers,
        &queue,
        |change| !matches!(change, Change::Updated { old, new } if old.spec == new.spec),
    );
    let ticks =
        every(&context, settings.sync_period, || queue_all(&queue, controller.autoscalers.list()));
    let workers =
        reconcile_keys(&context, "autoscaler", settings.workers, &queue, &controller, |it, key| {
            Box::pin(it.reconcile(key))
        });
    tokio::join!(ticks, workers);
}

struct Autoscalers {
    client: Client,
    recorder: Recorder,
    settings: AutoscalerSettings,
    autoscalers: Informer<HorizontalPodAutoscaler>,
    pods: Informer<Pod>,
    /// An index of pods by label. It is built on first use, so a cluster without autoscalers does
    /// not pay for it.
    pods_by_label: OnceLock<PodsByLabel>,
    sources: MetricSources,
    statuses: OwnWrites,
    histories: Mutex<HashMap<ObjectKey, ScalingHistory>>,
    /// The selector of each autoscaler's target, as it was last read.
    selectors: Mutex<BTreeMap<ObjectKey, LabelSelector>>,
    clock: Clock,
}

impl Autoscalers {
    fn new(context: &Context, settings: AutoscalerSettings) -> Self {
        Self {
            clock: context.clock,
            client: context.client.clone(),
            recorder: context.recorder("horizontal-pod-autoscaler"),
            settings,
            autoscalers: context.informer(),
            pods: context.informer(),
            pods_by_label: OnceLock::new(),
            sources: MetricSources::new(context.client.clone()),
            statuses: OwnWrites::default(),
            histories: Mutex::default(),
            selectors: Mutex::default(),
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let is_behind = self.statuses.unseen(key, |key| self.autoscalers.get(key)).is_some();
        let Some(autoscaler) = self.autoscalers.try_get(key)? else {
            self.statuses.forget(key);
            self.histories.lock().remove(key);
            self.selectors.lock().remove(key);
            return Ok(None);
        };
        if is_behind {
            return Err(controller_runtime::error::Error::Behind(key.to_string()));
        }
        let status = AutoscalerEvaluation::new(self, &autoscaler).run().await;
        if autoscaler.status.as_ref() != Some(&status)
            && let Err(error) = self.write_status(&autoscaler, status).await
            && !is_not_found(&error)
        {
            self.recorder.warning(&*autoscaler, "FailedUpdateStatus", message_of(&error));
        }
        Ok(None)
    }

    /// Writes the autoscaler's status, retrying on conflicts. The status must not be lost, because
    /// it is the only record of whether the autoscaler or a user scaled the target to zero.
    async fn write_status(
        &self,
        autoscaler: &HorizontalPodAutoscaler,
        status: HorizontalPodAutoscalerStatus,
    ) -> Result<(), kube::Error> {
        let key = ObjectKey::of(autoscaler);
        let api = Api::<HorizontalPodAutoscaler>::namespaced(self.client.clone(), &key.namespace);
        let mut changed = HorizontalPodAutoscaler { status: Some(status), ..autoscaler.clone() };
        let mut conflicts = 0;
        loop {
            match requests::update_status(&self.client, &changed).await {
                Err(error) if is_conflict(&error) && conflicts < CONFLICTS_MAX => conflicts += 1,
                result => return result.map(|stored| self.statuses.wrote(&key, &stored)),
            }
            changed.metadata = api.get(&key.name).await?.metadata;
            if changed.uid() != autoscaler.uid() {
                return Ok(());
            }
        }
    }

    /// Returns the pods of an autoscaler's target. Fails with the key of another autoscaler if that
    /// autoscaler selects any of the same pods.
    fn exclusive_pods(
        &self,
        key: &ObjectKey,
        selector: &LabelSelector,
    ) -> Result<Vec<Arc<Pod>>, ObjectKey> {
        let index = self.pods_by_label.get_or_init(|| PodsByLabel::new(&self.pods));
        let pods = index.select(&key.namespace, selector);
        let mut selectors = self.selectors.lock();
        selectors.insert(key.clone(), selector.clone());
        let overlapping = selectors
            .range(ObjectKey::new(&key.namespace, "")..)
            .take_while(|(other, _)| other.namespace == key.namespace)
            .find(|(other, other_selector)| {
                *other != key && pods.iter().any(|pod| other_selector.matches(pod.labels()))
            });
        overlapping.map_or(Ok(pods), |(other, _)| Err(other.clone()))
    }
}
