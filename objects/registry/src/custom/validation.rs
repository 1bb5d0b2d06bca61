//! Validates everything in a custom object except its metadata.

use api_base::status::{FieldError, FieldErrorKind, FieldErrors, FieldPath};
use api_base::validation::at::At;
use api_base::validation::metadata;
use schema::Value;
use schema::structural::{Fault, SchemaPath, StructuralSchema};

use super::{CustomRules, replicas};
use crate::kind::NameRule;

/// The error kinds which show that an object violates its schema. CEL rules are not evaluated on
/// such an object.
const BLOCKING_ERROR_KINDS: [FieldErrorKind; 5] = [
    FieldErrorKind::NotSupported,
    FieldErrorKind::Required,
    FieldErrorKind::TooLong,
    FieldErrorKind::TooMany,
    FieldErrorKind::TypeInvalid,
];

impl CustomRules {
    /// Validates a new object, an update or a status update. Errors in unchanged fields are
    /// returned as warnings and do not fail the write.
    pub(crate) fn validate(
        &self,
        new: &Value,
        old: Option<&Value>,
        is_status: bool,
        errors: &mut FieldErrors,
    ) -> Vec<String> {
        let mut add = |faults: Vec<Fault>| {
            faults.into_iter().for_each(|fault| errors.push(fault.into()));
        };
        if !is_status {
            add(self.schema.validate("", new, old));
        } else if let (Some(schema), Some(status)) =
            (self.schema.member("status"), new.get("status"))
        {
            add(schema.validate("status", status, old.and_then(|old| old.get("status"))));
        }
        if let Some(paths) = &self.scale {
            replicas::validate(paths, new, is_status, errors);
        }
        if !is_status && self.schema.has_resources() {
            validate_embedded_resources(&self.schema, new, errors);
        }
        // Duplicates are tolerated if the old object already had duplicates.
        let duplicates = self.schema.duplicates(new);
        let was_valid = || old.is_none_or(|old| self.schema.duplicates(old).is_empty());
        if !duplicates.is_empty() && was_valid() {
            duplicates.into_iter().for_each(|fault| errors.push(fault.into()));
        }
        self.evaluate(new, old, errors)
    }

    /// Evaluates the CEL rules. The rules assume that the object conforms to its schema, so they
    /// are skipped if it does not.
    fn evaluate(&self, new: &Value, old: Option<&Value>, errors: &mut FieldErrors) -> Vec<String> {
        let Some(rules) = &self.rules else { return Vec::new() };
        if errors.is_full() || errors.iter().any(|error| BLOCKING_ERROR_KINDS.contains(&error.kind))
        {
            let message = "some validation rules were not checked because the object was invalid; \
                         correct the existing errors to complete validation";
            errors.invalid(&FieldPath::new("<nil>"), Value::Null, message);
            return Vec::new();
        }
        let mut warnings = Vec::new();
        for fault in rules.evaluate(new, old) {
            let is_unchanged = fault.is_unchanged;
            let error = FieldError::from(fault);
            if is_unchanged {
                warnings.push(error.to_string());
            } else {
                errors.push(error);
            }
        }
        warnings
    }
}

/// Validates the resources embedded in a value, whose metadata has been normalized.
pub fn validate_embedded_resources(
    schema: &StructuralSchema,
    value: &Value,
    errors: &mut FieldErrors,
) {
    let mut metadata_errors = FieldErrors::new();
    let faults =
        schema.check_resources(&mut value.clone(), &mut |schema_path: &SchemaPath<'_>, it| {
            let mut it = it.clone();
            if it["name"].as_str().unwrap_or_default().is_empty() {
                it["name"] = "fakename".into();
            }
            let (path, root) = (schema_path.text(), At::root(&it));
            let is_namespaced = !root.text_of("namespace").is_empty();
            let mut found = FieldErrors::new();
            metadata::validate(&root, NameRule::PathSegment, is_namespaced, &mut found);
            for mut error in found {
                error.path = format!("{path}.{}", error.path);
                metadata_errors.push(error);
            }
        });
    faults.into_iter().for_each(|fault| errors.push(fault.into()));
    errors.append(metadata_errors);
}
