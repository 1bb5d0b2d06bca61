//! Objects as they are read: from a request and from the store.

use std::borrow::Cow;

use bytes::Bytes;
use schema::Value;

use super::CustomRules;
use crate::cache::{InvalidObject, ReadObject, StoredReader};
use crate::registry::{object, selectable};
use crate::status::FieldError;

/// Objects may have been stored by an older schema: they are read by the present one.
impl StoredReader for CustomRules {
    fn read(&self, json: &[u8]) -> Result<ReadObject, InvalidObject> {
        let mut value: Value = serde_json::from_slice(json)?;
        if !value.is_object() {
            return Err(InvalidObject::NotAnObject);
        }
        self.versions.check_known(&value).map_err(|error| InvalidObject::Schema(error.into()))?;
        let before = value.clone();
        value["apiVersion"] = self.api_version.as_str().into();
        // Compat: objects from before Kubernetes 1.11 have no generation.
        if value["metadata"].is_object() && object::integer(&value, "generation").unwrap_or(0) == 0
        {
            object::set(&mut value, "generation", 1.into());
        }
        self.schema.prune(&mut value);
        self.schema.drop_nulls(&mut value);
        // With several versions, the storage added the defaults of the one it was written in.
        if !self.versions.are_several() {
            self.schema.add_defaults(&mut value);
        }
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
    /// Brings what a client sent into the form of this version.
    ///
    /// Returns what it does not know, in kube-apiserver's words. *Errors*: metadata of an object
    /// inside it that cannot be read.
    pub(crate) fn read(&self, value: &mut Value) -> Result<Vec<String>, FieldError> {
        let mut unknown = self.schema.prune(value);
        self.schema.drop_nulls(value);
        unknown.extend(self.complete(value)?);
        Ok(unknown.into_iter().map(|path| format!("unknown field \"{path}\"")).collect())
    }

    /// Reads the metadata of embedded objects, returns its unknown fields, and adds defaults.
    ///
    /// Compat: the result of an apply gets this alone, so its nulls are validated, not dropped.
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
