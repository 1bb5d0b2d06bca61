//! Writes of one object, addressed by the object itself.
//!
//! Invariant: updates and deletions carry the object's resource version, so that the server refuses
//! a decision that was made on an outdated copy.

use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Client, Error, ResourceExt};
use serde::Serialize;
use serde_json::Value;

use crate::runtime::api::{Api, ApiCall};
use crate::runtime::error::ignore_not_found;
use crate::runtime::informer::InformerKind;

pub(crate) fn create<K: InformerKind + Serialize>(client: &Client, object: &K) -> ApiCall<K> {
    api_of(client, object).create(&PostParams::default(), object)
}

/// Not for objects whose informer trims them: the trimmed fields would be removed.
pub(crate) fn update<K: InformerKind + Serialize>(client: &Client, object: &K) -> ApiCall<K> {
    api_of(client, object).replace(&object.name_any(), &PostParams::default(), object)
}

pub(crate) fn update_status<K: InformerKind + Serialize>(
    client: &Client,
    object: &K,
) -> ApiCall<K> {
    api_of(client, object).replace_status(&object.name_any(), &PostParams::default(), object)
}

/// Sends a merge patch. An object that is gone counts as patched.
pub(crate) async fn patch<K: InformerKind>(
    client: &Client,
    object: &K,
    patch: Value,
) -> Result<(), Error> {
    let (name, patch) = (object.name_any(), Patch::Merge(patch));
    let call = api_of(client, object).call(|to| to.patch(&name, &PatchParams::default(), &patch));
    ignore_not_found(call.await).map(drop)
}

/// An object that is gone counts as deleted.
pub(crate) async fn delete<K: InformerKind>(client: &Client, object: &K) -> Result<(), Error> {
    let unchanged =
        Preconditions { uid: object.uid(), resource_version: object.resource_version() };
    let params = DeleteParams::default().preconditions(unchanged);
    let call = api_of(client, object).delete(&object.name_any(), &params);
    ignore_not_found(call.await).map(drop)
}

fn api_of<K: InformerKind>(client: &Client, object: &K) -> Api<K> {
    Api::namespaced(client.clone(), object.meta().namespace.as_deref().unwrap_or_default())
}
