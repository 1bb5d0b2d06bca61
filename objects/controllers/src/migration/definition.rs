//! Updates the status of the CustomResourceDefinition whose resource is being migrated.

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

const CONDITION: &str = "StorageMigrating";
/// Compat: the field manager name of Kubernetes' controller, so that either controller can continue
/// the other's migration.
const MANAGER: &str = "migration-runner-controller";

/// A CustomResourceDefinition as it was read. A write fails if the definition has changed since.
pub(super) struct MigratedDefinition {
    api: Api<DynamicObject>,
    object: DynamicObject,
    clock: Clock,
}

impl MigratedDefinition {
    /// Fetches the CustomResourceDefinition of a resource. Returns `None` for a built-in resource.
    pub(super) async fn get(
        client: &Client,
        name: &str,
        clock: Clock,
    ) -> kube::Result<Option<Self>> {
        let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
        let api = Api::<DynamicObject>::all_with(client.clone(), &ApiResource::from_gvk(&kind));
        Ok(api.get_opt(name).await?.map(|object| Self { api, object, clock }))
    }

    pub(super) fn storage_version(&self) -> &str {
        let mut versions = self.object.data["spec"]["versions"].as_array().into_iter().flatten();
        let stored = versions.find(|version| version["storage"] == true);
        stored.and_then(|version| version["name"].as_str()).unwrap_or_default()
    }

    /// Returns whether discovery's `storageVersionHash` matches the definition's storage version.
    /// An API server that has not seen the definition change would keep storing objects in the old
    /// version.
    pub(super) fn is_stored_as(&self, hash: Option<&str>) -> bool {
        let spec = &self.object.data["spec"];
        let [group, kind] =
            [&spec["group"], &spec["names"]["kind"]].map(|it| it.as_str().unwrap_or_default());
        let digest = Sha256::digest(format!("{group}/{}/{kind}", self.storage_version()));
        hash.is_none_or(|hash| json!(ByteString(digest[..8].to_vec())) == hash)
    }

    /// Records in the definition's status that a migration is running, and for which generation.
    pub(super) async fn begin(&self, migration: &str) -> kube::Result<()> {
        let message = format!("Migration {migration} is running");
        self.apply(self.status("True", "MigrationRunning", &message)).await
    }

    /// Records in the definition's status that the migration has ended. If it succeeded and the
    /// generation is unchanged, `storedVersions` is reduced to the storage version.
    pub(super) async fn end(&self, has_succeeded: bool) -> kube::Result<()> {
        let conditions = self.object.data["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        let running = conditions.find(|it| it["type"] == CONDITION && it["status"] == "True");
        let Some(running) = running else { return Ok(()) };
        let succeeded = |rest: &str| {
            self.status(
                "False",
                "MigrationSucceeded",
                &format!("The migration has succeeded {rest}"),
            )
        };
        let status = if !has_succeeded {
            self.status("False", "MigrationFailed", "The migration has failed")
        } else if running["observedGeneration"].as_i64() == self.object.metadata.generation {
            let mut status = succeeded("and the stored versions have been updated");
            status["storedVersions"] = json!([self.storage_version()]);
            status
        } else {
            succeeded("but the stored versions have not been updated due to a generation mismatch")
        };
        self.apply(status).await
    }

    /// Builds the status to apply. It repeats `storedVersions`, because a server-side apply removes
    /// the fields that its manager omits.
    fn status(&self, status: &str, reason: &str, message: &str) -> Value {
        let condition = json!({
            "type": CONDITION, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": Time(self.clock.now()),
            "observedGeneration": self.object.metadata.generation,
        });
        let stored = &self.object.data["status"]["storedVersions"];
        json!({"conditions": [condition], "storedVersions": stored})
    }

    async fn apply(&self, status: Value) -> kube::Result<()> {
        let name = self.object.name_any();
        let patch = Patch::Apply(json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": name, "resourceVersion": self.object.resource_version()},
            "status": status,
        }));
        self.api.patch_status(&name, &PatchParams::apply(MANAGER).force(), &patch).await.map(drop)
    }
}
