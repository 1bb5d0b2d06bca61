//! Runs StorageVersionMigrations. Every object of a resource is written again, so that the API
//! server stores it in the current storage version and with the current encryption key.
//!
//! A migration has four steps, each of which ends with one status write: it is marked as running,
//! records a resource version, rewrites the objects up to that version, and is marked as not
//! running.
//!
//! Invariants: the migrations of one resource run sequentially, oldest first. A definition's
//! `storedVersions` shrinks only after a migration has succeeded.

mod definition;
mod objects;

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found, message_of, status_of};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::ResourceExt;
use kube::api::PostParams;

use self::definition::MigratedDefinition;
use self::objects::{MigratedResource, RewriteProgress};

const NAME: &str = "storage-version-migrator-controller";
/// How long a resource may be missing from discovery before the migration fails, since its
/// definition may be new. Compat: the same as in Kubernetes.
const DISCOVERY_SECONDS_MAX: i64 = 60;
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the storage version migrator until shutdown.
pub async fn run(context: Context) {
    let migrations = context.informer::<StorageVersionMigration>();
    if !all_synced!(context, migrations) {
        return;
    }
    let queue = Queue::<String>::new();
    on_change(&migrations, &Arc::new(queue.clone()), |queue, change| {
        queue.add(resource_of(change.object()))
    });
    let migrator = Arc::new(Migrator { context: context.clone(), migrations });
    reconcile_keys(&context, NAME, context.workers, &queue, &migrator, |it, resource| {
        it.reconcile(resource).boxed()
    })
    .await;
}

struct Migrator {
    context: Context,
    migrations: Informer<StorageVersionMigration>,
}

impl Migrator {
    /// Advances the resource's running migration, or else its oldest waiting one, by one step.
    async fn reconcile(&self, resource: &str) -> ReconcileResult {
        let open = self.migrations.list().into_iter().filter(|migration| {
            resource_of(migration) == resource
                && (is_condition_true(migration, "Running") || !has_ended(migration))
        });
        let next = open.min_by_key(|it| {
            (!is_condition_true(it, "Running"), it.creation_timestamp(), it.name_any())
        });
        let Some(before) = next else { return Ok(None) };
        let mut migration = (*before).clone();
        let result = self.step(resource, &mut migration).await;
        if migration.status != before.status {
            let api = Api::<StorageVersionMigration>::all(self.context.client.clone());
            let (name, options) = (migration.name_any(), PostParams::default());
            ignore_not_found(api.replace_status(&name, &options, &migration).await)?;
        }
        result
    }

    async fn step(
        &self,
        resource: &str,
        migration: &mut StorageVersionMigration,
    ) -> ReconcileResult {
        let now = self.context.clock.now();
        let definition =
            MigratedDefinition::get(&self.context.client, resource, self.context.clock).await?;
        if !is_condition_true(migration, "Running") {
            if let Some(definition) = definition {
                definition.begin(&migration.name_any()).await?;
            }
            set_running(migration, now, "");
            return Ok(None);
        }
        if has_ended(migration) {
            if let Some(definition) = definition {
                definition.end(is_condition_true(migration, "Succeeded")).await?;
            }
            set_condition(
                migration,
                now,
                "Running",
                "False",
                "MigrationCompleted",
                "Migration completed",
            );
            return Ok(None);
        }
        let version = definition.as_ref().map(MigratedDefinition::storage_version);
        let Some(found) = MigratedResource::find(&self.context.client, resource, version).await?
        else {
            let created = migration.creation_timestamp().map_or(0, |time| time.0.as_second());
            if now.as_second() - created < DISCOVERY_SECONDS_MAX {
                return Ok(Some(DISCOVERY_INTERVAL));
            }
            set_failed(migration, now, "resource does not exist in discovery");
            return Ok(None);
        };
        if definition.is_some_and(|it| !it.is_stored_as(found.storage_version_hash())) {
            return Err(Error::Behind(format!(
                "{resource} is not using its new storage version yet"
            )));
        }
        self.migrate(&found, migration).await
    }

    async fn migrate(
        &self,
        resource: &MigratedResource,
        migration: &mut StorageVersionMigration,
    ) -> ReconcileResult {
        if let Some(cause) = resource.unsupported_reason() {
            set_failed(migration, self.context.clock.now(), &cause);
            return Ok(None);
        }
        let (key, uid) = (ObjectKey::of(migration), migration.uid());
        let recorded_version = &mut migration.status.get_or_insert_default().resource_version;
        let Some(checkpoint) = recorded_version.as_deref() else {
            *recorded_version = Some(resource.latest_version().await?);
            return Ok(None);
        };
        let Ok(checkpoint) = checkpoint.parse() else {
            set_failed(
                migration,
                self.context.clock.now(),
                "status.resourceVersion is not a number",
            );
            return Ok(None);
        };
        let is_wanted = || {
            let exists = self.migrations.get(&key).is_some_and(|it| it.uid() == uid);
            exists && !self.context.shutdown.is_cancelled()
        };
        let outcome = resource.rewrite(checkpoint, &is_wanted).await?;
        report(migration, self.context.clock.now(), outcome)
    }
}

/// Records the progress of a migration in its conditions. *Errors*: returns a transient error, so
/// that the migration is retried.
fn report(
    migration: &mut StorageVersionMigration,
    now: Timestamp,
    progress: RewriteProgress,
) -> ReconcileResult {
    let RewriteProgress { left, total, error } = progress;
    match error {
        None if left > 0 => {}
        None => {
            let reason = "StorageVersionMigrationSucceeded";
            set_condition(migration, now, "Succeeded", "True", reason, "Migration completed");
        }
        Some(error) if matches!(status_of(&error), None | Some(401 | 429 | 500..)) => {
            let cause = message_of(&error);
            let more =
                format!(", {left}/{total} objects not yet migrated; transient error: {cause}");
            set_running(migration, now, &more);
            return Err(error.into());
        }
        Some(error) => {
            let cause = format!("migration encountered unhandled error: {}", message_of(&error));
            set_failed(migration, now, &format!("{left}/{total} not yet migrated. {cause}"));
        }
    }
    Ok(None)
}

/// Returns the migrated resource as `resource.group`, which is also the name of its
/// CustomResourceDefinition.
fn resource_of(migration: &StorageVersionMigration) -> String {
    let resource = migration.spec.as_ref().map(|spec| &spec.resource);
    resource.map(|it| format!("{}.{}", it.resource, it.group)).unwrap_or_default()
}

fn is_condition_true(migration: &StorageVersionMigration, kind: &str) -> bool {
    let mut conditions = migration.status.iter().flat_map(|it| it.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == kind && condition.status == "True")
}

fn has_ended(migration: &StorageVersionMigration) -> bool {
    is_condition_true(migration, "Succeeded") || is_condition_true(migration, "Failed")
}

fn set_running(migration: &mut StorageVersionMigration, now: Timestamp, more: &str) {
    set_condition(
        migration,
        now,
        "Running",
        "True",
        "MigrationRunning",
        &format!("The migration is running{more}"),
    );
}

fn set_failed(migration: &mut StorageVersionMigration, now: Timestamp, message: &str) {
    set_condition(migration, now, "Failed", "True", "StorageVersionMigrationFailed", message);
}

fn set_condition(
    migration: &mut StorageVersionMigration,
    now: Timestamp,
    kind: &str,
    status: &str,
    reason: &str,
    message: &str,
) {
    let [type_, status, reason, message] = [kind, status, reason, message].map(str::to_owned);
    let last_transition_time = Time(now);
    let new = Condition {
        type_,
        status,
        reason,
        message,
        last_transition_time,
        observed_generation: None,
    };
    let conditions = migration.status.get_or_insert_default().conditions.get_or_insert_default();
    match conditions.iter_mut().find(|old| old.type_ == kind) {
        Some(old) if old.status == new.status => {
            (old.reason, old.message) = (new.reason, new.message)
        }
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}
