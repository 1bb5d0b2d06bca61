//! Deletes the custom objects of a CRD before the CRD itself is removed.
//!
//! Invariants: an object is deleted only in a version that existed while the CRD with this UID was
//! terminating. The store, and not a cache, decides that no object is left.

use std::sync::Arc;
use std::time::Duration;

use api_base::status::{Reason, Status};
use api_base::tables::read::{is_condition_true, items, text};
use api_storage::cache::Object;
use api_storage::storage::Revision;
use registry::{
    DeleteOptions, ListOptions, Preconditions, Registry, RequestContext, ServedResource, Target,
    errors, object,
};
use resources::apiextensions::conditions::{self, Condition, FINALIZER};
use schema::Value;
use tokio::sync::Notify;

use super::{definitions_resource, system_context, write_status};

/// The delay before the cleanup is retried after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the cleanup waits for a custom object to change before it reads the CRD again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Deletes all custom objects of a CRD, waits until they are gone, and then removes the CRD's
/// cleanup finalizer.
pub(super) async fn finalize_definition(registry: Arc<Registry>, name: String, uid: String) {
    while let Err(status) = try_finalize(&registry, &name, &uid).await {
        // Another API server may have removed the CRD. A policy can also deny a write with 404.
        if status.reason == Reason::NotFound
            && let Some(resource) = definitions_resource(&registry)
            && let Ok(None) = get_terminating(&registry, &resource, &name, &uid).await
        {
            return;
        }
        // Conflicts are expected: other API servers run the same cleanup and may be a step ahead.
        if status.reason != Reason::Conflict {
            tracing::warn!(
                name,
                error = status.message,
                "failed to delete all objects of a custom resource; retrying"
            );
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

async fn try_finalize(registry: &Arc<Registry>, name: &str, uid: &str) -> Result<(), Status> {
    let Some(resource) = definitions_resource(registry) else { return Ok(()) };
    let Some(mut definition) = get_terminating(registry, &resource, name, uid).await? else {
        return Ok(());
    };
    let message = "CustomResource deletion is in progress";
    let in_progress = ("Terminating", "True", "InstanceDeletionInProgress", message);
    let is_new = terminating_reason(&definition) != in_progress.2;
    if is_new {
        write_condition(registry, &resource, &mut definition, in_progress, false).await?;
    }
    let done = clean_up(registry, &resource, &definition).await?;
    let Some(mut definition) = get_terminating(registry, &resource, name, uid).await? else {
        return Ok(());
    };
    write_condition(registry, &resource, &mut definition, done, true).await
}

/// Returns the stored CRD if it is being deleted and still has the cleanup finalizer.
async fn get_terminating(
    registry: &Registry,
    resource: &ServedResource,
    name: &str,
    uid: &str,
) -> Result<Option<Value>, Status> {
    let Some(found) = registry.get_latest(resource, "", name).await? else { return Ok(None) };
    let mut definition = found.value;
    let needs_cleanup = object::text(&definition, "uid") == uid
        && object::is_deleting(&definition)
        && object::finalizers(&definition).contains(&FINALIZER);
    object::set(&mut definition, "resourceVersion", found.revision.to_string().into());
    Ok(needs_cleanup.then_some(definition))
}

fn terminating_reason(definition: &Value) -> &str {
    let conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
    let mut terminating = conditions.filter(|condition| condition["type"] == "Terminating");
    terminating.next().map_or("", |condition| text(condition, "reason"))
}

async fn write_condition(
    registry: &Registry,
    resource: &Arc<ServedResource>,
    definition: &mut Value,
    condition: Condition<'_>,
    remove_finalizer: bool,
) -> Result<(), Status> {
    conditions::set_condition(definition, condition, &registry.seams().now_text());
    if remove_finalizer {
        let remaining =
            object::finalizers(definition).into_iter().filter(|name| *name != FINALIZER);
        let remaining = remaining.map(str::to_owned).collect();
        object::set_finalizers(definition, remaining);
    }
    write_status(registry, resource, definition.clone()).await
}

/// Removes the CRD's custom objects, and returns the condition that reports the result.
async fn clean_up(
    registry: &Registry,
    definitions: &ServedResource,
    definition: &Value,
) -> Result<Condition<'static>, Status> {
    let (group, plural) = (text(definition, "spec.group"), text(definition, "spec.names.plural"));
    let folder = format!("/{group}/{plural}/");
    let versions = registry.catalogue().versions(group, plural).to_vec();
    if versions.iter().any(|it| it.custom.is_none() && it.folder == folder) {
        let message = "instances overlap with built-in resources in storage";
        return Ok(("Terminating", "False", "OverlappingBuiltInResource", message));
    }
    // Use the storage version, because it does not need the conversion webhook, which may already
    // be gone.
    let uid = object::text(definition, "uid");
    let stored = versions.iter().find(|resource| {
        resource.custom.as_ref().is_some_and(|it| it.is_stored() && it.definition.uid() == uid)
    });
    if let Some(resource) = stored {
        delete_all(registry, definitions, definition, resource).await?;
    }
    // A CRD whose names are free is served before it is reported as established.
    let is_established = is_condition_true(definition, "Established");
    let is_conflict = |it: &Value| it["type"] == "NamesAccepted" && it["status"] == "False";
    if is_established || !items(definition, "status.conditions").iter().any(is_conflict) {
        let keys = registry.store_for(&folder).key_revisions(&folder, Revision::NONE).await;
        let keys = keys.map_err(|error| errors::from_storage_error(definitions, "get", &error))?;
        // Keys of the other scope were left by an earlier CRD, and no request can reach them.
        let is_namespaced = text(definition, "spec.scope") == "Namespaced";
        let is_own = |key: &str| {
            key.strip_prefix(&folder).is_some_and(|rest| rest.contains('/') == is_namespaced)
        };
        if let Some((key, _)) = keys.iter().find(|(key, _)| is_own(key)) {
            return Err(Status::unavailable(format!("the store still has the key {key}")));
        }
    }
    Ok(match is_established {
        true => ("Terminating", "False", "InstanceDeletionCompleted", "removed all instances"),
        false => ("Terminating", "False", "NeverEstablished", "resource was never established"),
    })
}

/// Deletes the CRD's custom objects, and waits for any that finalizers keep from being removed.
///
/// *Errors*: 409 if the cleanup must start over.
async fn delete_all(
    registry: &Registry,
    definitions: &ServedResource,
    definition: &Value,
    resource: &Arc<ServedResource>,
) -> Result<(), Status> {
    let [name, uid] = ["name", "uid"].map(|field| object::text(definition, field));
    let start_over = || Status::modified(definitions.group(), definitions.plural(), name);
    let all = Target {
        resource: Arc::clone(resource),
        namespace: String::new(),
        name: String::new(),
        subresource: None,
    };
    let changed = Notify::new();
    let follow = registry.cache(resource).follow(|_| changed.notify_one());
    let delete = async {
        loop {
            let mut listed =
                registry.list(&system_context(), &all, &ListOptions::default()).await?.items;
            if listed.is_empty() {
                return Ok(());
            }
            listed.retain(|item| !is_deleting(&item.json()));
            // Order: confirm the CRD after the list, which then has no object of a successor.
            get_terminating(registry, definitions, name, uid).await?.ok_or_else(start_over)?;
            delete_listed(registry, &all, &listed).await?;
            // A change to the CRD stops the cache that this loop follows, so start over if no event
            // arrives in time.
            tokio::time::timeout(IDLE_TIMEOUT, changed.notified())
                .await
                .map_err(|_| start_over())?;
        }
    };
    tokio::select! {
        ended = delete => ended,
        () = follow => Ok(()),
    }
}

/// Deletes the objects that have not changed since they were listed. The UID alone would not
/// suffice, because an undeleted object keeps it.
async fn delete_listed(
    registry: &Registry,
    all: &Target,
    listed: &[Arc<Object>],
) -> Result<(), Status> {
    // Compat: webhooks and policies are skipped. A webhook is often uninstalled before its CRD.
    let context = RequestContext { is_admitted: true, ..system_context() };
    for item in listed {
        let namespace = item.namespace().unwrap_or_default().to_owned();
        let target = Target { namespace, name: item.name().to_owned(), ..all.clone() };
        let preconditions = Preconditions {
            uid: Some(item.uid().to_owned()),
            resource_version: Some(item.revision().to_string()),
        };
        let options = DeleteOptions { preconditions, ..DeleteOptions::default() };
        if let Err(status) = registry.delete(&context, &target, &options).await
            && !matches!(status.reason, Reason::NotFound | Reason::Conflict)
        {
            return Err(status);
        }
    }
    Ok(())
}

fn is_deleting(json: &[u8]) -> bool {
    serde_json::from_slice::<Value>(json).is_ok_and(|object| object::is_deleting(&object))
}
