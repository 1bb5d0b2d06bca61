//! Decodes custom objects from requests and from the store.

use std::borrow::Cow;

use api_base::status::FieldError;
use api_storage::cache::{InvalidObject, ReadObject, StoredReader};
use bytes::Bytes;
use schema::Value;

use super::CustomRules;
use crate::{object, selectable};

/// Decodes stored objects with the current schema, even if they were written under an older schema.
impl StoredReader for CustomRules {
    fn read(&self, json: &[u8]) -> Result<ReadObject, InvalidObject> {
        let mut value: Value = serde_json::from_slice(json)?;
        if !value.is_object() {
            return Err(InvalidObject::NotAnObject);
        }
        self.versions.check_known(&value).map_err(|error| InvalidObject::Version(error.into()))?;
        let before = value.clone();
        value["apiVersion"] = self.api_version.as_str().into();
        // Compat: objects from before Kubernetes 1.11 have no generation.
        if value["metadata"].is_object() && object::integer(&value, "generation").unwrap_or(0) == 0
        {
            object::set(&mut value, "generation", 1.into());
        }
        self.schema.prune(&mut value);
        self.schema.drop_nulls(&mut value);
        self.schema.repair_resources(&mut value);
        // If there are several versions, the storage has already applied the defaults of the
        // version that the object was written in.
        if !self.versions.has_several_versions() {
            self.schema.add_defaults(&mut value);
        }
        object::convert_whole_floats(&mut value);
        let fields = self.selectable.iter();
        let fields = fields
            .map(|path| (Cow::Owned(path.to_string()), selectable::scalar(&value, path)))
            .collect();
        Ok(ReadObject {
            json: Bytes::from(value.to_string()),
            fields,
            is_outdated: value != before,
        })
    }
}

impl CustomRules {
    /// Prunes and defaults an object from a client according to this version's schema.
    ///
    /// Returns the findings about unknown fields, worded as in kube-apiserver. *Errors*: the
    /// metadata of an embedded object is invalid.
    pub fn read(&self, value: &mut Value) -> Result<Vec<String>, FieldError> {
        let mut unknown = self.schema.prune(value);
        self.schema.drop_nulls(value);
        unknown.extend(self.complete(value)?);
        Ok(unknown.into_iter().map(|path| format!("unknown field \"{path}\"")).collect())
    }

    /// Normalizes the metadata of embedded objects, applies defaults, and returns the unknown
    /// fields of that metadata.
    ///
    /// Compat: the result of an apply is only pruned before this step, so its nulls are validated
    /// rather than dropped.
    pub(crate) fn complete(&self, value: &mut Value) -> Result<Vec<String>, FieldError> {
        let mut unknown = Vec::new();
        if self.schema.has_resources() {
            let found = self.schema.normalize_resources(value);
            unknown.extend(found?);
        }
        self.schema.add_defaults(value);
        Ok(unknown)
    }
}
