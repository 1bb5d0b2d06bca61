//! Confirms with a read what the rejection of a write suggests.
//!
//! An admission policy or webhook chooses the code, reason and text of its denial, so a write that
//! fails with NotFound or Conflict proves nothing about the object. Reads do not pass admission.

use kube::Result;
use kube::api::{ListParams, ObjectMeta};

use super::discovery::Metadata;
use super::paths::field_equals;
use super::{Api, ListPage};
use crate::error::status_of;

impl<K> Api<K> {
    /// Lists the current metadata of the selected objects.
    pub async fn list_metadata(&self, params: &ListParams) -> Result<Vec<ObjectMeta>> {
        let request = self.endpoint.path.clone().with_metadata_only(true).list(params);
        let page: ListPage<Metadata> = self.endpoint.send(request).returning().await?;
        Ok(page.items.into_iter().flatten().map(|object| object.metadata).collect())
    }

    /// Returns the current metadata of an object, if it exists. This is a list, because the roles
    /// of most controllers lack `get`, and because a 404 then never stands for a missing object.
    pub async fn find_metadata(&self, name: &str) -> Result<Option<ObjectMeta>> {
        let params = ListParams::default().fields(&field_equals("metadata.name", name));
        let found = self.list_metadata(&params).await?;
        Ok(found.into_iter().find(|object| object.name.as_deref() == Some(name)))
    }

    /// Converts a rejected write to `object` into `Ok(None)` if a read shows that the object is
    /// gone, or that another object has its name.
    ///
    /// *Errors*: returns the error of the write in all other cases.
    pub async fn ignore_if_gone<T>(
        &self,
        object: &ObjectMeta,
        write: Result<T>,
    ) -> Result<Option<T>> {
        let error = match write {
            Err(error) if matches!(status_of(&error), Some(404 | 409 | 422)) => error,
            other => return other.map(Some),
        };
        match self.find_metadata(object.name.as_deref().unwrap_or_default()).await {
            Ok(None) => Ok(None),
            // An object that the server cannot read may be listed without its UID.
            Ok(Some(live)) if live.uid.is_some() && live.uid != object.uid => Ok(None),
            _ => Err(error),
        }
    }
}
