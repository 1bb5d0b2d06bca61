//! The Deployment controller. It keeps one ReplicaSet for each version of the pod template, and
//! rolls out from one to the next.
//!
//! Invariants: only [`arithmetic`] decides how many replicas a set gets, and only on a state that
//! includes all of the controller's own writes (`OwnWrites`); every write carries the
//! resourceVersion it was based on. The controller keeps no state that cannot be read from the
//! objects.

pub mod arithmetic;
mod replicas;
mod revision;
mod rollback;
mod rollout;
mod status;

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::{Api, requests};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, is_being_deleted};
use controller_runtime::objects::selector::{is_empty, selects};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Client, Resource, ResourceExt};

use crate::own_writes::{OwnWrites, list_controlled};
use crate::pod_control::claim::claim_all;

/// The minimum interval between two reconciliations of a Deployment while its sets change.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the Deployment controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(Deployments {
        clock: context.clock,
        client: context.client.clone(),
        recorder: context.recorder("deployment-controller"),
        deployments: context.informer(),
        sets: context.informer(),
        pods: context.informer(),
        own: OwnWrites::default(),
        written: OwnWrites::default(),
        queue: Queue::paced(MIN_RECONCILE_INTERVAL),
    });
    if !all_synced!(context, controller.deployments, controller.sets, controller.pods) {
        return;
    }
    queue_changes(&controller.deployments, &controller.queue, |_| true);
    on_change(&controller.sets, &controller, Deployments::set_changed);
    on_change(&controller.pods, &controller, Deployments::pod_changed);
    reconcile_keys(
        &context,
        "deployment",
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    )
    .await;
}

struct Deployments {
    client: Client,
    recorder: Recorder,
    deployments: Informer<Deployment>,
    sets: Informer<ReplicaSet>,
    pods: Informer<Pod>,
    /// The controller's own writes: `own` tracks writes to Deployments, `written` writes to their
    /// ReplicaSets.
    own: OwnWrites,
    written: OwnWrites,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

/// A Deployment and its ReplicaSets, as one reconciliation sees them.
struct View {
    key: ObjectKey,
    deployment: Arc<Deployment>,
    /// All ReplicaSets of the Deployment, oldest first.
    sets: Vec<Arc<ReplicaSet>>,
    /// The index in `sets` of the ReplicaSet with the current template.
    new: Option<usize>,
    /// The status to write, including conditions and the collision count, even if the
    /// reconciliation fails.
    status: DeploymentStatus,
    /// The revision number for the Deployment's annotation, once it is known.
    revision: Option<String>,
}

impl View {
    fn new_set(&self) -> Option<&Arc<ReplicaSet>> {
        self.new.map(|at| &self.sets[at])
    }

    fn old_sets(&self) -> Vec<Arc<ReplicaSet>> {
        let all = self.sets.iter().enumerate();
        all.filter(|(at, _)| Some(*at) != self.new).map(|(_, set)| set.clone()).collect()
    }

    fn desired(&self) -> i32 {
        self.deployment.spec.replicas.unwrap_or(1)
    }

    fn budget(&self) -> arithmetic::Budget {
        arithmetic::Budget::from_spec(&self.deployment.spec)
    }

    /// Updates the view with a ReplicaSet that the server returned from a write.
    fn put(&mut self, set: ReplicaSet) {
        let known = self.sets.iter().position(|s| s.metadata.uid == set.metadata.uid);
        match known {
            Some(at) => self.sets[at] = Arc::new(set),
            None => self.sets.push(Arc::new(set)),
        }
    }
}

/// Returns the `spec.replicas` of a ReplicaSet.
fn wanted(set: &ReplicaSet) -> i32 {
    set.spec.replicas.unwrap_or(1)
}

impl Deployments {
    fn set_changed(&self, change: &Change<ReplicaSet>) {
        if let Change::Updated { old, new } = change {
            let owner = |set: &ReplicaSet| controller_of(&set.metadata).map(|of| of.uid.clone());
            if owner(old) != owner(new) {
                self.wake_owner(old);
            }
            let is_orphan = controller_of(&new.metadata).is_none();
            if is_orphan && old.metadata.labels == new.metadata.labels && owner(old).is_none() {
                return;
            }
        }
        let set = change.object();
        let is_gone = matches!(change, Change::Deleted(_)) || is_being_deleted(&set.metadata);
        if controller_of(&set.metadata).is_some() {
            self.wake_owner(set);
        } else if !is_gone {
            self.wake_adopters(set);
        }
    }

    fn wake_owner(&self, set: &ReplicaSet) {
        if let Some(owner) = self.owner_of(set) {
            self.queue.add(ObjectKey::of(&*owner));
        }
    }

    fn owner_of(&self, set: &ReplicaSet) -> Option<Arc<Deployment>> {
        let of = controller_of(&set.metadata).filter(|of| is_deployment(of))?;
        let key = ObjectKey::new(set.namespace().unwrap_or_default(), &of.name);
        self.deployments.get(&key).filter(|d| d.metadata.uid.as_ref() == Some(&of.uid))
    }

    fn wake_adopters(&self, set: &ReplicaSet) {
        for deployment in self.deployments.may_select(&set.metadata) {
            let selector = &deployment.spec.selector;
            let labels = set.metadata.labels.as_ref();
            if !is_empty(selector) && selects(selector, labels) {
                self.queue.add(ObjectKey::of(&*deployment));
            }
        }
    }

    /// Queues a Deployment with the Recreate strategy when one of its pods terminates, because it
    /// waits for the last old pod to be gone.
    fn pod_changed(&self, change: &Change<Pod>) {
        let pod = match change {
            Change::Deleted(pod) => pod,
            Change::Updated { new, .. } if controller_runtime::objects::pods::is_finished(new) => {
                new
            }
            _ => return,
        };
        let Some(of) = controller_of(&pod.metadata).filter(|of| of.kind == "ReplicaSet") else {
            return;
        };
        let key = ObjectKey::new(pod.namespace().unwrap_or_default(), &of.name);
        let owner = self.sets.get(&key).and_then(|set| self.owner_of(&set));
        if let Some(deployment) = owner.filter(|d| !status::is_rolling(d)) {
            self.queue.add(ObjectKey::of(&*deployment));
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(deployment) = self.deployments.try_get(key)? else {
            self.own.forget(key);
            self.written.forget(key);
            return Ok(None);
        };
        let spec = &deployment.spec;
        if is_empty(&spec.selector) {
            let message =
                "This deployment is selecting all pods. A non-empty selector is required.";
            self.recorder.warning(&*deployment, "SelectingAll", message);
            return Ok(None);
        }
        let unseen = self.own.unseen(key, |k| self.deployments.get(k));
        let unseen = unseen.or_else(|| self.written.unseen(key, |k| self.sets.get(k)));
        if let Some(object) = unseen {
            return Err(Error::Behind(object.to_string()));
        }
        let api = Api::<ReplicaSet>::namespaced(self.client.clone(), &key.namespace);
        let live = list_controlled(&api, &*deployment, spec.selector.match_labels.as_ref());
        self.written.check_unknown_outcomes(key, live, |k| self.sets.get(k)).await?;
        let sets = claim_all(&self.client, &*deployment, &spec.selector, &self.sets).await?;
        let status = status::with_defaults(deployment.status.as_ref());
        let (key, new) = (key.clone(), None);
        let mut view = View { key, deployment, sets, new, status, revision: None };
        view.new = revision::sort_and_find(&view.deployment, &mut view.sets);
        let result = self.act(&mut view).await;
        self.write_status(&view).await?;
        result
    }

    /// Writes the status and the revision annotation if they changed. Writing the annotation
    /// through the status subresource avoids a new generation.
    async fn write_status(&self, view: &View) -> Result<(), Error> {
        let meta = view.deployment.meta();
        let annotated = meta.annotations.as_ref().and_then(|a| a.get(revision::REVISION));
        let number = view.revision.as_ref().filter(|number| Some(*number) != annotated);
        let same = status::with_defaults(view.deployment.status.as_ref()) == view.status;
        if same && number.is_none() {
            return Ok(());
        }
        let mut changed =
            Deployment { status: Some(view.status.clone()), ..Deployment::clone(&view.deployment) };
        changed
            .annotations_mut()
            .extend(number.map(|it| (revision::REVISION.to_owned(), it.clone())));
        let write = requests::update_status(&self.client, &changed).await;
        if let Some(written) = ignore_not_found(write)? {
            self.own.wrote(&view.key, &written);
        }
        Ok(())
    }

    fn now(&self) -> Timestamp {
        self.clock.now()
    }
}

fn is_deployment(owner: &OwnerReference) -> bool {
    owner.kind == "Deployment" && owner.api_version.starts_with("apps/")
}
