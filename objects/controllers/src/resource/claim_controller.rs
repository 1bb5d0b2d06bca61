//! Creates the ResourceClaims of pods from templates, and releases claims when their pods have
//! finished.
//!
//! Invariants: each entry in a pod's `spec.resourceClaims` gets one claim, however far the cache
//! lags, unless a creation is stored after its request has failed. A reservation is removed only
//! when its pod has finished or the API server confirms that the pod is gone.
//!
//! Must not know: how devices are chosen.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found, message_of};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims::{self, ResolvedEntry};
use controller_runtime::objects::ownership::{controller_of, is_being_deleted, is_controlled_by};
use controller_runtime::objects::pods;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::own_writes::{OwnWrites, list_controlled};

const NAME: &str = "resourceclaim-controller";
/// The annotation that names the entry in the pod's `spec.resourceClaims` for which a claim was
/// created.
const ENTRY_ANNOTATION: &str = "resource.kubernetes.io/pod-claim-name";
const NAME_PREFIX_BYTES_MAX: usize = 57;

/// Runs the resource claim controller until shutdown.
pub async fn run(context: Context) {
    let it = Arc::new(ResourceClaimController {
        client: context.client.clone(),
        pods: context.informer(),
        claims: context.informer(),
        templates: context.informer(),
        pod_queue: Queue::new(),
        claim_queue: Queue::new(),
        references: Mutex::default(),
        created: Mutex::default(),
        written: OwnWrites::default(),
        recorder: context.recorder("resource_claim"),
    });
    if !all_synced!(context, it.pods, it.claims, it.templates) {
        return;
    }
    on_change(&it.pods, &it, ResourceClaimController::pod_changed);
    on_change(&it.templates, &it, |it, change| it.wake_users(&ObjectKey::of(&**change.object())));
    on_change(&it.claims, &it, |it, change| {
        let key = ObjectKey::of(&**change.object());
        it.wake_users(&key);
        it.claim_queue.add(key);
    });
    let of_pods = reconcile_keys(&context, NAME, context.workers, &it.pod_queue, &it, |it, key| {
        it.reconcile_pod(key).boxed()
    });
    let of_claims =
        reconcile_keys(&context, NAME, context.workers, &it.claim_queue, &it, |it, key| {
            it.reconcile_claim(key).boxed()
        });
    tokio::join!(of_pods, of_claims);
}

struct ResourceClaimController {
    client: Client,
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
    templates: Informer<ResourceClaimTemplate>,
    pod_queue: Queue<ObjectKey>,
    claim_queue: Queue<ObjectKey>,
    /// Pairs of a claim's or template's key and the name of a pod that refers to it.
    references: Mutex<BTreeSet<(ObjectKey, String)>>,
    /// The names of the claims that this process created, by pod and entry.
    created: Mutex<HashMap<ObjectKey, HashMap<String, String>>>,
    /// Tracks the creations with an unknown outcome, which have no name.
    written: OwnWrites,
    recorder: Recorder,
}

/// The cached claims that one pod owns.
#[derive(Default)]
struct OwnedClaims {
    names: HashSet<String>,
    /// The name of the claim that was created for each entry.
    by_entry: HashMap<String, String>,
}

/// The reason why no claim can be created from a template. The messages are those of Kubernetes.
#[derive(Debug, thiserror::Error)]
enum TemplateClaimError {
    #[error(
        "resource claim template {template:?}: resourceclaimtemplate.resource.k8s.io {template:?} \
         not found"
    )]
    NoTemplate { template: String },
    #[error("create ResourceClaim : {}", message_of(.0))]
    Api(#[from] kube::Error),
}

impl ResourceClaimController {
    fn pod_changed(&self, change: &Change<Pod>) {
        if let Change::Updated { old, .. } | Change::Deleted(old) = change {
            for key in references_of(old) {
                self.references.lock().remove(&(key.clone(), old.name_any()));
                self.claim_queue.add(key);
            }
        }
        let pod = change.object();
        for key in references_of(pod) {
            if !matches!(change, Change::Deleted(_)) {
                self.references.lock().insert((key.clone(), pod.name_any()));
            }
            self.claim_queue.add(key);
            self.pod_queue.add(ObjectKey::of(&**pod));
        }
    }

    fn wake_users(&self, key: &ObjectKey) {
        let references = self.references.lock();
        let from = references.range((key.clone(), String::new())..);
        for (_, pod) in from.take_while(|(other, _)| other == key) {
            self.pod_queue.add(ObjectKey::new(&key.namespace, pod));
        }
    }

    async fn reconcile_pod(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key).filter(|pod| pods::is_active(pod)) else {
            self.created.lock().remove(key);
            self.written.forget(key);
            return Ok(None);
        };
        let api = self.api(key);
        let live = list_controlled(&api, &*pod, None);
        self.written.check_unknown_outcomes(key, live, |k| self.claims.get(k)).await?;
        let (mut statuses, mut entries) = (Vec::new(), claims::resolve(&pod));
        entries.retain(|it| it.entry.resource_claim_name.is_none() && !it.is_unneeded);
        let owned = if entries.is_empty() { OwnedClaims::default() } else { self.owned(&pod)? };
        for ResolvedEntry { entry, key: known, .. } in entries {
            let in_status = known.map(|key| key.name);
            let name = match self.find(&pod, entry, in_status.clone(), &owned).await? {
                Some(name) => name,
                None => self.create(&pod, entry).await.map_err(|error| {
                    let message = format!("PodResourceClaim {}: {error}", entry.name);
                    self.recorder.warning(&*pod, "FailedResourceClaimCreation", &message);
                    Error::Object(message)
                })?,
            };
            if in_status.is_none_or(|known| known != name) {
                statuses.push(json!({ "name": entry.name, "resourceClaimName": name }));
            }
        }
        if !statuses.is_empty() {
            statuses.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
            let patch = Patch::Strategic(json!({
                "metadata": { "uid": pod.uid() },
                "status": { "resourceClaimStatuses": statuses },
            }));
            let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
            api.patch_status(&key.name, &PatchParams::default(), &patch).await?;
        } else if pods::node_name(&pod).is_some() {
            self.reserve(&pod).await?;
        }
        Ok(None)
    }

    fn owned(&self, pod: &Pod) -> Result<OwnedClaims, Error> {
        let mut owned = OwnedClaims::default();
        self.claims.check_controlled_by(&pod.metadata)?;
        for claim in self.claims.controlled_by(&pod.metadata) {
            owned.names.insert(claim.name_any());
            if let Some(entry) = claim.annotations().get(ENTRY_ANNOTATION) {
                owned.by_entry.entry(entry.clone()).or_insert_with(|| claim.name_any());
            }
        }
        Ok(owned)
    }

    /// Returns the name of the claim that was already created for a template entry, if any.
    async fn find(
        &self,
        pod: &Pod,
        entry: &PodResourceClaim,
        in_status: Option<String>,
        owned: &OwnedClaims,
    ) -> Result<Option<String>, Error> {
        let key = ObjectKey::of(pod);
        let created = self.created.lock().get(&key).and_then(|it| it.get(&entry.name).cloned());
        for name in in_status.into_iter().chain(created) {
            if owned.names.contains(&name) {
                return Ok(Some(name));
            }
            let stored = self.api(&key).get_opt(&name).await?;
            if stored.is_some_and(|claim| is_controlled_by(&claim.metadata, pod)) {
                return Ok(Some(name));
            }
        }
        Ok(owned.by_entry.get(&entry.name).cloned())
    }

    async fn create(
        &self,
        pod: &Pod,
        entry: &PodResourceClaim,
    ) -> Result<String, TemplateClaimError> {
        let key = ObjectKey::of(pod);
        let name = entry.resource_claim_template_name.as_deref().unwrap_or_default();
        let Some(template) = self.templates.get(&ObjectKey::new(&key.namespace, name)) else {
            return Err(TemplateClaimError::NoTemplate { template: name.to_owned() });
        };
        let template = template.spec.clone().unwrap_or_default();
        let given = template.metadata.unwrap_or_default();
        let mut metadata = claims::owned_by(pod, name_prefix(&key.name, &entry.name));
        (metadata.labels, metadata.annotations) = (given.labels, given.annotations);
        let mut claim = ResourceClaim { metadata, spec: template.spec, status: None };
        claim.annotations_mut().insert(ENTRY_ANNOTATION.to_owned(), entry.name.clone());
        let created = self.api(&key).create(&PostParams::default(), &claim).await;
        let name = created.inspect_err(|error| self.written.failed(&key, error))?.name_any();
        self.created.lock().entry(key).or_default().insert(entry.name.clone(), name.clone());
        Ok(name)
    }

    /// Reserves allocated claims for a pod that was bound to its node without the scheduler.
    async fn reserve(&self, pod: &Pod) -> Result<(), Error> {
        for entry in claims::resolve(pod) {
            if let Some(claim) = entry.key.and_then(|key| self.claims.get(&key))
                && claims::allocation(&claim).is_some()
                && !claims::is_reserved_for(&claim, pod)
                && claims::consumers(&claim).len() < claims::CONSUMERS_MAX
            {
                let all = [claims::consumers(&claim), &[claims::consumer(pod)]].concat();
                self.patch(&claim, json!({ "status": { "reservedFor": all } })).await?;
            }
        }
        Ok(())
    }

    async fn reconcile_claim(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(mut claim) = self.claims.get(key) else { return Ok(None) };
        let mut remaining = Vec::new();
        for consumer in claims::consumers(&claim) {
            match claims::pod_key(&claim, consumer) {
                Some(pod) if self.has_ended(&pod, &consumer.uid).await? => {}
                _ => remaining.push(consumer.clone()),
            }
        }
        let shrinks = remaining.len() < claims::consumers(&claim).len();
        let is_deleted = is_being_deleted(&claim.metadata);
        // Deallocate only if the claim has the finalizer. Otherwise the scheduler did not make the
        // allocation, and it must stay.
        if remaining.is_empty() && claims::has_finalizer(&claim) && (shrinks || is_deleted) {
            let status = json!({ "reservedFor": null, "allocation": null, "devices": null });
            claim = self.patch(&claim, json!({ "status": status })).await?;
            let others: Vec<_> =
                claim.finalizers().iter().filter(|it| *it != claims::FINALIZER).collect();
            self.patch(&claim, json!({ "metadata": { "finalizers": others } })).await?;
        } else if shrinks {
            self.patch(&claim, json!({ "status": { "reservedFor": remaining } })).await?;
        }
        // The claims of a deleted pod are left to the garbage collector.
        if let Some(owner) =
            controller_of(&claim.metadata).filter(|_| remaining.is_empty() && !is_deleted)
            && let Some(pod) = self.pods.get(&ObjectKey::new(&key.namespace, &owner.name))
            && is_controlled_by(&claim.metadata, &*pod)
            && will_not_run(&pod)
        {
            let uid = Preconditions { uid: claim.uid(), resource_version: None };
            let params = DeleteParams::default().preconditions(uid);
            ignore_not_found(self.api(key).delete(&key.name, &params).await)?;
        }
        Ok(None)
    }

    async fn has_ended(&self, key: &ObjectKey, uid: &str) -> Result<bool, Error> {
        let is_it = |pod: &Pod| pod.metadata.uid.as_deref() == Some(uid);
        if let Some(pod) = self.pods.get(key).filter(|pod| is_it(pod)) {
            return Ok(will_not_run(&pod));
        }
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        Ok(api.get_opt(&key.name).await?.is_none_or(|pod| !is_it(&pod)))
    }

    /// Applies a merge patch to the claim, provided that its resource version is unchanged. A patch
    /// that contains `status` goes to the status subresource.
    async fn patch(
        &self,
        claim: &ResourceClaim,
        mut patch: Value,
    ) -> Result<Arc<ResourceClaim>, Error> {
        let (key, params) = (ObjectKey::of(claim), PatchParams::default());
        patch["metadata"]["resourceVersion"] = json!(claim.resource_version());
        Ok(Arc::new(match patch.get("status") {
            Some(_) => {
                self.api(&key).patch_status(&key.name, &params, &Patch::Merge(patch)).await?
            }
            None => self.api(&key).patch(&key.name, &params, &Patch::Merge(patch)).await?,
        }))
    }

    fn api(&self, key: &ObjectKey) -> Api<ResourceClaim> {
        Api::namespaced(self.client.clone(), &key.namespace)
    }
}

fn will_not_run(pod: &Pod) -> bool {
    pods::is_finished(pod) || (is_being_deleted(&pod.metadata) && pods::node_name(pod).is_none())
}

/// Returns the keys of the pod's claims, and of the templates for the claims that do not exist yet.
fn references_of(pod: &Pod) -> Vec<ObjectKey> {
    let key = |name: &String| ObjectKey::new(pod.namespace().unwrap_or_default(), name);
    let extended = pod.status.as_ref().and_then(|it| it.extended_resource_claim_status.as_ref());
    let of_entries = claims::resolve(pod).into_iter().filter_map(|it| {
        it.key.or_else(|| it.entry.resource_claim_template_name.as_ref().map(key))
    });
    of_entries.chain(extended.map(|status| key(&status.resource_claim_name))).collect()
}

/// Builds the `generateName` prefix of a claim. If the pod name and entry name are too long
/// together, both are shortened proportionally.
fn name_prefix(pod: &str, entry: &str) -> String {
    let whole = format!("{pod}-{entry}-");
    if whole.len() <= NAME_PREFIX_BYTES_MAX {
        return whole;
    }
    let cut = |name: &str| -> String {
        name.chars().take(name.len() * NAME_PREFIX_BYTES_MAX / whole.len()).collect()
    };
    format!("{}-{}", cut(pod).trim_end_matches('.'), cut(entry))
}
