//! Writes of one object, addressed by the object itself.
//!
//! Invariant: updates and deletions carry the object's resource version, so that the server refuses
//! a decision that was made on an outdated copy.

use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Request;
use kube::{Error, ResourceExt};
use serde::Serialize;
use serde_json::Value;

use crate::runtime::error::ignore_not_found;
use crate::runtime::informer::InformerKind;

pub(crate) async fn create<K: InformerKind + Serialize>(
    client: &Client,
    object: &K,
) -> Result<K, Error> {
    let request = collection(object).create(&PostParams::default(), body(object)?);
    client.request(request.map_err(Error::BuildRequest)?).await
}

/// Not for objects whose informer trims them: the trimmed fields would be removed.
pub(crate) async fn update<K: InformerKind + Serialize>(
    client: &Client,
    object: &K,
) -> Result<K, Error> {
    let request =
        collection(object).replace(&object.name_any(), &PostParams::default(), body(object)?);
    client.request(request.map_err(Error::BuildRequest)?).await
}

pub(crate) async fn update_status<K: InformerKind + Serialize>(
    client: &Client,
    object: &K,
) -> Result<K, Error> {
    let (name, params) = (object.name_any(), PostParams::default());
    let request = collection(object).replace_subresource("status", &name, &params, body(object)?);
    client.request(request.map_err(Error::BuildRequest)?).await
}

/// Sends a merge patch. An object that is gone counts as patched.
pub(crate) async fn patch<K: InformerKind>(
    client: &Client,
    object: &K,
    patch: Value,
) -> Result<(), Error> {
    let (name, patch) = (object.name_any(), Patch::Merge(patch));
    let request = collection(object).patch(&name, &PatchParams::default(), &patch);
    ignore_not_found(client.request_text(request.map_err(Error::BuildRequest)?).await).map(drop)
}

/// An object that is gone counts as deleted.
pub(crate) async fn delete<K: InformerKind>(client: &Client, object: &K) -> Result<(), Error> {
    let unchanged =
        Preconditions { uid: object.uid(), resource_version: object.resource_version() };
    let params = DeleteParams::default().preconditions(unchanged);
    let request = collection(object).delete(&object.name_any(), &params);
    ignore_not_found(client.request_text(request.map_err(Error::BuildRequest)?).await).map(drop)
}

fn collection<K: InformerKind>(object: &K) -> Request {
    Request::new(K::url_path(&(), object.meta().namespace.as_deref()))
}

fn body(object: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(object).map_err(Error::SerdeError)
}
