//! The validation stage of a write, which applies the rules of the object's kind.

use api_base::status::{BadValue, FieldError, FieldErrors, Status};
use api_base::validation::at::At;
use schema::Value;

use super::request::RequestContext;
use super::served_resource::ServedResource;
use super::write::{UpdatePart, WriteSpec};
use super::{Registry, object, quantities};

/// The maximum number of warnings to keep, which is already more than the headers of a response can
/// hold.
pub const WARNINGS_MAX: usize = 1000;

/// Appends warnings until there are [`WARNINGS_MAX`]. Use this function for the items of a list,
/// because a warning can be a hundred times as long as its item.
pub fn add_warnings(warnings: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    let room = WARNINGS_MAX.saturating_sub(warnings.len());
    warnings.extend(more.into_iter().take(room));
}

impl Registry {
    /// Validates a prepared object, first on its own and then with the kind's behaviour, and adds
    /// the kind's warnings to the request.
    pub(super) async fn validate(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        self.validate_fields(context, spec, new, old)?;
        let (target, resource) = (spec.target, &*spec.target.resource);
        let mut warnings = match spec.part {
            UpdatePart::Whole => (resource.hooks.warnings)(new, old),
            UpdatePart::Status => (resource.hooks.status_warnings)(&At::root(new)),
            _ => Vec::new(),
        };
        warnings.truncate(WARNINGS_MAX);
        context.warnings.add(&warnings);
        match (spec.part, old) {
            (UpdatePart::Status, Some(old)) => {
                resource.behaviour.validate_status(self, context, target, new, old).await
            }
            (UpdatePart::Whole | UpdatePart::KindSpecific(_), _) => {
                resource.behaviour.validate(self, context, target, new, old).await
            }
            _ => Ok(()),
        }
    }

    fn validate_fields(
        &self,
        context: &RequestContext,
        spec: &WriteSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let resource = &*spec.target.resource;
        let mut errors = apply_kind_rules(spec, new, old);
        if let Some(old) = old.filter(|_| !errors.is_empty()) {
            if let Some(respelt) = quantities::respell(resource, new, old) {
                errors = apply_kind_rules(spec, new, Some(&respelt));
            }
            // An earlier release may have stored an object that today's rules reject. It must stay
            // possible to update that object, for example to remove its finalizers.
            let known = apply_kind_rules(spec, old, None);
            // An error without a value would still be equal after its field has changed.
            let is_same = |it: &&FieldError| {
                it.value != BadValue::Omitted || is_unchanged(&it.path, new, old)
            };
            errors.remove_known(known.iter().filter(is_same));
        }
        if let (UpdatePart::Whole | UpdatePart::KindSpecific(_), Some(policy)) =
            (spec.part, self.policy)
            && old.is_none_or(|old| changes_content(new, old))
        {
            policy(&resource.stored.0, resource.kind(), &At::root(new), &mut errors);
        }
        if let (UpdatePart::Whole, Some(parts)) = (spec.part, spec.empty_parts) {
            parts.reject_empty(resource.rule.non_empty_lists, &mut errors);
        }
        if let (Some(rules), false) = (&resource.custom, matches!(spec.part, UpdatePart::Prepared))
        {
            let is_status = matches!(spec.part, UpdatePart::Status);
            context.warnings.add(&rules.validate(new, old, is_status, &mut errors));
        }
        if !errors.is_empty() {
            if let Some(parts) = spec.empty_parts {
                parts.restore_in_errors(&mut errors);
            }
            return Err(self.invalid(resource, new, errors));
        }
        Ok(())
    }

    /// Builds the 422 error for validation errors.
    pub fn invalid(
        &self,
        resource: &ServedResource,
        object: &Value,
        errors: FieldErrors,
    ) -> Status {
        // Compat: the error names the group of the stored version.
        Status::invalid(&resource.stored.0, resource.kind(), object::text(object, "name"), errors)
    }
}

/// Returns whether an update changes more than the metadata.
fn changes_content(new: &Value, old: &Value) -> bool {
    new.as_object()
        .into_iter()
        .flatten()
        .any(|(key, value)| key != "metadata" && *value != old[key])
}

/// Returns the errors that the kind's hooks find in a new object, or in an update of `old`.
fn apply_kind_rules(spec: &WriteSpec<'_>, new: &Value, old: Option<&Value>) -> FieldErrors {
    let resource = &*spec.target.resource;
    let (hooks, namespaced) = (resource.hooks, resource.namespaced());
    let mut errors = FieldErrors::new();
    let root = &At::root(new);
    match (spec.part, &old.map(At::root)) {
        (_, None) => hooks.validate_create(root, namespaced, &mut errors),
        (UpdatePart::Whole, Some(old)) => hooks.validate_update(root, old, namespaced, &mut errors),
        (UpdatePart::Status | UpdatePart::Finalizers, Some(old)) => {
            hooks.validate_status_update(root, old, namespaced, &mut errors);
        }
        (UpdatePart::KindSpecific(part), Some(old)) => {
            hooks.validate_part(part, root, old, namespaced, &mut errors);
        }
        (UpdatePart::Prepared, Some(_)) => {}
    }
    errors
}

/// Returns whether two objects are equal at the path of an error. If the path leaves both objects,
/// the last values on it are compared.
fn is_unchanged<'a>(path: &str, mut new: &'a Value, mut old: &'a Value) -> bool {
    for step in path.split(['.', '[', ']']).filter(|step| !step.is_empty()) {
        let [inner, old_inner] = [new, old].map(|value| match step.parse::<usize>() {
            Ok(index) if value.is_array() => &value[index],
            _ => &value[step],
        });
        if inner.is_null() && old_inner.is_null() {
            break;
        }
        (new, old) = (inner, old_inner);
    }
    new == old
}
