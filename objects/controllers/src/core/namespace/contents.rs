//! Deletes the objects in a namespace and counts those that remain.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_runtime::api::discovery::{ResourceType, discover, stale_versions};
use controller_runtime::error::{ignore_not_found, is_not_found, message_of, status_of};
use kube::api::{DeleteParams, ListParams};
use kube::{Client, ResourceExt};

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

/// Deletes all content of a namespace. Other resources are deleted only once no pods remain.
pub(super) async fn delete(client: &Client, namespace: &str) -> RemainingContents {
    let mut left = RemainingContents::default();
    // Order: check for stale API groups both before and after discovery, so that an aggregated
    // server that goes down or comes back in between is noticed.
    let before = discovery_failure(client).await;
    let resources = match discover(client).await {
        Ok(resources) => resources,
        Err(error) => {
            left.discovery_error = Some(message_of(&error));
            left.errors.push(message_of(&error));
            return left;
        }
    };
    left.discovery_error = before.or(discovery_failure(client).await);
    let deletable = resources.into_iter().filter(|r| r.namespaced && r.supports(&["delete"]));
    let (pods, others): (Vec<_>, Vec<_>) =
        deletable.partition(|r| r.api.group.is_empty() && r.api.plural == "pods");
    for resource in &pods {
        delete_all(client, namespace, resource, &mut left).await;
    }
    if !left.objects.is_empty() || !left.errors.is_empty() {
        return left;
    }
    for resource in &others {
        delete_all(client, namespace, resource, &mut left).await;
    }
    left.errors.sort();
    left
}

/// Returns Kubernetes' error message if discovery is incomplete for some API groups.
async fn discovery_failure(client: &Client) -> Option<String> {
    let stale = match stale_versions(client).await {
        Ok(stale) if stale.is_empty() => return None,
        Ok(stale) => stale,
        Err(error) => return Some(message_of(&error)),
    };
    let causes = stale.iter().map(|it| format!("{it}: stale GroupVersion discovery: {it}"));
    Some(format!(
        "Discovery failed for some groups, {} failing: unable to retrieve the complete list of \
         server APIs: {}",
        stale.len(),
        causes.collect::<Vec<_>>().join(", ")
    ))
}

async fn delete_all(
    client: &Client,
    namespace: &str,
    resource: &Arc<ResourceType>,
    left: &mut RemainingContents,
) {
    match try_delete_all(client, namespace, resource).await {
        Ok(remaining) => {
            for object in &remaining {
                *left.objects.entry(resource.dotted()).or_default() += 1;
                for finalizer in object.iter() {
                    *left.finalizers.entry(finalizer.clone()).or_default() += 1;
                }
            }
        }
        // The resource was removed after it was discovered, and its objects were removed with it.
        Err(error) if is_not_found(&error) => {}
        Err(error) => left.errors.push(message_of(&error)),
    }
}

/// Deletes all objects of one resource in the namespace. Returns the finalizers of each remaining
/// object.
async fn try_delete_all(
    client: &Client,
    namespace: &str,
    resource: &ResourceType,
) -> Result<Vec<Vec<String>>, kube::Error> {
    if !resource.supports(&["list"]) {
        return Ok(Vec::new());
    }
    let api = resource.objects(client, namespace);
    let all = ListParams::default();
    let found = api.list(&all).await?;
    if found.items().is_empty() {
        return Ok(Vec::new());
    }
    let params = DeleteParams::background();
    let at_once = resource.supports(&["deletecollection"])
        && match api.call(|to| to.delete_collection(&params, &all)).await {
            Ok(_) => true,
            Err(error) if status_of(&error) == Some(405) => false,
            Err(error) => return Err(error),
        };
    if !at_once {
        for object in found.items().iter().filter(|o| o.metadata.deletion_timestamp.is_none()) {
            ignore_not_found(api.delete(&object.name_any(), &params).await)?;
        }
    }
    let remaining = api.list(&all).await?;
    Ok(remaining.items().iter().map(|object| object.finalizers().to_vec()).collect())
}
