//! Converts objects to the form that admission webhooks and policies see, and reads their changes
//! back.
//!
//! Invariant: a mutated object is decoded, defaulted and converted like a client's request body.
//! `convert_for_admission` must be called inside `ServedResource::with_conversions`.

use api_base::status::Status;
use api_storage::storage::Revision;
use schema::{Value, typed};

use super::ClusterView;
use crate::request::Target;
use crate::served_resource::ServedResource;
use crate::{object, prepare, scale};

/// The type of object that a subresource accepts and returns.
enum SubresourceForm {
    /// The complete parent object.
    Whole,
    /// A `Scale` view of the parent object.
    Scale,
    /// A separate type that is not stored, such as a `Binding`.
    Own,
}

impl SubresourceForm {
    fn from_target(target: &Target, resource: &ServedResource) -> Self {
        let subresource = target.subresource.as_deref();
        match resource.body_type(subresource) {
            _ if subresource == Some("scale") => Self::Scale,
            Some(body) if body.kind != resource.kind() => Self::Own,
            _ => Self::Whole,
        }
    }
}

impl ClusterView<'_> {
    /// Converts a stored object to the API version of `resource`.
    pub fn convert(self, resource: &ServedResource, stored: Value) -> Result<Value, Status> {
        self.registry.convert_to_served(resource, stored, Revision::NONE)
    }

    /// Converts a request's object to the form that admission sees, in the version of the given
    /// resource. The result includes `revision` if the object is already stored.
    pub fn convert_for_admission(
        self,
        target: &Target,
        resource: &ServedResource,
        object: &Value,
        revision: Revision,
    ) -> Result<Value, Status> {
        match SubresourceForm::from_target(target, resource) {
            SubresourceForm::Whole => {
                let object = resource.convert_custom(object.clone()).map_err(Status::internal)?;
                self.registry.convert_to_served(resource, object, revision)
            }
            SubresourceForm::Scale if revision == Revision::NONE => {
                let own =
                    object::text(object, "resourceVersion").parse().map_or(revision, Revision);
                Ok(scale::scale_of(target, object, own))
            }
            SubresourceForm::Scale => Ok(scale::scale_of(target, object, revision)),
            SubresourceForm::Own => Ok(object.clone()),
        }
    }

    /// Decodes an object from `convert_for_admission` after admission has changed it.
    ///
    /// *Errors*: 500 if the result is not a valid object of its kind.
    pub fn decode_mutated(
        self,
        target: &Target,
        resource: &ServedResource,
        changed: Value,
    ) -> Result<Value, Status> {
        let body =
            resource.body_type(target.subresource.as_deref()).ok_or_else(Status::no_such_path)?;
        let changed = typed::normalize_sent(&resource.schema, body.type_id, changed);
        let mut changed = changed.map_err(Status::internal)?;
        if let Some(rules) = resource.rules_of(&body) {
            rules.read(&mut changed).map_err(Status::internal)?;
        }
        Ok(changed)
    }

    /// Replaces `new` with the decoded result of a mutation, and returns any warnings.
    ///
    /// *Errors*: 400 if the mutation moved the object to another namespace.
    pub async fn apply_mutated(
        self,
        target: &Target,
        resource: &ServedResource,
        mut changed: Value,
        new: &mut Value,
    ) -> Result<Vec<String>, Status> {
        let form = SubresourceForm::from_target(target, resource);
        if matches!(form, SubresourceForm::Scale) {
            scale::set_replicas(target, new, changed["spec"]["replicas"].as_i64().unwrap_or(0))?;
            return Ok(Vec::new());
        }
        if target.is_connection() {
            *new = changed;
            return Ok(Vec::new());
        }
        let owners_warning = crate::fields::restore_invalid_owners(&mut changed, new);
        let duplicates_warning = prepare::dedup_owner_references(&mut changed);
        prepare::check_namespace(&target.resource, &target.namespace, &mut changed)?;
        if matches!(form, SubresourceForm::Whole) {
            changed = self.registry.convert_to_stored(resource, changed)?;
            if resource.custom.is_some() {
                let convert = || target.resource.convert_custom(changed.clone());
                changed = resource.with_conversions(convert).await.map_err(Status::internal)?;
            }
            (resource.hooks.default)(&mut changed);
        }
        if object::text(&changed, "resourceVersion").is_empty() {
            object::keep(&mut changed, new, "resourceVersion");
        }
        *new = changed;
        let replacement = "duplicate entries after mutating admission happens;";
        Ok(duplicates_warning
            .map(|text| text.replace("duplicate entries;", replacement))
            .into_iter()
            .chain(owners_warning)
            .collect())
    }
}
