//! Helpers that write a single object, deriving the request path from the object itself.
//!
//! Invariant: updates and deletions carry the object's resource version, so that the server rejects
//! a decision based on an outdated copy.

use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Client, Error, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{Api, ApiCall};
use crate::error::ignore_not_found;

/// Creates an object.
pub fn create<K: Resource<DynamicType = ()> + DeserializeOwned + Serialize>(
    client: &Client,
    object: &K,
) -> ApiCall<K> {
    api_of(client, object).create(&PostParams::default(), object)
}

/// Replaces the object. Do not use this for kinds that the informer trims, because the trimmed
/// fields would be removed.
pub fn update<K: Resource<DynamicType = ()> + DeserializeOwned + Serialize>(
    client: &Client,
    object: &K,
) -> ApiCall<K> {
    api_of(client, object).replace(&object.name_any(), &PostParams::default(), object)
}

/// Updates the status of an object.
pub fn update_status<K: Resource<DynamicType = ()> + DeserializeOwned + Serialize>(
    client: &Client,
    object: &K,
) -> ApiCall<K> {
    api_of(client, object).replace_status(&object.name_any(), &PostParams::default(), object)
}

/// Sends a merge patch. An object that is gone counts as patched.
pub async fn patch<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    object: &K,
    patch: Value,
) -> Result<(), Error> {
    let (name, patch) = (object.name_any(), Patch::Merge(patch));
    let call = api_of(client, object).call(|to| to.patch(&name, &PatchParams::default(), &patch));
    ignore_not_found(call.await).map(drop)
}

/// Deletes the object if it is unchanged. An object that is already gone counts as deleted.
pub async fn delete<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    object: &K,
) -> Result<(), Error> {
    let unchanged =
        Preconditions { uid: object.uid(), resource_version: object.resource_version() };
    let params = DeleteParams::default().preconditions(unchanged);
    let call = api_of(client, object).delete(&object.name_any(), &params);
    ignore_not_found(call.await).map(drop)
}

fn api_of<K: Resource<DynamicType = ()>>(client: &Client, object: &K) -> Api<K> {
    Api::namespaced(client.clone(), object.meta().namespace.as_deref().unwrap_or_default())
}
