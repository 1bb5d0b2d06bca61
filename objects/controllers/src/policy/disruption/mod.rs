//! The disruption controller, which maintains the PodDisruptionBudget status that the eviction API
//! relies on.
//!
//! Invariants: a status is written only if the budget still has the version from which the status
//! was computed, so no eviction that the API server recorded in the meantime is lost. If the counts
//! cannot be determined, no eviction is allowed.
//!
//! *Source*: kube-controller-manager 1.37, for counts, conditions, events and timings.

mod budget;
mod scale;
mod stale_conditions;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::selector::{Labels, format_like_go, selects};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::PostParams;
use kube::{Client, ResourceExt};

use crate::pods_by_label::PodsByLabel;
use budget::{BudgetPodCounts, DisruptedPods};
use scale::PodOwners;

/// The minimum interval between two reconciliations of a budget. It batches changes, because a
/// budget's pods tend to change together.
const PACE: Duration = Duration::from_millis(50);

/// Runs the disruption controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(Disruption {
        clock: context.clock,
        client: context.client.clone(),
        // Compat: `kubectl describe` shows events of this controller under that name.
        recorder: context.recorder("controllermanager"),
        budgets: context.informer(),
        pods: context.informer(),
        pods_by_label: OnceLock::new(),
        owners: PodOwners::new(&context),
        queue: Queue::paced(PACE),
    });
    if !all_synced!(context, controller.budgets, controller.pods)
        || !controller.owners.synced(&context).await
    {
        return;
    }
    queue_changes(&controller.budgets, &controller.queue, |_| true);
    let stale_conditions = stale_conditions::run(&context, controller.pods.clone());
    // `reconcile` needs the `Arc` itself, to subscribe to pods when the first budget appears.
    let shared = Arc::new(controller.clone());
    let budgets = reconcile_keys(
        &context,
        "disruption",
        context.workers,
        &controller.queue,
        &shared,
        |it, key| it.reconcile(key).boxed(),
    );
    tokio::join!(budgets, stale_conditions);
}

struct Disruption {
    client: Client,
    recorder: Recorder,
    budgets: Informer<PodDisruptionBudget>,
    pods: Informer<Pod>,
    pods_by_label: OnceLock<PodsByLabel>,
    owners: PodOwners,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

impl Disruption {
    fn pod_changed(&self, change: &Change<Pod>) {
        let pod = change.object();
        let guarding = self.budgets_of(pod);
        if guarding.len() > 1 && !matches!(change, Change::Deleted(_)) {
            let names: Vec<_> = guarding.iter().map(|key| format!("{:?}", key.name)).collect();
            let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
            let message = format!(
                "Pod {namespace:?}/{name:?} matches multiple PodDisruptionBudgets and cannot be \
                 evicted: {}",
                names.join(", ")
            );
            self.recorder.warning(&**pod, "MultiplePodDisruptionBudgets", message);
        }
        guarding.into_iter().for_each(|key| self.queue.add(key));
        if let Change::Updated { old, new } = change
            && old.metadata.labels != new.metadata.labels
        {
            self.budgets_of(old).into_iter().for_each(|key| self.queue.add(key));
        }
    }

    fn budgets_of(&self, pod: &Pod) -> Vec<ObjectKey> {
        let budgets = self.budgets.may_select(&pod.metadata);
        let guards = |budget: &&Arc<PodDisruptionBudget>| {
            guards(selector(budget), pod.metadata.labels.as_ref())
        };
        budgets.iter().filter(guards).map(|budget| ObjectKey::of(&**budget)).collect()
    }

    /// Returns the pods that the budget selects. The first call builds the pod index, so a cluster
    /// without budgets does not pay for it.
    fn pods_of(self: &Arc<Self>, budget: &PodDisruptionBudget) -> Vec<Arc<Pod>> {
        let index = self.pods_by_label.get_or_init(|| {
            // Order: the index must show a change before the budget is queued for it.
            let index = PodsByLabel::new(&self.pods);
            on_change(&self.pods, self, Self::pod_changed);
            index
        });
        let parse = |it| values::selector::LabelSelector::from_object(&serde_json::json!(it)).ok();
        let Some(selector) = selector(budget).and_then(parse) else { return Vec::new() };
        index.select(&budget.namespace().unwrap_or_default(), &selector)
    }

    async fn reconcile(self: &Arc<Self>, key: &ObjectKey) -> ReconcileResult {
        let Some(budget) = self.budgets.get(key) else { return Ok(None) };
        let pods = self.pods_of(&budget);
        if pods.is_empty() {
            self.recorder.normal(&*budget, "NoPods", "No matching pods found");
        }
        let now = self.clock.now();
        let counts = match self.counts(&budget, &pods).await {
            Ok(counts) => counts,
            Err(error) => return self.fail(&budget, error, now).await,
        };
        let disrupted = DisruptedPods::classify(&budget, &pods, now);
        for pod in &disrupted.overdue {
            let message = format!("Pod was expected by PDB {key} to be deleted but it wasn't");
            self.recorder.warning(&**pod, "NotDeleted", message);
        }
        let status = budget::status(&budget, counts, &pods, &disrupted, now);
        self.write_status(&budget, status).await?;
        Ok(disrupted.recheck_delay(now))
    }

    async fn counts(
        &self,
        budget: &PodDisruptionBudget,
        pods: &[Arc<Pod>],
    ) -> Result<BudgetPodCounts, Error> {
        let spec = budget.spec.clone().unwrap_or_default();
        let count = if budget::is_based_on_scale(&spec) {
            let wanted = self.owners.wanted_replicas(pods).await?;
            if wanted.has_unmanaged_pods {
                let message = format!(
                    "Pods selected by this PodDisruptionBudget (selector: {}) were found to be \
                     unmanaged. As a result, the status of the PDB cannot be calculated \
                     correctly, which may result in undefined behavior. To account for these pods \
                     please set \".spec.minAvailable\" field of the PDB to an integer value.",
                    format_like_go(selector(budget))
                );
                self.recorder.warning(budget, "UnmanagedPods", message);
            }
            wanted.count
        } else {
            i32::try_from(pods.len()).unwrap_or(i32::MAX)
        };
        budget::counts(&spec, count).map_err(|error| Error::Object(error.to_string()))
    }

    /// Reports the error and forbids evictions until the budget's counts can be computed again.
    async fn fail(
        &self,
        budget: &PodDisruptionBudget,
        error: Error,
        now: Timestamp,
    ) -> ReconcileResult {
        let cause = error.message();
        let message = format!("Failed to calculate the number of expected pods: {cause}");
        self.recorder.warning(budget, "CalculateExpectedPodCountFailed", message);
        let status = budget::failed_status(budget, cause, now);
        self.write_status(budget, status).await?;
        match error {
            // Do not retry, because only a change to a pod, an owner or the budget can fix this
            // error.
            Error::Object(_) => Ok(None),
            other => Err(other),
        }
    }

    async fn write_status(
        &self,
        budget: &PodDisruptionBudget,
        status: PodDisruptionBudgetStatus,
    ) -> Result<(), Error> {
        if budget.status.as_ref() == Some(&status) {
            return Ok(());
        }
        // Replace the whole status instead of patching it, so that entries are removed from
        // `disruptedPods`.
        let new = PodDisruptionBudget { status: Some(status), ..budget.clone() };
        let namespace = budget.namespace().unwrap_or_default();
        let api = Api::<PodDisruptionBudget>::namespaced(self.client.clone(), &namespace);
        let params = PostParams::default();
        ignore_not_found(api.replace_status(&budget.name_any(), &params, &new).await)?;
        Ok(())
    }
}

fn selector(budget: &PodDisruptionBudget) -> Option<&LabelSelector> {
    budget.spec.as_ref()?.selector.as_ref()
}

/// Returns whether a budget's selector matches the labels. A missing selector matches nothing, and
/// an empty selector matches everything.
fn guards(selector: Option<&LabelSelector>, labels: Option<&Labels>) -> bool {
    selector.is_some_and(|selector| selects(selector, labels))
}
