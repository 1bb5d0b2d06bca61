//! Deletes the custom objects of a terminating namespace whose definition has no served version.
//! No client can list these objects, so the namespace controller cannot delete them.
//!
//! Invariants: an object is deleted only in a version that existed while the namespace with this
//! UID was terminating. The store, and not the catalogue, decides that no object is left.

use std::sync::Arc;

use api_base::access::user::{MASTERS, User};
use api_base::status::{Reason, Status};
use api_base::tables::read::{is_condition_true, items, text};
use api_storage::cache::ListQuery;
use api_storage::storage::Revision;
use futures::future::BoxFuture;
use schema::Value;
use serde::Deserialize;

use super::options::{DeleteOptions, Preconditions, Propagation};
use super::request::{RequestContext, Target};
use super::served_resource::ServedResource;
use super::{Registry, errors, object};

/// The fields that show whether a definition is served. The schemas are too large to parse.
#[derive(Deserialize)]
struct DefinitionOutline {
    spec: SpecOutline,
}

#[derive(Deserialize)]
struct SpecOutline {
    #[serde(default)]
    versions: Vec<VersionOutline>,
}

#[derive(Deserialize)]
struct VersionOutline {
    #[serde(default)]
    served: bool,
}

/// Returns whether an update removes the namespace controller's finalizer during a deletion.
pub(super) fn finalizes_namespace(resource: &ServedResource, new: &Value, old: &Value) -> bool {
    let has_finalizer =
        |it: &Value| items(it, "spec.finalizers").iter().any(|name| name == "kubernetes");
    resource.rule.is_namespace
        && object::is_deleting(old)
        && has_finalizer(old)
        && !has_finalizer(new)
}

impl Registry {
    /// Deletes the unserved objects of a terminating namespace.
    ///
    /// *Errors*: 403 if an object remains. kube-controller-manager would retry a 409 without pause.
    pub(super) fn delete_unserved<'a>(
        &'a self,
        namespaces: &'a ServedResource,
        namespace: &'a Value,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            for definition in self.list_unserved_definitions().await? {
                self.delete_defined(namespaces, namespace, &definition).await?;
            }
            Ok(())
        })
    }

    async fn list_unserved_definitions(&self) -> Result<Vec<Value>, Status> {
        let resource = self.resource("apiextensions.k8s.io", "v1", "customresourcedefinitions");
        let Some(resource) = resource else { return Ok(Vec::new()) };
        let listed = self.cache(&resource).list(ListQuery::default()).await;
        let listed = listed.map_err(|error| errors::from_cache_error(&resource, "list", error))?;
        let mut unserved: Vec<Value> = Vec::new();
        for item in listed.items {
            tokio::task::yield_now().await;
            let json = item.json();
            let DefinitionOutline { spec } =
                serde_json::from_slice(&json).map_err(Status::internal)?;
            if !spec.versions.iter().any(|it| it.served) {
                unserved.push(serde_json::from_slice(&json).map_err(Status::internal)?);
            }
        }
        unserved.retain(|it| {
            text(it, "spec.scope") == "Namespaced" && is_condition_true(it, "Established")
        });
        Ok(unserved)
    }

    /// Deletes the objects of one definition in a namespace.
    async fn delete_defined(
        &self,
        namespaces: &ServedResource,
        namespace: &Value,
        definition: &Value,
    ) -> Result<(), Status> {
        let [name, uid] = ["name", "uid"].map(|field| object::text(namespace, field));
        let group = text(definition, "spec.group");
        let plural = text(definition, "spec.names.plural");
        let folder = format!("/{group}/{plural}/");
        let prefix = format!("{folder}{name}/");
        let store = self.store_for(&folder);
        let failed = |error| errors::from_storage_error(namespaces, "get", &error);
        let keys = store.key_revisions(&prefix, Revision::NONE).await.map_err(failed)?;
        let versions = self.catalogue().versions(group, plural).to_vec();
        if keys.is_empty() || versions.iter().any(|it| it.custom.is_none() && it.folder == folder) {
            return Ok(());
        }
        // Order: confirm the namespace after the list, which then has no object of a successor.
        let live = self.get_latest(namespaces, "", name).await?.map(|it| it.value);
        if !live.is_some_and(|it| object::text(&it, "uid") == uid && object::is_deleting(&it)) {
            return Err(Status::modified("", namespaces.plural(), name));
        }
        let stored = versions.iter().find(|it| it.custom.as_ref().is_some_and(|it| it.is_stored()));
        let stored = stored.ok_or_else(|| {
            Status::unavailable(format!("this server has not loaded {plural}.{group}"))
        })?;
        for (key, revision) in keys {
            let target = Target {
                resource: Arc::clone(stored),
                namespace: name.to_owned(),
                name: key.strip_prefix(&prefix).unwrap_or(&key).to_owned(),
                subresource: None,
            };
            self.delete_version(&target, revision).await.map_err(|mut status| {
                status.message += "; to reach the object, serve a version of its definition";
                status
            })?;
        }
        let count = store.key_revisions(&prefix, Revision::NONE).await.map_err(failed)?.len();
        if count == 0 {
            return Ok(());
        }
        let reason = format!(
            "it still has {count} {plural}.{group}, whose definition has no served version; \
             serve a version, so that their finalizers can be removed"
        );
        Err(Status::forbidden("", namespaces.plural(), name, &reason))
    }

    /// Deletes an object unless it has changed. Webhooks and policies are skipped, as in the
    /// cleanup of a definition.
    async fn delete_version(&self, target: &Target, revision: Revision) -> Result<(), Status> {
        let context = RequestContext {
            user: Arc::new(User::named("system:apiserver", MASTERS)),
            is_admitted: true,
            ..RequestContext::default()
        };
        let options = DeleteOptions {
            preconditions: Preconditions {
                uid: None,
                resource_version: Some(revision.to_string()),
            },
            propagation: Some(Propagation::Background),
            ..DeleteOptions::default()
        };
        match self.delete_object(&context, target, &options).await {
            Err(status) if matches!(status.reason, Reason::NotFound | Reason::Conflict) => Ok(()),
            result => result.map(drop),
        }
    }
}
