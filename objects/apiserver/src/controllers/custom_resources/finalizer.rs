//! Deletes the custom objects of a CRD before the CRD itself is removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api_base::status::{Reason, Status};
use api_base::tables::read::{is_condition_true, text};
use registry::{DeleteOptions, ListOptions, Registry, ServedResource, Target, object};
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
    let done = if is_condition_true(&definition, "Established") {
        delete_all(registry, &definition).await?;
        ("Terminating", "False", "InstanceDeletionCompleted", "removed all instances")
    } else {
        ("Terminating", "False", "NeverEstablished", "resource was never established")
    };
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

/// Deletes the CRD's custom objects, and waits for any that finalizers keep from being removed.
async fn delete_all(registry: &Arc<Registry>, definition: &Value) -> Result<(), Status> {
    let (group, plural) = (text(definition, "spec.group"), text(definition, "spec.names.plural"));
    let catalogue = registry.catalogue();
    // Use the storage version, because it does not need the conversion webhook, which may already
    // be gone.
    let is_stored =
        |resource: &&Arc<ServedResource>| resource.custom.as_ref().is_some_and(|it| it.is_stored());
    let Some(resource) = catalogue.versions(group, plural).iter().find(is_stored) else {
        return Ok(());
    };
    let changed = Notify::new();
    let follow = registry.cache(resource).follow(|_| changed.notify_one());
    let delete = async {
        loop {
            let all = Target {
                resource: Arc::clone(resource),
                namespace: String::new(),
                name: String::new(),
                subresource: None,
            };
            let listed = registry.list(&system_context(), &all, &ListOptions::default()).await?;
            if listed.items.is_empty() {
                return registry.check_readable(resource, None, None);
            }
            let alive = listed.items.iter().filter(|item| !is_deleting(&item.json()));
            let namespaces: BTreeSet<&str> =
                alive.map(|item| item.namespace().unwrap_or_default()).collect();
            for namespace in namespaces {
                let target = Target { namespace: namespace.to_owned(), ..all.clone() };
                let (options, list) = (DeleteOptions::default(), ListOptions::default());
                registry.delete_collection(&system_context(), &target, &options, &list).await?;
            }
            // A change to the CRD stops the cache that this loop follows, so start over if no event
            // arrives in time.
            if tokio::time::timeout(IDLE_TIMEOUT, changed.notified()).await.is_err() {
                return Err(Status::modified(group, plural, ""));
            }
        }
    };
    tokio::select! {
        ended = delete => ended,
        () = follow => Ok(()),
    }
}

fn is_deleting(json: &[u8]) -> bool {
    serde_json::from_slice::<Value>(json).is_ok_and(|object| object::is_deleting(&object))
}
