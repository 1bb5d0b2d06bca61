//! What a kind does that needs more than the written object: other objects, addresses, subresources
//! of its own.
//!
//! Invariant: what is left out is the generic behaviour. What only looks at the written object is a
//! hook ([`super::kind::Hooks`]).

use async_trait::async_trait;
use schema::Value;

use super::options::{GetOptions, ListOptions};
use super::request::{Creation, RequestContext, Target, VerbAnswer};
use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::cache::ListPage;
use crate::status::Status;

/// The behaviour of one kind.
#[async_trait]
pub trait Behaviour: Send + Sync {
    /// Fills in a new object, or one that replaces the old one, before it is prepared.
    ///
    /// *Errors*: 403, when other objects forbid it.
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

    /// The same for a change through a subresource: `status`, or one of the kind's own parts.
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

    /// Refuses an object that is valid by itself, or a part that a subresource of its kind changes.
    ///
    /// *Errors*: 403, when other objects or missing rights forbid it.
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

    /// Refuses a status that is valid by itself.
    ///
    /// *Errors*: 422, when the time or missing rights forbid it.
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

    /// Takes what the object needs and the old one does not have, such as addresses, and writes it
    /// into the object.
    ///
    /// *Errors*: nothing is taken then.
    async fn reserve(
        &self,
        _registry: &Registry,
        _row: &ServedResource,
        _new: &mut Value,
        _old: Option<&Value>,
        _dry_run: bool,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Gives back what `gone` has and the object that stays does not.
    async fn release(&self, _registry: &Registry, _gone: &Value, _stays: Option<&Value>) {}

    /// A GET of one object.
    async fn get(
        &self,
        registry: &Registry,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbAnswer, Status> {
        registry.get_object(target, options).await
    }

    /// A GET of the collection.
    async fn list(
        &self,
        registry: &Registry,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListPage, Status> {
        registry.list_objects(target, options).await
    }

    /// A POST to the resource or to a subresource.
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbAnswer, Status> {
        registry.create_object(creation).await
    }
}

/// The generic behaviour.
pub(crate) struct Generic;

#[async_trait]
impl Behaviour for Generic {}
