//! The garbage collector's API calls, which look up owners and carry out its decisions.

use std::collections::HashSet;
use std::time::Duration;

use controller_runtime::api::discovery::{Metadata, ResourceType, definitions_api, discover_all};
use controller_runtime::error::{Error, ReconcileResult, is_not_found};
use controller_runtime::recorder::Severity;
use futures::stream::{self, StreamExt as _};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Collector;
use super::decision::{GarbageDecision, OwnerState, decide};
use super::dependents::OwnerDependents;
use super::graph::{FOREGROUND, ORPHAN, ObservedObject};
use crate::pod_control::CALLS_MAX;

/// The delay before rechecking an object that exists but has not appeared in a watch, because its
/// deletion might be missed too.
const UNSEEN_RECHECK: Duration = Duration::from_secs(5);
/// The time that the watches get to show an owner's newest dependents. Once the owner is gone, only
/// this process knows that they must be orphaned.
const ORPHAN_GRACE: Duration = Duration::from_secs(1);

impl Collector {
    /// Examines one object and takes the required action: keeps it, removes owner references or a
    /// finalizer, or deletes it.
    pub(super) async fn examine(&self, uid: &str) -> ReconcileResult {
        let Some(object) = self.graph.lock().get(uid) else { return Ok(None) };
        if object.orphans_dependents() {
            return self.orphan_dependents(&object).await;
        }
        if object.waits_for_dependents() {
            return self.wait_for_dependents(&object).await;
        }
        self.check_owners(&object).await
    }

    /// Deletes an object that has lost all its owners, or removes its references to the lost ones.
    async fn check_owners(&self, object: &ObservedObject) -> ReconcileResult {
        if object.deleting {
            return Ok(None);
        }
        let mut owners = Vec::new();
        let mut unseen = false;
        for reference in &object.owners {
            let (owner, was_seen) = self.look_up_owner(object, reference).await?;
            unseen |= !was_seen && owner != OwnerState::Gone;
            owners.push(owner);
        }
        let orphaning = self.graph.lock().orphaning_owners_of(object);
        if !orphaning.is_empty() && owners.contains(&OwnerState::Gone) {
            return self.drop_owners(object, &orphaning).await;
        }
        let dependents = self.graph.lock().dependents_of(object);
        let in_cycle = dependents.iter().any(|d| d.waits_for_dependents());
        match decide(object, &owners, in_cycle, !dependents.is_empty()) {
            GarbageDecision::Keep => Ok(unseen.then_some(UNSEEN_RECHECK)),
            GarbageDecision::Drop(owners) => self.drop_owners(object, &owners).await,
            GarbageDecision::Delete { policy, unblock } => {
                self.delete(object, policy, unblock).await
            }
        }
    }

    /// Returns the state of an owner, and whether the state was known without an API request.
    async fn look_up_owner(
        &self,
        object: &ObservedObject,
        reference: &OwnerReference,
    ) -> Result<(OwnerState, bool), Error> {
        let Some(resource) = self.resource(&reference.api_version, &reference.kind) else {
            let OwnerReference { api_version, kind, .. } = reference;
            return Err(Error::Object(format!("no resource is known for {api_version} {kind}")));
        };
        let is_misplaced = resource.namespaced && object.namespace.is_empty();
        if is_misplaced {
            // A cluster-scoped object names a namespaced owner. The owner's namespace is unknown,
            // so keep the object.
            self.warn_invalid_namespace(object, reference);
            return Ok((OwnerState::Live, true));
        }
        let namespace = if resource.namespaced { object.namespace.as_str() } else { "" };
        let seen = self.graph.lock().get(&reference.uid);
        if let Some(owner) = &seen {
            let group_kind = |r: &ResourceType| (r.api.group.clone(), r.api.kind.clone());
            let same = owner.namespace == namespace && owner.name == reference.name;
            // A foreground deletion is read again, because it may have been changed to orphaning.
            if same
                && group_kind(&owner.resource) == group_kind(&resource)
                && !owner.waits_for_dependents()
            {
                return Ok((OwnerState::Live, true));
            }
            if owner.namespace != namespace {
                self.warn_invalid_namespace(object, reference);
            }
        }
        if self.graph.lock().is_gone(reference, namespace, object) {
            return Ok((OwnerState::Gone, true));
        }
        let observations = self.graph.lock().observations();
        let found = self.get_owner(&resource, namespace, &reference.name).await?;
        let owner = found
            .filter(|meta| meta.metadata.uid.as_ref() == Some(&reference.uid))
            .and_then(|meta| ObservedObject::new(&resource, &meta.metadata));
        if owner.is_none() {
            self.graph.lock().note_gone(reference, namespace, observations);
        }
        Ok((owner.as_ref().map_or(OwnerState::Gone, owner_state), false))
    }

    /// Gets an owner, or returns `None` if it is known not to exist.
    async fn get_owner(
        &self,
        resource: &ResourceType,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Metadata>, Error> {
        let error = match resource.objects(&self.client, namespace).get(name).await {
            Err(error) if is_not_found(&error) => error,
            found => return Ok(Some(found?)),
        };
        if let kube::Error::Api(status) = &error
            && status.details.as_ref().is_some_and(|it| it.name == name)
        {
            return Ok(None);
        }
        // A 404 that does not name the owner only means that this server does not know the path.
        let dotted = resource.dotted();
        if resource.is_custom
            && definitions_api(&self.client).find_metadata(&dotted).await?.is_none()
        {
            return Ok(None);
        }
        // The next attempt may find the owner in another version.
        let all = discover_all(&self.client).await?.resources;
        if let Some(served) = all.into_iter().find(|it| it.dotted() == dotted) {
            let kind = (served.api.group.clone(), served.api.kind.clone());
            self.resources.write().insert(kind, served);
        }
        Err(error.into())
    }

    /// Records a warning event for an invalid owner reference that points outside the object's
    /// namespace.
    fn warn_invalid_namespace(&self, object: &ObservedObject, owner: &OwnerReference) {
        let about = ObjectReference {
            api_version: Some(object.resource.api.api_version.clone()),
            kind: Some(object.resource.api.kind.clone()),
            namespace: Some(object.namespace.clone()).filter(|n| !n.is_empty()),
            name: Some(object.name.clone()),
            uid: Some(object.uid.clone()),
            ..ObjectReference::default()
        };
        let OwnerReference { api_version, kind, name, uid, .. } = owner;
        let namespace = &object.namespace;
        let message = format!(
            "ownerRef [{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}] \
             does not exist in namespace {namespace:?}"
        );
        self.recorder.record(about, Severity::Warning, "OwnerRefInvalidNamespace", message);
    }

    async fn orphan_dependents(&self, owner: &ObservedObject) -> ReconcileResult {
        let since = *self.orphaning_since.lock().entry(owner.uid.clone()).or_insert(Instant::now());
        let grace_left = ORPHAN_GRACE.saturating_sub(since.elapsed());
        let OwnerDependents { watched, listed, list_error } = self.find_dependents(owner).await;
        let dependents = [watched, listed].concat();
        let drops =
            dependents.iter().map(|d| self.drop_owners(d, std::slice::from_ref(&owner.uid)));
        let results = stream::iter(Vec::from_iter(drops)).buffer_unordered(CALLS_MAX);
        let failure = results.collect::<Vec<_>>().await.into_iter().find_map(Result::err);
        failure.or(list_error).map_or(Ok(()), Err)?;
        if !grace_left.is_zero() {
            return Ok(Some(grace_left));
        }
        self.graph.lock().note_orphaning(owner);
        self.remove_finalizer(owner, ORPHAN).await
    }

    async fn wait_for_dependents(&self, owner: &ObservedObject) -> ReconcileResult {
        // A failed list is ignored, because a missed dependent is only deleted after its owner.
        let OwnerDependents { mut watched, mut listed, .. } = self.find_dependents(owner).await;
        watched.retain(|d| d.blocks(&owner.uid));
        listed.retain(|d| d.blocks(&owner.uid));
        if watched.is_empty() && listed.is_empty() {
            return self.remove_finalizer(owner, FOREGROUND).await;
        }
        // The owner is queued again when these dependents are deleted.
        for dependent in watched.iter().filter(|d| !d.deleting) {
            self.enqueue(dependent.uid.clone());
        }
        for dependent in &listed {
            self.check_owners(dependent).await?;
        }
        Ok((!listed.is_empty()).then_some(UNSEEN_RECHECK))
    }

    async fn remove_finalizer(&self, object: &ObservedObject, finalizer: &str) -> ReconcileResult {
        let mut left = object.finalizers.clone();
        left.retain(|f| f != finalizer);
        self.patch(object, json!({"finalizers": left})).await
    }

    async fn drop_owners(&self, object: &ObservedObject, owners: &[String]) -> ReconcileResult {
        let (mut left, owners) = (object.owners.clone(), HashSet::<&String>::from_iter(owners));
        left.retain(|reference| !owners.contains(&reference.uid));
        self.patch(object, json!({"ownerReferences": left})).await
    }

    /// Patches the object's metadata, provided that the object has not changed since it was
    /// observed.
    async fn patch(&self, object: &ObservedObject, mut metadata: Value) -> ReconcileResult {
        metadata["uid"] = json!(object.uid);
        metadata["resourceVersion"] = json!(object.version);
        let api = object.resource.objects(&self.client, &object.namespace);
        let patch = Patch::Merge(json!({"metadata": metadata}));
        let patched = api.patch(&object.name, &PatchParams::default(), &patch).await;
        // Discard the response and rely on the watch, because the response may be older than the
        // latest watch event.
        self.check_write(object, patched.map(drop)).await
    }

    async fn delete(
        &self,
        object: &ObservedObject,
        policy: PropagationPolicy,
        unblock: bool,
    ) -> ReconcileResult {
        if unblock {
            let mut owners = object.owners.clone();
            owners.iter_mut().for_each(|o| o.block_owner_deletion = Some(false));
            if owners != object.owners {
                // The patch causes a watch event, and the object is deleted when it is examined
                // again.
                return self.patch(object, json!({"ownerReferences": owners})).await;
            }
        }
        let params = DeleteParams {
            propagation_policy: Some(policy),
            preconditions: Some(Preconditions {
                uid: Some(object.uid.clone()),
                resource_version: Some(object.version.clone()),
            }),
            ..DeleteParams::default()
        };
        let api = object.resource.objects(&self.client, &object.namespace);
        self.check_write(object, api.delete(&object.name, &params).await).await
    }

    /// Returns the error of a write, unless its object is gone.
    async fn check_write(
        &self,
        object: &ObservedObject,
        write: kube::Result<()>,
    ) -> ReconcileResult {
        let identity = ObjectMeta {
            name: Some(object.name.clone()),
            uid: Some(object.uid.clone()),
            ..ObjectMeta::default()
        };
        let api = object.resource.objects(&self.client, &object.namespace);
        api.ignore_if_gone(&identity, write).await?;
        Ok(None)
    }
}

fn owner_state(owner: &ObservedObject) -> OwnerState {
    if owner.waits_for_dependents() { OwnerState::Waiting } else { OwnerState::Live }
}
