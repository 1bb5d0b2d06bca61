//! The ControllerRevisions of StatefulSets and DaemonSets: one for each pod template they have had.
//!
//! Invariant: a revision is found by its template and never by its name, so revisions that another
//! controller wrote stay valid. A template that is used again gets its old revision with the next
//! number.
//!
//! Compat: `data` is the patch that `kubectl rollout undo` sends. kubectl and
//! kube-controller-manager compare its bytes, so it has sorted keys and Go's escapes.

use std::sync::Arc;

use controller_runtime::api::{Api, requests};
use controller_runtime::context::Context;
use controller_runtime::controller::on_change;
use controller_runtime::error::{Error, is_already_exists};
use controller_runtime::informer::Informer;
use controller_runtime::informer::lookup::both_states;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{controller_of, controller_reference};
use controller_runtime::queue::Queue;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use values::quote::html_safe;

use super::workload::{Workload, adopter_keys, owner_key};
use crate::own_writes::OwnWrites;
use crate::pod_control::claim::claim_all;

/// The label that names the revision of a pod.
pub(super) const REVISION_LABEL: &str = "controller-revision-hash";
/// The maximum number of characters of the owner's name that prefix a revision's name.
const NAME_PREFIX_MAX: usize = 223;

/// Reads and writes the revisions of all owners of one kind.
pub(super) struct TemplateHistory {
    client: Client,
    pub(super) revisions: Informer<ControllerRevision>,
    /// The label in which revisions of this kind carry their hash.
    hash_label: &'static str,
    written: OwnWrites,
}

/// The revisions of one owner.
pub(super) struct OwnerRevisions {
    /// The revision with the owner's current template.
    pub(super) newest: Arc<ControllerRevision>,
    /// The other revisions, lowest revision number first.
    pub(super) older: Vec<Arc<ControllerRevision>>,
    /// The new value of `status.collisionCount`.
    pub(super) collisions: i32,
}

impl TemplateHistory {
    /// Creates the history, and queues an owner whenever one of its revisions changes.
    pub(super) fn new<K: Workload>(
        context: &Context,
        queue: Queue<ObjectKey>,
        hash_label: &'static str,
    ) -> Self {
        let (owners, revisions) =
            (context.informer::<K>(), context.informer::<ControllerRevision>());
        on_change(&revisions, &Arc::new((owners, queue)), |(owners, queue), change| {
            for ControllerRevision { metadata, .. } in both_states(change) {
                let keys = match controller_of(metadata) {
                    Some(_) => Vec::from_iter(owner_key(owners, metadata)),
                    None => adopter_keys(owners, metadata),
                };
                keys.into_iter().for_each(|key| queue.add(key));
            }
        });
        Self {
            client: context.client.clone(),
            revisions,
            hash_label,
            written: OwnWrites::default(),
        }
    }

    pub(super) fn forget(&self, owner: &ObjectKey) {
        self.written.forget(owner);
    }

    /// Makes `template` the owner's newest revision.
    pub(super) async fn record<K: Workload>(
        &self,
        owner: &K,
        template: &PodTemplateSpec,
        mut collisions: i32,
    ) -> Result<OwnerRevisions, Error> {
        let key = ObjectKey::of(owner);
        if let Some(unseen) = self.written.unseen(&key, |name| self.revisions.get(name)) {
            return Err(Error::Behind(unseen.to_string()));
        }
        let mut older = claim_all(&self.client, owner, &owner.selector(), &self.revisions).await?;
        older.sort_by_cached_key(|it| (it.revision, it.creation_timestamp(), it.name_any()));
        let found = older.iter().rposition(|revision| has_template(revision, template));
        let found = found.map(|position| older.remove(position));
        let number = older.last().and_then(|last| last.revision).unwrap_or(0).saturating_add(1);
        let api = Api::<ControllerRevision>::namespaced(self.client.clone(), &key.namespace);
        let newest = match found {
            Some(newest) if newest.revision >= Some(number) => {
                return Ok(OwnerRevisions { newest, older, collisions });
            }
            Some(earlier) => {
                let patch = Patch::Merge(json!({"revision": number}));
                api.patch(&earlier.name_any(), &PatchParams::default(), &patch).await?
            }
            None => loop {
                let revision = self.new_revision(owner, template, number, collisions);
                match self.create(&api, &revision).await {
                    Err(error) if is_already_exists(&error) => {}
                    created => break created?,
                }
                let existing = api.get(&revision.name_any()).await?;
                if has_template(&existing, template) {
                    // The existing revision may belong to a deleted owner with the same name, so do
                    // not wait for it to appear in the cache.
                    return Ok(OwnerRevisions { newest: Arc::new(existing), older, collisions });
                }
                collisions = collisions.wrapping_add(1);
            },
        };
        self.written.wrote(&key, &newest);
        Ok(OwnerRevisions { newest: Arc::new(newest), older, collisions })
    }

    /// Deletes revisions that the owner no longer keeps.
    pub(super) async fn delete(&self, revisions: &[Arc<ControllerRevision>]) -> Result<(), Error> {
        for revision in revisions {
            requests::delete(&self.client, &**revision).await?;
        }
        Ok(())
    }

    fn new_revision<K: Workload>(
        &self,
        owner: &K,
        template: &PodTemplateSpec,
        number: i64,
        collisions: i32,
    ) -> ControllerRevision {
        let mut data = json!({"spec": {"template": template}});
        data["spec"]["template"]["$patch"] = json!("replace");
        let hash = hash(&data, collisions);
        let prefix: String = owner.name_any().chars().take(NAME_PREFIX_MAX).collect();
        let mut labels = template.metadata.as_ref().and_then(|meta| meta.labels.clone());
        labels.get_or_insert_default().insert(self.hash_label.to_owned(), hash.clone());
        let metadata = ObjectMeta {
            name: Some(format!("{prefix}-{hash}")),
            labels,
            annotations: owner.meta().annotations.clone(),
            owner_references: Some(vec![controller_reference(owner)]),
            ..ObjectMeta::default()
        };
        ControllerRevision { metadata, data: RawExtension(data), revision: Some(number) }
    }

    async fn create(
        &self,
        api: &Api<ControllerRevision>,
        revision: &ControllerRevision,
    ) -> Result<ControllerRevision, kube::Error> {
        let body = html_safe(&json!(revision).to_string()).into_bytes();
        api.call(|to| to.create(&PostParams::default(), body)).returning().await
    }
}

/// Returns the pod template in a revision; `None` if its data holds no valid template.
pub(super) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    // Parse from text, as for responses, because parsing from a value would compile the
    // deserializer twice. The timestamps in the data were adapted when the revision was read.
    match revision.data.0.pointer("/spec/template")? {
        // The informer stores the template as JSON text.
        Value::String(text) => serde_json::from_str(text).ok(),
        template => serde_json::from_str(&template.to_string()).ok(),
    }
}

pub(super) fn has_template(revision: &ControllerRevision, template: &PodTemplateSpec) -> bool {
    template_of(revision).as_ref() == Some(template)
}

/// Computes the hash in a revision's name. Compat: it is 32-bit FNV-1 in decimal with each digit
/// replaced, so that a StatefulSet's revision has the name that Kubernetes gives it.
fn hash(data: &Value, collisions: i32) -> String {
    let text = html_safe(&format!("{data}{collisions}"));
    let sum = text
        .bytes()
        .fold(0x811c_9dc5_u32, |sum, byte| sum.wrapping_mul(0x0100_0193) ^ u32::from(byte));
    let replace = |digit: u8| char::from(b"456789bcdf"[usize::from(digit - b'0')]);
    sum.to_string().bytes().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_informer_keeps_only_the_text_of_the_template() {
        let template = PodTemplateSpec { metadata: Some(ObjectMeta::default()), spec: None };
        let data = RawExtension(json!({"spec": {"template": template}, "other": [{"a": 1}]}));
        let mut revision = ControllerRevision { data, ..Default::default() };
        controller_runtime::informer::InformerKind::trim(&mut revision);
        assert_eq!(revision.data.0, json!({"spec": {"template": r#"{"metadata":{}}"#}}));
        assert!(has_template(&revision, &template));
    }

    #[test]
    fn a_revision_from_an_older_kubernetes_matches_and_foreign_data_does_not() {
        let template = PodTemplateSpec { metadata: Some(ObjectMeta::default()), spec: None };
        let matches = |data| {
            has_template(
                &ControllerRevision { data: RawExtension(data), ..Default::default() },
                &template,
            )
        };
        let old = json!({"$patch": "replace", "metadata": {"creationTimestamp": null}});
        assert!(matches(json!({"spec": {"template": old}})));
        assert!(!matches(json!({"spec": {"template": 7}})));
        assert!(!matches(json!([])));
    }
}
