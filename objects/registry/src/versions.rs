//! Conversion between the API versions of a resource and its single storage version.
//!
//! Invariant: a resource served in the storage version needs no conversion. Versions with the same
//! structure differ only in `apiVersion`. For other versions, the kind provides a pair of
//! conversion functions.

use api_base::status::Status;
use api_storage::cache::{ListJson, ListPage, Object};
use api_storage::storage::Revision;
use bytes::Bytes;
use schema::{Value, typed};

use super::served_resource::ServedResource;
use super::{Registry, object};

impl ServedResource {
    /// Returns the JSON of a cached object in this resource's API version.
    #[must_use]
    pub fn to_served_json(&self, object: &Object) -> Bytes {
        let api_version = self.facts.api_version();
        let plain = object.json_as(self.kind(), &api_version);
        let Some(conversion) = self.conversion else { return plain };
        match serde_json::from_slice::<Value>(&plain) {
            Ok(Value::Object(mut map)) => {
                (conversion.from_stored)(&mut map);
                match typed::normalize(&self.schema, self.type_id, Value::Object(map)) {
                    Ok(value) => object::to_response_json(
                        &value,
                        self.kind(),
                        &api_version,
                        object.revision(),
                    ),
                    Err(_) => plain,
                }
            }
            _ => plain,
        }
    }

    /// Returns the JSON of a list of objects. This resource's API version must be their storage
    /// version.
    #[must_use]
    pub fn list(&self, listed: &ListPage) -> ListJson {
        let item_kind = self.custom.as_ref().map(|_| self.kind());
        ListJson::new(listed, &self.list_kind(), &self.facts.api_version(), item_kind)
    }

    /// Returns the warning that every request to this API version gets, if the version is
    /// deprecated.
    #[must_use]
    pub fn deprecation_warning(&self) -> Option<String> {
        if let Some(rules) = &self.custom {
            return rules.deprecation.clone();
        }
        let facts = self.facts.deprecated.as_ref()?;
        let version = self.facts.api_version();
        let mut text = format!("{version} {} is deprecated in v{}+", self.kind(), facts.since);
        if let Some(release) = &facts.removed_in {
            text.push_str(&format!(", unavailable in v{release}+"));
        }
        if let Some((version, kind)) = &facts.replacement {
            text.push_str(&format!("; use {version} {kind}"));
        }
        Some(text)
    }
}

impl Registry {
    /// Converts a normalized object from the resource's API version to the storage version.
    pub(crate) fn convert_to_stored(
        &self,
        resource: &ServedResource,
        mut object: Value,
    ) -> Result<Value, Status> {
        let Value::Object(map) = &mut object else {
            return Err(Status::bad_request("the request body is not an object"));
        };
        map.insert("apiVersion".to_owned(), Value::from(resource.stored_api_version()));
        map.insert("kind".to_owned(), Value::from(resource.kind()));
        if let Some(conversion) = resource.conversion {
            (conversion.to_stored)(map);
            self.normalize_stored(resource, &mut object)?;
        }
        Ok(object)
    }

    /// Converts a stored object to the resource's API version and sets its resourceVersion.
    pub(crate) fn convert_to_served(
        &self,
        resource: &ServedResource,
        mut object: Value,
        revision: Revision,
    ) -> Result<Value, Status> {
        if let Value::Object(map) = &mut object {
            map.insert("apiVersion".to_owned(), Value::from(resource.facts.api_version()));
            map.insert("kind".to_owned(), Value::from(resource.kind()));
            if let Some(conversion) = resource.conversion {
                (conversion.from_stored)(map);
                object = typed::normalize(&resource.schema, resource.type_id, object)
                    .map_err(Status::internal)?;
            }
        }
        if revision != Revision::NONE {
            object::set(&mut object, "resourceVersion", Value::from(revision.to_string()));
        }
        Ok(object)
    }

    /// Serializes a stored object as the JSON body of a response.
    pub(crate) fn response_bytes(
        &self,
        resource: &ServedResource,
        object: Value,
        revision: Revision,
    ) -> Result<Bytes, Status> {
        let object = self.convert_to_served(resource, object, revision)?;
        Ok(object::to_response_json(
            &object,
            resource.kind(),
            &resource.facts.api_version(),
            revision,
        ))
    }
}
