//! Converts objects to the form that admission webhooks and policies see, and reads their changes
//! back.
//!
//! Invariant: a mutated object is decoded, defaulted and converted like a client's request body.
//! `shown` must be called inside `ServedResource::with_conversions`.

use schema::{Value, typed};

use super::object;
use super::prepare;
use super::request::Target;
use super::scale;
use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::status::Status;
use crate::storage::Revision;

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
    fn of(target: &Target, row: &ServedResource) -> Self {
        let subresource = target.subresource.as_deref();
        match row.body_type(subresource) {
            _ if subresource == Some("scale") => Self::Scale,
            Some(body) if body.kind != row.kind() => Self::Own,
            _ => Self::Whole,
        }
    }
}

impl Registry {
    /// Converts a request's object to the form that admission sees, in the version of the given
    /// resource. The result includes `revision` if the object is already stored.
    pub(crate) fn shown(
        &self,
        target: &Target,
        row: &ServedResource,
        object: &Value,
        revision: Revision,
    ) -> Result<Value, Status> {
        match SubresourceForm::of(target, row) {
            SubresourceForm::Whole => {
                let object = row.convert_custom(object.clone()).map_err(Status::internal)?;
                self.served(row, object, revision)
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

    /// Decodes an object from `shown` after admission has changed it.
    ///
    /// *Errors*: 500 if the result is not a valid object of its kind.
    pub(crate) fn read_shown(
        &self,
        target: &Target,
        row: &ServedResource,
        changed: Value,
    ) -> Result<Value, Status> {
        let body = row.body_type(target.subresource.as_deref()).ok_or_else(Status::no_such_path)?;
        let changed = typed::normalize_sent(&row.schema, body.type_id, changed);
        let mut changed = changed.map_err(Status::internal)?;
        if let Some(rules) = row.rules_of(&body) {
            rules.read(&mut changed).map_err(Status::internal)?;
        }
        Ok(changed)
    }

    /// Replaces `new` with the decoded result of a mutation, and returns any warnings.
    ///
    /// *Errors*: 400 if the mutation moved the object to another namespace.
    pub(crate) async fn take_back(
        &self,
        target: &Target,
        row: &ServedResource,
        mut changed: Value,
        new: &mut Value,
    ) -> Result<Vec<String>, Status> {
        let form = SubresourceForm::of(target, row);
        if matches!(form, SubresourceForm::Scale) {
            scale::set_replicas(target, new, changed["spec"]["replicas"].as_i64().unwrap_or(0));
            return Ok(Vec::new());
        }
        if target.is_connection() {
            *new = changed;
            return Ok(Vec::new());
        }
        let double = prepare::drop_double_owners(&mut changed);
        prepare::check_namespace(&target.resource, &target.namespace, &mut changed)?;
        if matches!(form, SubresourceForm::Whole) {
            changed = self.stored_version(row, changed)?;
            if row.custom.is_some() {
                let convert = || target.resource.convert_custom(changed.clone());
                changed = row.with_conversions(convert).await.map_err(Status::internal)?;
            }
            (row.hooks.default)(&mut changed);
        }
        if object::text(&changed, "resourceVersion").is_empty() {
            object::keep(&mut changed, new, "resourceVersion");
        }
        *new = changed;
        let since = "duplicate entries after mutating admission happens;";
        Ok(double.map(|text| text.replace("duplicate entries;", since)).into_iter().collect())
    }
}
