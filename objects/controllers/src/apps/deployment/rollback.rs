//! Rolls a Deployment back to the revision that a deprecated annotation names.

use controller_runtime::api::requests;
use controller_runtime::error::Error;
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;

use super::revision::{HASH_LABEL, NOT_COPIED, ROLLBACK_TO, revision};
use super::{Deployments, View, status};

/// Returns the revision to roll back to, where 0 stands for the previous revision.
pub(super) fn find_request(deployment: &Deployment) -> Option<i64> {
    deployment.annotations().get(ROLLBACK_TO)?.parse().ok()
}

impl Deployments {
    /// Restores the template and the annotations of a revision, and removes the request.
    pub(super) async fn roll_back(&self, view: &mut View, requested: i64) -> Result<(), Error> {
        // Compat: the template that is given up gets a revision too. With the strategy Recreate,
        // the pods of that set would start beside the old pods.
        if view.new.is_none() && status::is_rolling(&view.deployment) {
            self.create_new_set(view).await?;
        }
        let previous = view.old_sets().iter().map(|set| revision(set)).max().unwrap_or(0);
        let number = if requested == 0 { previous } else { requested };
        let found = view.sets.iter().position(|set| number != 0 && revision(set) == number);
        let mut changed = Deployment::clone(&view.deployment);
        changed.annotations_mut().remove(ROLLBACK_TO);
        if let Some(set) = found.filter(|_| found != view.new).map(|at| &view.sets[at]) {
            changed.spec.template = set.spec.template.clone().unwrap_or_default();
            let metadata = changed.spec.template.metadata.get_or_insert_default();
            metadata.labels.get_or_insert_default().remove(HASH_LABEL);
            let mut restored = set.annotations().clone();
            restored.retain(|key, _| !NOT_COPIED.contains(&key.as_str()));
            changed.annotations_mut().retain(|key, _| NOT_COPIED.contains(&key.as_str()));
            changed.annotations_mut().extend(restored);
        }
        let name = &view.key.name;
        let written = requests::update(&self.client, &changed).await?;
        self.own.wrote(&view.key, &written);
        if found.is_none() {
            let missing = if number == 0 { "last revision" } else { "the revision to rollback to" };
            let message = format!("Unable to find {missing}.");
            self.recorder.warning(&written, "DeploymentRollbackRevisionNotFound", message);
        } else if found == view.new {
            let message = format!(
                "The rollback revision contains the same template as current deployment {name:?}"
            );
            self.recorder.warning(&written, "DeploymentRollbackTemplateUnchanged", message);
        } else {
            let message = format!("Rolled back deployment {name:?} to revision {number}");
            self.recorder.normal(&written, "DeploymentRollback", message);
        }
        view.deployment = written.into();
        Ok(())
    }
}
