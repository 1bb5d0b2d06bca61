//! Finds the objects of a resource, and has the API server write each of them again.

use controller_runtime::api::Api;
use controller_runtime::api::discovery::Metadata;
use controller_runtime::error::status_of;
use controller_runtime::key::ObjectKey;
use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::api::{ApiResource, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

const VERBS: [&str; 3] = ["update", "patch", "list"];
const PAGE_OBJECTS: u32 = 500;
/// The maximum number of objects that are written concurrently.
const WRITES_MAX: usize = 8;

/// A resource to migrate, in the API version through which its objects are rewritten.
pub(super) struct MigratedResource {
    client: Client,
    api: ApiResource,
    discovered: APIResource,
}

/// The progress of rewriting a resource's objects.
pub(super) struct RewriteProgress {
    pub(super) left: usize,
    pub(super) total: usize,
    /// The error that stopped the rewrite, if any.
    pub(super) error: Option<kube::Error>,
}

impl MigratedResource {
    /// Looks up `resource.group` in discovery. Prefers the storage version if it is served, because
    /// another version may lack some fields.
    pub(super) async fn find(
        client: &Client,
        name: &str,
        storage_version: Option<&str>,
    ) -> kube::Result<Option<Self>> {
        let (plural, group) = name.split_once('.').unwrap_or((name, ""));
        let mut versions = vec!["v1".to_owned()];
        if !group.is_empty() {
            let found =
                client.list_api_groups().await?.groups.into_iter().find(|it| it.name == group);
            versions = found.into_iter().flat_map(|it| it.versions).map(|it| it.version).collect();
            versions.sort_by_key(|version| Some(version.as_str()) != storage_version);
        }
        for version in versions {
            let list = match group {
                "" => client.list_core_api_resources(&version).await?,
                _ => client.list_api_group_resources(&format!("{group}/{version}")).await?,
            };
            if let Some(discovered) = list.resources.into_iter().find(|it| it.name == plural) {
                let kind = GroupVersionKind::gvk(group, &version, &discovered.kind);
                let api = ApiResource::from_gvk_with_plural(&kind, plural);
                return Ok(Some(Self { client: client.clone(), api, discovered }));
            }
        }
        Ok(None)
    }

    pub(super) fn storage_version_hash(&self) -> Option<&str> {
        self.discovered.storage_version_hash.as_deref()
    }

    pub(super) fn unsupported_reason(&self) -> Option<String> {
        let ApiResource { group, version, plural, .. } = &self.api;
        let has_verbs = VERBS.iter().all(|verb| self.discovered.verbs.iter().any(|it| it == verb));
        (!has_verbs).then(|| {
            format!(
                "resource \"{group}/{version}, Resource={plural}\" does not support discovery \
                 operations: [{}]",
                VERBS.join(" ")
            )
        })
    }

    fn objects(&self, namespace: &str) -> Api<Metadata> {
        Api::namespaced_with(self.client.clone(), namespace, &self.api)
    }

    /// Returns the current resource version. Objects written after it need no migration.
    pub(super) async fn latest_version(&self) -> kube::Result<String> {
        let list = self.objects("").list(&ListParams::default().limit(1)).await?;
        Ok(list.metadata.resource_version.unwrap_or_default())
    }

    /// Rewrites the objects whose resource version is not newer than the checkpoint. Stops early
    /// once `is_wanted` returns false.
    pub(super) async fn rewrite(
        &self,
        checkpoint: u64,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> kube::Result<RewriteProgress> {
        // Order: list all objects first, because a continue token would expire during the writes.
        let mut objects = self.list().await?;
        let total = objects.len();
        objects.retain(|(_, version)| !version.parse::<u64>().is_ok_and(|it| it > checkpoint));
        let mut progress = RewriteProgress { left: objects.len(), total, error: None };
        for batch in objects.chunks(WRITES_MAX) {
            if progress.error.is_some() || !is_wanted() {
                break;
            }
            let writes: Vec<_> =
                batch.iter().map(|(key, version)| self.touch(key, version)).collect();
            for result in join_all(writes).await {
                progress.left -= usize::from(result.is_ok());
                progress.error = progress.error.or(result.err());
            }
        }
        Ok(progress)
    }

    /// Lists the keys and resource versions of all objects.
    async fn list(&self) -> kube::Result<Vec<(ObjectKey, String)>> {
        let (mut objects, mut options) = (Vec::new(), ListParams::default().limit(PAGE_OBJECTS));
        loop {
            let page = self.objects("").list(&options).await?;
            for object in page.items() {
                objects
                    .push((ObjectKey::of(object), object.resource_version().unwrap_or_default()));
            }
            options.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if options.continue_token.is_none() {
                return Ok(objects);
            }
        }
    }

    /// Sends a no-op patch so that the server stores the object again. An object that was updated
    /// or deleted since it was listed counts as migrated.
    async fn touch(&self, key: &ObjectKey, version: &str) -> kube::Result<()> {
        let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}}));
        let by = PatchParams::apply(super::NAME);
        let api = self.objects(&key.namespace);
        match api.patch(&key.name, &by, &patch).await {
            // Admission can deny a write with these codes too.
            Err(error) if matches!(status_of(&error), Some(404 | 409)) => {
                let live = api.find_metadata(&key.name).await?.and_then(|it| it.resource_version);
                if live.as_deref() == Some(version) { Err(error) } else { Ok(()) }
            }
            other => other.map(drop),
        }
    }
}
