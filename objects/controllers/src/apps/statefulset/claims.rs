//! Creates the volume claims of a StatefulSet's pods and sets the owner references that implement
//! the retention policy.
//!
//! With `whenDeleted: Delete`, the StatefulSet owns the claim. With `whenScaled: Delete`, a pod
//! that is being scaled away owns it. Invariant: a claim that another controller manages gets
//! neither owner.

use std::sync::Arc;

use controller_runtime::api::{Api, requests};
use controller_runtime::error::{Error, ignore_not_found, is_already_exists, message_of};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_reference, is_being_deleted};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt;

use super::StatefulSets;
use super::identity::{claim_name, claim_templates, ordinal, ordinals};

/// The reason why a pod cannot get one of its claims.
#[derive(Debug, thiserror::Error)]
enum ClaimCreationError {
    #[error("pvc {name} is being deleted")]
    BeingDeleted { name: String },
    #[error("failed to create PVC {name}: {}", message_of(.cause))]
    Api { name: String, cause: kube::Error },
}

/// The most failures that one message reports. Each can quote a long response of the API server.
const FAILURES_MAX: usize = 8;

impl StatefulSets {
    /// Returns whether one of the pod's claims is owned by an earlier pod with the same name, and
    /// is therefore about to be garbage collected.
    pub(super) async fn has_expiring_claim(
        &self,
        set: &StatefulSet,
        pod: &Pod,
    ) -> Result<bool, Error> {
        if !RetentionPolicy::from_set(set).delete_when_scaled {
            return Ok(false);
        }
        let reference = controller_reference(pod);
        for template in claim_templates(set) {
            // Read the claim from the server, because the cache may not show the owner reference
            // yet.
            let claim = self.stored_claim(&claim_key(template, pod)).await?;
            let mut owners = claim.iter().flat_map(|claim| claim.owner_references());
            if owners.any(|owner| has_same_name(owner, &reference)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Creates the pod's missing volume claims.
    pub(super) async fn create_claims(&self, set: &StatefulSet, pod: &Pod) -> Result<(), Error> {
        let mut failures = Vec::new();
        for template in claim_templates(set) {
            let key = claim_key(template, pod);
            match self.claim(&key).await? {
                Some(claim) if is_being_deleted(&claim.metadata) => {
                    failures.push(ClaimCreationError::BeingDeleted { name: key.name })
                }
                Some(_) => {}
                None => failures.extend(self.create_claim(set, pod, template).await.err()),
            }
            failures.truncate(FAILURES_MAX);
        }
        let messages: Vec<_> = failures.iter().map(ToString::to_string).collect();
        match messages.len() {
            0 => Ok(()),
            1 => Err(Error::Object(messages.concat())),
            _ => Err(Error::Object(format!("[{}]", messages.join(", ")))),
        }
    }

    async fn create_claim(
        &self,
        set: &StatefulSet,
        pod: &Pod,
        template: &PersistentVolumeClaim,
    ) -> Result<(), ClaimCreationError> {
        let (mut claim, name) = (template.clone(), claim_name(template, pod));
        claim.metadata.name = Some(name.clone());
        claim.metadata.namespace = set.namespace();
        claim.labels_mut().extend(set.spec.selector.match_labels.clone().unwrap_or_default());
        claim.metadata.owner_references =
            Some(ClaimOwners::compute(set, pod, claim.owner_references()).references);
        let member = format!("Pod {} in StatefulSet {}", pod.name_any(), set.name_any());
        let recorder = &self.own.recorder;
        match requests::create(&self.own.client, &claim).await {
            Ok(_) => recorder.normal(
                set,
                "SuccessfulCreate",
                format!("Create Claim {name} {member} success"),
            ),
            Err(error) if is_already_exists(&error) => {}
            Err(error) => {
                let error_message = message_of(&error);
                let message =
                    format!("Create Claim {name} for {member} failed error: {error_message}");
                recorder.warning(set, "FailedCreate", message);
                return Err(ClaimCreationError::Api { name, cause: error });
            }
        }
        Ok(())
    }

    /// Sets the owner references that the retention policy requires on the pod's claims. Returns
    /// whether any claim changed.
    pub(super) async fn set_claim_owners(
        &self,
        set: &StatefulSet,
        pod: &Pod,
    ) -> Result<bool, Error> {
        let mut changed = false;
        for template in claim_templates(set) {
            let Some(claim) = self.claim(&claim_key(template, pod)).await? else { continue };
            let owners = ClaimOwners::compute(set, pod, claim.owner_references());
            let differs = owners.references != claim.owner_references();
            if owners.has_conflict && (differs || pod.metadata.uid.is_none()) {
                // Compat: the typo "manging" is copied from Kubernetes' message.
                let message = format!(
                    "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a \
                     manging controller, the retention policy is ignored for this claim",
                    claim.name_any()
                );
                self.own.recorder.warning(set, "ConflictingController", message);
            }
            if differs {
                let mut claim = Arc::unwrap_or_clone(claim);
                claim.metadata.owner_references = Some(owners.references);
                requests::update(&self.own.client, &claim).await?;
                changed = true;
            }
        }
        Ok(changed)
    }

    /// Returns the claim from the cache, or from the server on a cache miss, because the claim may
    /// have just been created.
    async fn claim(&self, key: &ObjectKey) -> Result<Option<Arc<PersistentVolumeClaim>>, Error> {
        match self.claims.get(key) {
            None => self.stored_claim(key).await,
            cached => Ok(cached),
        }
    }

    async fn stored_claim(
        &self,
        key: &ObjectKey,
    ) -> Result<Option<Arc<PersistentVolumeClaim>>, Error> {
        let api = Api::<PersistentVolumeClaim>::namespaced(self.own.client.clone(), &key.namespace);
        Ok(ignore_not_found(api.get(&key.name).await)?.map(Arc::new))
    }
}

struct RetentionPolicy {
    delete_with_set: bool,
    delete_when_scaled: bool,
}

impl RetentionPolicy {
    fn from_set(set: &StatefulSet) -> Self {
        let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
        Self {
            delete_with_set: policy.and_then(|it| it.when_deleted.as_deref()) == Some("Delete"),
            delete_when_scaled: policy.and_then(|it| it.when_scaled.as_deref()) == Some("Delete"),
        }
    }
}

/// The owners that a claim should have.
struct ClaimOwners {
    references: Vec<OwnerReference>,
    /// Whether a conflicting owner prevents the retention policy from being applied.
    has_conflict: bool,
}

impl ClaimOwners {
    fn compute(set: &StatefulSet, pod: &Pod, present: &[OwnerReference]) -> Self {
        let policy = RetentionPolicy::from_set(set);
        let deletes = policy.delete_with_set || policy.delete_when_scaled;
        let (by_set, by_pod) = (controller_reference(set), controller_reference(pod));
        let matching_owner = |owner: &OwnerReference| {
            [&by_set, &by_pod]
                .into_iter()
                .find(|matching_owner| has_same_name(matching_owner, owner))
        };
        let mut references = present.to_vec();
        if present.iter().any(|owner| {
            matching_owner(owner).is_some_and(|matching_owner| matching_owner.uid != owner.uid)
        }) {
            // An earlier StatefulSet or pod with the same name owns the claim. Leave the claim to
            // the garbage collector.
            return Self { references, has_conflict: deletes };
        }
        let is_foreign = present
            .iter()
            .any(|owner| matching_owner(owner).is_none() && owner.controller == Some(true));
        let is_surplus = ordinal(set, pod).is_some_and(|number| !ordinals(set).contains(&number));
        let wanted = if is_foreign {
            None
        } else if is_surplus && policy.delete_when_scaled {
            Some(&by_pod)
        } else {
            policy.delete_with_set.then_some(&by_set)
        };
        references.retain(|owner| matching_owner(owner).is_none() || Some(owner) == wanted);
        references.extend(wanted.filter(|wanted| !present.contains(wanted)).cloned());
        Self { references, has_conflict: deletes && is_foreign }
    }
}

fn claim_key(template: &PersistentVolumeClaim, pod: &Pod) -> ObjectKey {
    ObjectKey::new(pod.namespace().unwrap_or_default(), claim_name(template, pod))
}

fn has_same_name(a: &OwnerReference, b: &OwnerReference) -> bool {
    (&a.api_version, &a.kind, &a.name) == (&b.api_version, &b.kind, &b.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::apps::workload::test_pod;

    /// Returns the UIDs of the desired owners of a claim of `pod` in a StatefulSet with one
    /// replica, given that the pod `owner` currently owns the claim.
    fn owners(when_deleted: &str, when_scaled: &str, pod: &str, owner: &str) -> String {
        let policy = json!({"whenDeleted": when_deleted, "whenScaled": when_scaled});
        let set = json!({"metadata": {"name": "db", "uid": "db"},
            "spec": {"replicas": 1, "persistentVolumeClaimRetentionPolicy": policy}});
        let (set, pod) = (serde_json::from_value(set).unwrap(), test_pod(pod, "", ""));
        let before = [controller_reference(&*test_pod(owner, "", ""))];
        ClaimOwners::compute(&set, &pod, &before).references.into_iter().map(|it| it.uid).collect()
    }

    #[test]
    fn only_a_pod_removed_by_scale_down_becomes_owner_of_its_claim() {
        assert_eq!(owners("Delete", "Delete", "db-1", "db-1"), "db-1");
        assert_eq!(owners("Delete", "Delete", "db-0", "db-0"), "db");
        assert_eq!(owners("Retain", "Delete", "db-0", "db-0"), "");
        assert_eq!(owners("Delete", "Retain", "db-1", "db-1"), "db");
        assert_eq!(owners("Retain", "Retain", "db-1", "db-1"), "");
    }

    #[test]
    fn a_claim_of_another_controller_is_left_alone() {
        assert_eq!(owners("Delete", "Delete", "db-1", "backup"), "backup");
    }
}
