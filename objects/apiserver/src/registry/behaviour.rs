//! Kind-specific logic that needs more than the written object, such as other objects, address
//! allocation or custom subresources.
//!
//! Invariant: a method that a kind does not override has the generic behaviour. Logic that needs
//! only the written object belongs in a hook ([`super::kind::Hooks`]).

use async_trait::async_trait;
use schema::Value;

use super::options::{GetOptions, ListOptions};
use super::request::{Creation, RequestContext, Target, VerbResponse};
use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::cache::ListPage;
use crate::status::Status;

/// The kind-specific logic that needs access to the registry.
#[async_trait]
pub trait Behaviour: Send + Sync {
    /// Mutates an object on create or update, before the object is prepared for storage.
    ///
    /// *Errors*: 403 if other objects forbid the write.
    async fn admit(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &mut Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Mutates an object that is updated through `status` or a kind-specific subresource, before
    /// the object is prepared for storage.
    async fn admit_part(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &mut Value,
        _old: &Value,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Runs further checks on an object that has passed validation, including on updates through a
    /// kind-specific subresource.
    ///
    /// *Errors*: 403 if other objects or missing permissions forbid the write.
    async fn check(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Runs further checks on a status update that has passed validation.
    ///
    /// *Errors*: 422 if the current time or missing permissions forbid the update.
    async fn check_status(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &Value,
        _old: &Value,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Allocates the resources, such as addresses, that the new object needs and the old object
    /// does not hold, and records them in the new object.
    ///
    /// *Errors*: nothing stays allocated after an error.
    async fn reserve(
        &self,
        _registry: &Registry,
        _resource: &ServedResource,
        _new: &mut Value,
        _old: Option<&Value>,
        _dry_run: bool,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Releases the allocations that `gone` holds and the remaining object does not.
    async fn release(&self, _registry: &Registry, _gone: &Value, _stays: Option<&Value>) {}

    /// Handles a GET of one object.
    async fn get(
        &self,
        registry: &Registry,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbResponse, Status> {
        registry.get_object(target, options).await
    }

    /// Handles a GET of the collection.
    async fn list(
        &self,
        registry: &Registry,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListPage, Status> {
        registry.list_objects(target, options).await
    }

    /// Handles a POST to the resource or to a subresource.
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbResponse, Status> {
        registry.create_object(creation).await
    }
}

/// The default behaviour, for kinds without special logic.
pub(crate) struct Generic;

#[async_trait]
impl Behaviour for Generic {}
