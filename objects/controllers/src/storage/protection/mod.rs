//! Protection finalizers: an object that is deleted while in use stays until it is unused.
//!
//! The API server adds the finalizers. These controllers remove them from objects that are being
//! deleted and are not in use, and add them to objects that an older server created without them.
//!
//! Invariant: a finalizer is changed only on the exact version of the object that was checked.
//!
//! *Source*: the protection controllers of kube-controller-manager 1.37.

pub mod attributes_classes;
pub mod claims;
mod cluster_scoped;
pub mod volumes;

use controller_runtime::api::Api;
use controller_runtime::error::{Error, ignore_not_found};
use controller_runtime::informer::InformerKind;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

/// Returns whether the object is being deleted and still has the finalizer.
fn is_held_by(finalizer: &str, meta: &ObjectMeta) -> bool {
    is_being_deleted(meta) && has(finalizer, meta)
}

/// Returns whether the object should have the finalizer but lacks it.
fn lacks(finalizer: &str, meta: &ObjectMeta) -> bool {
    !is_being_deleted(meta) && !has(finalizer, meta)
}

fn has(finalizer: &str, meta: &ObjectMeta) -> bool {
    meta.finalizers.iter().flatten().any(|f| f == finalizer)
}

async fn add<K: InformerKind>(api: &Api<K>, object: &K, finalizer: &str) -> Result<(), Error> {
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    finalizers.push(finalizer.to_owned());
    write(api, object, &finalizers).await
}

async fn remove<K: InformerKind>(api: &Api<K>, object: &K, finalizer: &str) -> Result<(), Error> {
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    finalizers.retain(|f| f != finalizer);
    write(api, object, &finalizers).await
}

async fn write<K: InformerKind>(
    api: &Api<K>,
    object: &K,
    finalizers: &[String],
) -> Result<(), Error> {
    let meta = object.meta();
    let fields = json!({"metadata": {
        "uid": meta.uid,
        "resourceVersion": meta.resource_version,
        "finalizers": finalizers,
    }});
    let name = meta.name.as_deref().unwrap_or_default();
    ignore_not_found(api.update_fields(name, None, &fields).await)?;
    Ok(())
}
