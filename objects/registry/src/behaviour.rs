//! Kind-specific logic that needs more than the written object, such as other objects, address
//! allocation or custom subresources.
//!
//! Invariant: a method that a kind does not override has the generic behaviour. Logic that needs
//! only the written object belongs in a hook ([`super::kind::Hooks`]). A behaviour holds what
//! Kubernetes implements in a strategy or REST storage, and never an admission plugin.

use api_base::status::Status;
use api_storage::cache::ListPage;
use async_trait::async_trait;
use schema::Value;

use super::Registry;
use super::cidr::IpFamily;
use super::options::{GetOptions, ListOptions};
use super::request::{Creation, RequestContext, Target, VerbResponse};

/// The kind-specific logic that needs access to the registry.
#[async_trait]
pub trait Behaviour: Send + Sync {
    /// Applies the defaults of a stored object that depend on the cluster's primary IP family,
    /// after the hooks have applied theirs.
    fn default_stored(&self, _object: &mut Value, _primary: IpFamily) {}

    /// Authorizes the content of a create or update, after mutating admission.
    ///
    /// *Errors*: 403 if the user may not write this content.
    async fn authorize(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Prepares an update through the main resource, before the hooks do.
    fn prepare_update(&self, _registry: &Registry, _new: &mut Value, _old: &Value) {}

    /// Prepares an update through `status` or a kind-specific subresource, before the hooks do.
    fn prepare_subresource(&self, _registry: &Registry, _new: &mut Value, _old: &Value) {}

    /// Validates an object that the hooks have accepted, including on updates through a
    /// kind-specific subresource.
    ///
    /// *Errors*: 422 if other objects or missing permissions forbid the write.
    async fn validate(
        &self,
        _registry: &Registry,
        _context: &RequestContext,
        _target: &Target,
        _new: &Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Validates a status update that the hooks have accepted.
    ///
    /// *Errors*: 422 if the current time or missing permissions forbid the update.
    async fn validate_status(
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
    /// *Errors*: nothing stays allocated after an error, unless its outcome is unknown.
    async fn allocate(
        &self,
        _registry: &Registry,
        _target: &Target,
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
#[outline::bodies]
impl Behaviour for Generic {}
