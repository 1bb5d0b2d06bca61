//! The versions of a custom resource, and the conversion of objects between them.
//!
//! Invariant: an object has the defaults of the version that it is stored in, and has no field that
//! is unknown to the version that it is read in. Must not know: how a webhook is called.

use std::collections::HashMap;
use std::sync::Arc;

use api_storage::storage::StorageError;
use async_trait::async_trait;
use schema::Value;
use schema::structural::StructuralSchema;

/// The error for a stored object whose version is missing from the definition.
#[derive(Debug, thiserror::Error)]
#[error("request to convert CR from an invalid group/version: {0}")]
pub(super) struct UnknownVersion(String);

/// Objects cannot be converted to another version. Compat: the messages are kube-apiserver's.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ConversionError {
    #[error("conversion webhook for {kind} failed: {reason}")]
    Call { kind: String, reason: String },
    #[error("conversion webhook for {kind} returned {returned} objects, expected {expected}")]
    Count { kind: String, returned: usize, expected: usize },
    #[error("conversion webhook for {kind} returned invalid {part}: {reason}")]
    Invalid { kind: String, part: String, reason: String },
    /// The result of the webhook is not available in this step of the write.
    #[error("the object was not converted")]
    Pending,
}

impl From<ConversionError> for StorageError {
    fn from(error: ConversionError) -> Self {
        Self::Conversion(error.to_string())
    }
}

/// Converts objects between versions with different schemas.
#[async_trait]
pub trait VersionConverter: std::fmt::Debug + Send + Sync {
    /// Returns as many objects as it is given, in their order. None of the given ones has the
    /// wanted version.
    async fn convert(
        &self,
        objects: Vec<Value>,
        api_version: &str,
    ) -> Result<Vec<Value>, ConversionError>;
}

/// All versions of one definition, whether served or not.
#[derive(Debug)]
pub struct CustomVersions {
    /// The schema of each version, by `apiVersion`.
    pub schemas: HashMap<String, Arc<StructuralSchema>>,
    /// The `apiVersion` in which objects are stored.
    pub stored: String,
    /// The conversion webhook. `None` if a conversion changes only `apiVersion`.
    pub converter: Option<Box<dyn VersionConverter>>,
    /// A hash of all settings that affect how a stored object is decoded.
    pub digest: [u8; 32],
}

impl CustomVersions {
    pub(crate) fn has_several_versions(&self) -> bool {
        self.schemas.len() > 1
    }

    /// Rejects a stored object whose version is missing from the definition. No schema describes
    /// such an object, and another version's schema would prune it.
    pub(super) fn check_known(&self, object: &Value) -> Result<(), UnknownVersion> {
        let written_in = object["apiVersion"].as_str().unwrap_or_default();
        if self.schemas.contains_key(written_in) {
            return Ok(());
        }
        Err(UnknownVersion(written_in.to_owned()))
    }

    /// Prunes and defaults a stored object with the current schema of the object's own version.
    pub(super) fn prune_and_default(&self, object: &mut Value) {
        if let Some(schema) = self.schemas.get(object["apiVersion"].as_str().unwrap_or_default()) {
            schema.prune(object);
            schema.drop_nulls(object);
            schema.add_defaults(object);
        }
    }

    /// Prunes and defaults stored objects in the versions that they were written in, and then
    /// converts them to `wanted`.
    pub(crate) async fn decode(
        &self,
        objects: &mut [Value],
        wanted: &str,
    ) -> Result<(), ConversionError> {
        objects.iter_mut().for_each(|object| self.prune_and_default(object));
        self.convert(objects, wanted).await
    }

    /// Converts the objects that are not yet in version `wanted`, with at most one call to the
    /// converter. After an error, the contents of `objects` are lost.
    pub(crate) async fn convert(
        &self,
        objects: &mut [Value],
        wanted: &str,
    ) -> Result<(), ConversionError> {
        self.convert_keeping_nulls(objects, wanted).await?;
        if let Some(schema) = self.schemas.get(wanted) {
            objects.iter_mut().for_each(|object| schema.drop_nulls(object));
        }
        Ok(())
    }

    /// Converts objects to version `wanted` but keeps their nulls, which mark cleared fields during
    /// an apply.
    pub(crate) async fn convert_keeping_nulls(
        &self,
        objects: &mut [Value],
        wanted: &str,
    ) -> Result<(), ConversionError> {
        let mut others: Vec<&mut Value> =
            objects.iter_mut().filter(|it| it.is_object() && it["apiVersion"] != wanted).collect();
        if let Some(converter) = self.converter.as_ref().filter(|_| !others.is_empty()) {
            let sent = others.iter_mut().map(|object| Value::take(object)).collect();
            let converted = converter.convert(sent, wanted).await?;
            others.iter_mut().zip(converted).for_each(|(slot, object)| **slot = object);
        }
        for object in others {
            object["apiVersion"] = wanted.into();
            if let Some(schema) = self.schemas.get(wanted) {
                schema.prune(object);
            }
        }
        Ok(())
    }
}
