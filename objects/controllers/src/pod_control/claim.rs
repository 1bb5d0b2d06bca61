//! Adopts and releases objects, so that an owner controls exactly the objects that its selector
//! matches.
//!
//! Invariants: an object with a different controlling owner is never touched. An object is adopted
//! only after a direct read from the server shows that the owner is alive and has the same UID, so
//! that a concurrently deleted owner does not take orphans with it. Adoption and release both fail
//! if the object has changed.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::error::{Error, is_not_found, status_of};
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::objects::ownership::{
    controller_of, controller_reference, is_being_deleted,
};
use controller_runtime::objects::selector::selects;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use kube::api::{Patch, PatchParams};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::json;

/// The action that an owner takes on an object that may belong to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The owner controls the object and still selects it.
    Keep,
    /// The object has no controller, and the owner selects it.
    Adopt,
    /// The owner controls the object but does not select it any more.
    Release,
    /// The owner must leave the object alone.
    Ignore,
}

/// Decides whether the owner keeps, adopts, releases or ignores an object. An owner that is being
/// deleted neither adopts nor releases.
pub(crate) fn claim<O: Resource, K: Resource>(
    owner: &O,
    selector: &LabelSelector,
    object: &K,
) -> Claim {
    let selected = selects(selector, object.meta().labels.as_ref());
    let leaving = is_being_deleted(owner.meta());
    match controller_of(object.meta()) {
        Some(of) if Some(&of.uid) != owner.meta().uid.as_ref() => Claim::Ignore,
        Some(_) if selected => Claim::Keep,
        Some(_) if leaving => Claim::Ignore,
        Some(_) => Claim::Release,
        None if !selected || leaving || is_being_deleted(object.meta()) => Claim::Ignore,
        None => Claim::Adopt,
    }
}

/// Performs adoptions and releases, and returns all objects that the owner then controls. Newly
/// adopted objects are included as the server returned them.
///
/// *Errors*: fails if an adoption or release fails; the others are still performed. Also fails if
/// an object of the owner cannot be parsed, because the owner would otherwise replace it, or if
/// the read before an adoption shows that the owner has been deleted.
pub(crate) async fn claim_all<O, K>(
    client: &Client,
    owner: &O,
    selector: &LabelSelector,
    informer: &Informer<K>,
) -> Result<Vec<Arc<K>>, Error>
where
    O: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
    K: InformerKind + Resource<Scope = NamespaceResourceScope>,
{
    claim_tracked(client, owner, selector, informer, None).await
}

/// Like [`claim_all`], but also adds the finalizer to adopted objects and removes it from released
/// ones.
///
/// *Errors*: fails if an adoption or release fails, or if an object of the owner cannot be parsed.
pub(crate) async fn claim_tracked<O, K>(
    client: &Client,
    owner: &O,
    selector: &LabelSelector,
    informer: &Informer<K>,
    finalizer: Option<&str>,
) -> Result<Vec<Arc<K>>, Error>
where
    O: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
    K: InformerKind + Resource<Scope = NamespaceResourceScope>,
{
    claim_eligible(client, owner, selector, informer, finalizer, &|_| true).await
}

/// Like [`claim_tracked`], but treats an object that is not eligible as not selected.
pub(crate) async fn claim_eligible<O, K>(
    client: &Client,
    owner: &O,
    selector: &LabelSelector,
    informer: &Informer<K>,
    finalizer: Option<&str>,
    is_eligible: &(dyn Fn(&K) -> bool + Sync),
) -> Result<Vec<Arc<K>>, Error>
where
    O: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
    K: InformerKind + Resource<Scope = NamespaceResourceScope>,
{
    let meta = owner.meta();
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    informer.check_controlled_by(meta)?;
    let candidates = informer.claimable(meta, selector.match_labels.as_ref());
    let api = Api::<K>::namespaced(client.clone(), namespace);
    let (mut owned, mut failure, mut alive) = (Vec::new(), None, false);
    for object in candidates {
        let result = match claim(owner, selector, &*object) {
            Claim::Ignore => continue,
            Claim::Adopt if !is_eligible(&object) => continue,
            Claim::Keep if is_eligible(&object) => {
                owned.push(object);
                continue;
            }
            Claim::Keep | Claim::Release => {
                release(&api, owner, &*object, finalizer).await.map(|()| None)
            }
            Claim::Adopt => {
                alive = alive || is_alive(client, owner).await?;
                if !alive {
                    // The owner would otherwise replace the objects that its deletion has orphaned.
                    return Err(Error::Behind("the owner has been deleted".to_owned()));
                }
                adopt(&api, owner, &*object, finalizer).await
            }
        };
        match result {
            Ok(adopted) => owned.extend(adopted.map(Arc::new)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(owned), |error| Err(error.into()))
}

async fn is_alive<O>(client: &Client, owner: &O) -> Result<bool, kube::Error>
where
    O: Resource<DynamicType = (), Scope = NamespaceResourceScope> + DeserializeOwned,
{
    let namespace = owner.meta().namespace.as_deref().unwrap_or_default();
    let api = Api::<O>::namespaced(client.clone(), namespace);
    match api.get(owner.meta().name.as_deref().unwrap_or_default()).await {
        Ok(live) => Ok(live.meta().uid == owner.meta().uid && !is_being_deleted(live.meta())),
        Err(error) if is_not_found(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn adopt<O, K>(
    api: &Api<K>,
    owner: &O,
    object: &K,
    finalizer: Option<&str>,
) -> Result<Option<K>, kube::Error>
where
    O: Resource<DynamicType = ()>,
    K: InformerKind,
{
    let mut owners = object.meta().owner_references.clone().unwrap_or_default();
    let reference = controller_reference(owner);
    match owners.iter_mut().find(|it| it.uid == reference.uid) {
        Some(present) => *present = reference,
        None => owners.push(reference),
    }
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    let missing = finalizer.filter(|finalizer| !finalizers.iter().any(|has| has == finalizer));
    finalizers.extend(missing.map(str::to_owned));
    patch_owners(api, object, &owners, &finalizers).await
}

async fn release<O, K>(
    api: &Api<K>,
    owner: &O,
    object: &K,
    finalizer: Option<&str>,
) -> Result<(), kube::Error>
where
    O: Resource,
    K: InformerKind,
{
    let mut owners = object.meta().owner_references.clone().unwrap_or_default();
    owners.retain(|of| Some(&of.uid) != owner.meta().uid.as_ref());
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    finalizers.retain(|has| Some(has.as_str()) != finalizer);
    match patch_owners(api, object, &owners, &finalizers).await {
        // Compat: an invalid object does not hold up its owner. The owner does not count the object
        // in any case, and tries to release it again in its next reconciliation.
        Err(error) if status_of(&error) == Some(422) => Ok(()),
        other => other.map(drop),
    }
}

/// Patches the object's owner references and finalizers. Returns `None` if the object is gone or
/// has been replaced by another with the same name.
async fn patch_owners<K: InformerKind>(
    api: &Api<K>,
    object: &K,
    owners: &[OwnerReference],
    finalizers: &[String],
) -> Result<Option<K>, kube::Error> {
    let meta = object.meta();
    let patch = json!({"metadata": {
        "uid": meta.uid,
        "resourceVersion": meta.resource_version,
        "ownerReferences": owners,
        "finalizers": finalizers,
    }});
    let name = meta.name.as_deref().unwrap_or_default();
    let patched = api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
    api.ignore_if_gone(meta, patched).await
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

    use super::*;
    use controller_runtime::objects::selector::Labels;

    fn meta(uid: &str, owner: Option<&str>, label: &str) -> ObjectMeta {
        let owners = owner.map(|uid| {
            let (uid, controller) = (uid.to_owned(), Some(true));
            vec![OwnerReference { uid, controller, ..OwnerReference::default() }]
        });
        ObjectMeta {
            uid: Some(uid.into()),
            labels: Some(Labels::from([("app".into(), label.into())])),
            owner_references: owners,
            ..ObjectMeta::default()
        }
    }

    #[test]
    fn only_orphans_are_adopted_and_only_own_objects_released() {
        let selector = LabelSelector {
            match_labels: Some(Labels::from([("app".into(), "web".into())])),
            ..LabelSelector::default()
        };
        let mut owner = ReplicaSet { metadata: meta("rs", None, "web"), ..ReplicaSet::default() };
        let pod = |of, label| Pod { metadata: meta("p", of, label), ..Pod::default() };
        let decide = |owner: &ReplicaSet, pod: Pod| claim(owner, &selector, &pod);
        assert_eq!(decide(&owner, pod(Some("rs"), "web")), Claim::Keep);
        assert_eq!(decide(&owner, pod(None, "web")), Claim::Adopt);
        assert_eq!(decide(&owner, pod(Some("rs"), "db")), Claim::Release);
        assert_eq!(decide(&owner, pod(Some("other"), "web")), Claim::Ignore);
        assert_eq!(decide(&owner, pod(None, "db")), Claim::Ignore);
        owner.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
        assert_eq!(decide(&owner, pod(None, "web")), Claim::Ignore);
        assert_eq!(decide(&owner, pod(Some("rs"), "db")), Claim::Ignore);
        assert_eq!(decide(&owner, pod(Some("rs"), "web")), Claim::Keep);
    }
}
