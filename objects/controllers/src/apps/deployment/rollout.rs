//! One reconciliation of a Deployment: determines whether it is paused, scaled, rolling or being
//! recreated, and takes the next step.
//!
//! Order: scaling in the middle of a rollout takes precedence over the rollout; a paused Deployment
//! is only scaled.

use std::sync::Arc;

use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::apps::v1::ReplicaSet;

use super::arithmetic::{self, Size};
use super::{Deployments, View, revision, rollback, status, wanted};

pub(super) fn size(set: &ReplicaSet) -> Size {
    let status = set.status.as_ref();
    Size {
        wanted: wanted(set),
        actual: status.map_or(0, |s| s.replicas),
        available: status.and_then(|s| s.available_replicas).unwrap_or_default(),
        counted: has_current_status(set),
        allowed_before: revision::count(set, revision::MAX).unwrap_or_default(),
    }
}

/// Returns whether the ReplicaSet's status reflects its current spec.
pub(super) fn has_current_status(set: &ReplicaSet) -> bool {
    let seen = set.status.as_ref().and_then(|s| s.observed_generation);
    seen >= set.metadata.generation
}

impl Deployments {
    pub(super) async fn act(&self, view: &mut View) -> ReconcileResult {
        if is_being_deleted(&view.deployment.metadata) {
            self.update_counts(view);
            return Ok(None);
        }
        status::update_paused(&view.deployment, &mut view.status, self.now());
        let paused = view.deployment.spec.paused.unwrap_or_default();
        if view.new.is_some() {
            self.sync_new_set(view).await?;
        }
        let rollback = rollback::find_request(&view.deployment);
        if !paused && let Some(requested) = rollback {
            return self.roll_back(view, requested).await.map(|()| None);
        }
        if paused || is_resized(view) {
            self.resize(view).await?;
            if paused && rollback.is_none() {
                self.clean_up(view).await?;
            }
            self.update_counts(view);
            return Ok(None);
        }
        if status::is_rolling(&view.deployment) {
            self.roll(view).await?;
        } else {
            self.recreate(view).await?;
        }
        if status::is_complete(&view.deployment, &view.status) {
            self.clean_up(view).await?;
        }
        self.update_counts(view);
        let new = view.new_set().cloned();
        let now = self.now();
        status::update_progress(&view.deployment, &mut view.status, new.as_deref(), now);
        status::update_replica_failure(&mut view.status, new.as_deref(), &view.sets);
        Ok(status::requeue_delay(&view.deployment, &view.status, now))
    }

    fn update_counts(&self, view: &mut View) {
        let new = view.new_set().cloned();
        let (deployment, sets) = (&view.deployment, &view.sets);
        view.status =
            status::compute_status(deployment, &view.status, new.as_deref(), sets, self.now());
    }

    async fn roll(&self, view: &mut View) -> Result<(), Error> {
        if view.new.is_none() {
            self.create_new_set(view).await?;
        }
        let Some(new) = view.new_set().cloned() else { return Ok(()) };
        let old = view.old_sets();
        let sizes: Vec<_> = old.iter().map(|set| size(set)).collect();
        let (new_size, old_sizes) = arithmetic::roll(view.budget(), size(&new), &sizes);
        self.set_size(view, &new, new_size).await?;
        for (set, size) in old.iter().zip(old_sizes) {
            self.set_size(view, set, size).await?;
        }
        Ok(())
    }

    /// Runs the Recreate strategy: scales the old sets to zero, waits for their pods to stop, then
    /// scales up the new set.
    async fn recreate(&self, view: &mut View) -> Result<(), Error> {
        let old = view.old_sets();
        let mut stopping = false;
        for set in &old {
            stopping |= wanted(set) != 0;
            self.set_size(view, set, 0).await?;
        }
        if stopping || self.has_running_pods(&old) {
            return Ok(());
        }
        if view.new.is_none() {
            self.create_new_set(view).await?;
        }
        if let Some(new) = view.new_set().cloned() {
            self.set_size(view, &new, view.desired()).await?;
        }
        Ok(())
    }

    /// Returns whether any pod of these sets may still be running, including terminating pods.
    fn has_running_pods(&self, sets: &[Arc<ReplicaSet>]) -> bool {
        sets.iter().any(|set| {
            !has_current_status(set)
                || size(set).actual > 0
                || self.pods.controlled_by(&set.metadata).iter().any(|pod| !pods::is_finished(pod))
        })
    }

    /// Scales the sets to a new `spec.replicas` without advancing the rollout.
    async fn resize(&self, view: &mut View) -> Result<(), Error> {
        let desired = view.desired();
        let mut active: Vec<_> = view.sets.iter().filter(|s| wanted(s) > 0).cloned().collect();
        if active.len() <= 1 {
            let latest = view.new_set().or_else(|| view.sets.last()).cloned();
            return match active.pop().or(latest) {
                Some(set) => self.set_size(view, &set, desired).await,
                None => Ok(()),
            };
        }
        if let Some(new) = view.new_set().filter(|new| is_saturated(new, desired)).cloned() {
            for set in active.iter().filter(|set| set.metadata.uid != new.metadata.uid) {
                self.set_size(view, set, 0).await?;
            }
            return Ok(());
        }
        if !status::is_rolling(&view.deployment) {
            return Ok(());
        }
        let budget = view.budget();
        let grows = budget.max_replicas() > arithmetic::total(active.iter().map(|set| wanted(set)));
        active.sort_by(|a, b| {
            let by_age = revision::compare_by_age(a, b);
            wanted(b).cmp(&wanted(a)).then(if grows { by_age.reverse() } else { by_age })
        });
        let sizes: Vec<_> = active.iter().map(|set| size(set)).collect();
        let replicas_now = view.status.replicas.unwrap_or_default();
        let sizes = arithmetic::scale_proportionally(budget, replicas_now, &sizes);
        for (set, size) in active.iter().zip(sizes) {
            self.resize_one(view, set, size).await?;
        }
        Ok(())
    }
}

/// Returns whether `spec.replicas` changed since the sets were last scaled.
fn is_resized(view: &View) -> bool {
    let active = view.sets.iter().filter(|set| wanted(set) > 0);
    let mut sized_for = active.filter_map(|set| revision::count(set, revision::DESIRED));
    sized_for.any(|desired| desired != view.desired())
}

/// Returns whether the new set alone has all desired replicas available.
fn is_saturated(new: &ReplicaSet, desired: i32) -> bool {
    wanted(new) == desired
        && revision::count(new, revision::DESIRED) == Some(desired)
        && size(new).available == desired
}
