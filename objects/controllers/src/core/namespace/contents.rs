//! Deletes the objects in a namespace and counts those that remain.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::discovery::{
    DiscoveredResources, Metadata, ResourceType, discover_all,
};
use controller_runtime::api::paths::field_equals;
use controller_runtime::error::{Error, is_conflict, message_of, status_of};
use controller_runtime::objects::ownership::is_being_deleted;
use futures::StreamExt as _;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, ListParams, ObjectMeta, Preconditions};
use kube::{Client, ResourceExt};

use crate::pod_control::CALLS_MAX;

/// The number of resources that a pass empties concurrently. Each takes at least one read of the
/// store, so with a slow store, sequential passes would fall behind the deletions of namespaces.
const RESOURCES_AT_ONCE: usize = 8;

/// The content that remains in a namespace after one deletion pass.
#[derive(Debug, Default)]
pub(super) struct RemainingContents {
    /// The number of remaining objects per resource, keyed by `plural.group`.
    pub(super) objects: BTreeMap<String, usize>,
    /// The number of remaining objects per finalizer.
    pub(super) finalizers: BTreeMap<String, usize>,
    /// The errors for resources that could not be deleted or listed.
    pub(super) errors: Vec<String>,
    /// The error message if resource discovery failed.
    pub(super) discovery_error: Option<String>,
}

impl RemainingContents {
    /// Returns whether the namespace is known to be empty.
    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.errors.is_empty() && self.discovery_error.is_none()
    }
}

/// Reads a namespace from the server. Returns `None` unless the same deletion is still in progress:
/// the namespace may have been created again, or undeleted with its UID.
pub(super) async fn read_terminating(
    client: &Client,
    namespace: &Namespace,
) -> kube::Result<Option<Namespace>> {
    let live = Api::<Namespace>::all(client.clone()).get_opt(&namespace.name_any()).await?;
    Ok(live.filter(|it| it.uid() == namespace.uid() && is_being_deleted(&it.metadata)))
}

/// Deletes all content of a namespace. Other resources are deleted only once no pods remain.
pub(super) async fn delete(client: &Client, namespace: &Namespace) -> RemainingContents {
    let mut left = RemainingContents::default();
    let found = match discover_all(client).await {
        Ok(found) => found,
        Err(error) => {
            left.discovery_error = Some(message_of(&error));
            left.errors.push(message_of(&error));
            return left;
        }
    };
    left.discovery_error = describe_gaps(&found);
    let deletable =
        found.resources.iter().filter(|r| r.namespaced && r.supports(&["delete", "list"]));
    let (pods, others): (Vec<_>, Vec<_>) =
        deletable.partition(|r| r.api.group.is_empty() && r.api.plural == "pods");
    delete_all(client, namespace, &pods, &mut left).await;
    if !left.objects.is_empty() || !left.errors.is_empty() {
        return left;
    }
    delete_all(client, namespace, &others, &mut left).await;
    left.errors.sort();
    left
}

/// Returns a message if discovery is incomplete. Compat: for stale groups, it is Kubernetes' text.
fn describe_gaps(found: &DiscoveredResources) -> Option<String> {
    if found.stale.is_empty() {
        return found.unloaded.first().map(|first| format!("Discovery is incomplete: {first}"));
    }
    let causes = found.stale.iter().map(|it| format!("{it}: stale GroupVersion discovery: {it}"));
    Some(format!(
        "Discovery failed for some groups, {} failing: unable to retrieve the complete list of \
         server APIs: {}",
        found.stale.len(),
        causes.collect::<Vec<_>>().join(", ")
    ))
}

async fn delete_all(
    client: &Client,
    namespace: &Namespace,
    resources: &[&Arc<ResourceType>],
    left: &mut RemainingContents,
) {
    let passes: Vec<_> = resources
        .iter()
        .map(|&it| async move { (it, try_delete_all(client, namespace, it).await) })
        .collect();
    let mut passes = futures::stream::iter(passes).buffer_unordered(RESOURCES_AT_ONCE);
    while let Some((resource, result)) = passes.next().await {
        match result {
            Ok(remaining) => {
                for object in remaining {
                    *left.objects.entry(resource.dotted()).or_default() += 1;
                    for finalizer in object.finalizers.into_iter().flatten() {
                        *left.finalizers.entry(finalizer).or_default() += 1;
                    }
                }
            }
            // This includes 404. If the resource was really removed, the next discovery shows that.
            Err(error) => left.errors.push(error.message()),
        }
    }
}

/// Deletes all objects of one resource in the namespace, and returns the objects that remain.
async fn try_delete_all(
    client: &Client,
    namespace: &Namespace,
    resource: &ResourceType,
) -> Result<Vec<ObjectMeta>, Error> {
    let api = resource.objects(client, &namespace.name_any());
    let mut found = api.list_metadata(&ListParams::default()).await?;
    if found.is_empty() {
        return Ok(found);
    }
    found.retain(|object| object.deletion_grace_period_seconds.unwrap_or(0) == 0);
    let mut failure = None;
    for batch in found.chunks(CALLS_MAX) {
        // Order: a read after the list proves that the listed objects belong to this namespace.
        if read_terminating(client, namespace).await?.is_none() {
            return Err(Error::Behind(namespace.name_any()));
        }
        let calls: Vec<_> =
            batch.iter().map(|it| delete_listed(client, namespace, resource, it)).collect();
        let results = join_all(calls).await;
        let is_stuck = results.iter().all(Result::is_err);
        failure = failure.or(results.into_iter().find_map(Result::err));
        if is_stuck {
            break;
        }
    }
    failure.map_or(Ok(()), Err)?;
    Ok(api.list_metadata(&ListParams::default()).await?)
}

/// Deletes the listed version of an object. The UID alone would also match an undeleted object.
async fn delete_listed(
    client: &Client,
    namespace: &Namespace,
    resource: &ResourceType,
    object: &ObjectMeta,
) -> kube::Result<()> {
    let api = resource.objects(client, &namespace.name_any());
    let result = delete_one(&api, resource, object, object.resource_version.clone()).await;
    // An object that keeps changing must not escape its deletion, so the second attempt names only
    // the UID. An extension server may assign no UIDs.
    if result.as_ref().is_err_and(is_conflict)
        && object.uid.is_some()
        && read_terminating(client, namespace).await?.is_some()
    {
        return delete_one(&api, resource, object, None).await;
    }
    result
}

async fn delete_one(
    api: &Api<Metadata>,
    resource: &ResourceType,
    object: &ObjectMeta,
    resource_version: Option<String>,
) -> kube::Result<()> {
    let name = object.name.as_deref().unwrap_or_default();
    // If the object is unreadable, this read returns the cause. An object that now has a UID may
    // belong to a successor of the namespace, so it is left to the next pass.
    if object.uid.is_none() && api.get_opt(name).await?.is_none_or(|it| it.metadata.uid.is_some()) {
        return Ok(());
    }
    let same_object = Preconditions { uid: object.uid.clone(), resource_version };
    let params = DeleteParams::background().preconditions(same_object);
    // Compat: admission and audit see `deletecollection`, as in Kubernetes. That verb also never
    // removes an unreadable object, which may have finalizers.
    if resource.supports(&["deletecollection"]) {
        let by_name = ListParams::default().fields(&field_equals("metadata.name", name));
        match api.call(|to| to.delete_collection(&params, &by_name)).await {
            // An extension server may lack the verb or the selector.
            Err(error) if matches!(status_of(&error), Some(400 | 404 | 405)) => {}
            result => return result,
        }
    }
    api.ignore_if_gone(object, api.delete(name, &params).await).await.map(drop)
}
