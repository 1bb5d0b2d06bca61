//! Checks that the default values in a structural schema would be valid in an object.
//!
//! Compat: the defaults under `additionalProperties` are not checked.

use std::cell::LazyCell;

use api_base::status::{FieldError, FieldErrors, FieldPath};
use cel_rules::definition::{NodeRules, SchemaRules};
use cel_rules::limits::OBJECT_COST_MAX;
use registry::custom::validate_embedded_resources;
use schema::Value;
use schema::structural::{FaultKind, SchemaPath, StructuralSchema};
use serde_json::json;

/// Returns the errors in the defaults of a schema.
pub(super) fn check(path: &str, schema: &Value) -> FieldErrors {
    let Ok(read) = StructuralSchema::read_resource(schema) else { return FieldErrors::new() };
    if !read.has_bounded_defaults() {
        let mut errors = FieldErrors::new();
        errors.forbidden(
            &FieldPath::new(path),
            "the defaults, with the defaults inside them, exceed 16 MiB",
        );
        return errors;
    }
    let rules = LazyCell::new(|| SchemaRules::compile_if_bounded(schema));
    let rules = || rules.as_ref().map(SchemaRules::root);
    let mut check = DefaultCheck {
        rules: &rules,
        steps: Vec::new(),
        budget: OBJECT_COST_MAX,
        errors: FieldErrors::new(),
    };
    check.check_node(&SchemaPath::Root(path), schema, &read, (&read, 0));
    check.errors
}

/// The schema of the nearest resource around a node, and the number of steps that lead to it.
type Resource<'s> = (&'s StructuralSchema, usize);

struct DefaultCheck<'s> {
    /// Returns the CEL rules, which are compiled when the first default needs them.
    rules: &'s dyn Fn() -> Option<NodeRules<'s>>,
    /// The names of the properties that lead to the current node. `None` leads to a list's items.
    steps: Vec<Option<&'s str>>,
    /// The cost that the rules may still spend on all defaults.
    budget: u64,
    errors: FieldErrors,
}

impl<'s> DefaultCheck<'s> {
    fn check_node(
        &mut self,
        at: &SchemaPath<'_>,
        schema: &'s Value,
        read: &'s StructuralSchema,
        outer: Resource<'s>,
    ) {
        if self.errors.is_full() || self.budget == 0 {
            return;
        }
        let resource = if read.is_embedded_resource() { (read, self.steps.len()) } else { outer };
        if !schema["default"].is_null() {
            self.check_default(&at.field("default").text(), &schema["default"], read, resource);
        }
        if let Some(items) = read.items() {
            self.steps.push(None);
            self.check_node(&at.field("items"), &schema["items"], items, resource);
            self.steps.pop();
        }
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let Some(member) = read.member(name) else { continue };
            self.steps.push(Some(name));
            self.check_node(&at.field("properties").key(name), schema, member, resource);
            self.steps.pop();
        }
    }

    fn check_default(
        &mut self,
        path: &str,
        default: &Value,
        read: &StructuralSchema,
        (resource, depth): Resource<'_>,
    ) {
        let (place, steps) = (FieldPath::new(path), &self.steps[depth..]);
        let mut errors = FieldErrors::new();
        if matches!(steps.first(), Some(Some("apiVersion" | "kind" | "metadata"))) {
            let object = surround_with_resource(steps, default);
            if let Some(reason) = validate_resources(resource, object).aggregate() {
                errors.invalid(&place, default, format!("must result in valid metadata: {reason}"));
            }
        } else {
            let mut pruned = default.clone();
            read.prune_part(&mut pruned);
            if pruned != *default {
                self.errors.invalid(&place, default, "must not have unknown fields");
            }
            for error in validate_resources(read, pruned) {
                let separator = if error.path.starts_with('[') { "" } else { "." };
                let path = format!("{path}{separator}{}", error.path);
                errors.push(FieldError { path, ..error });
            }
        }
        if errors.is_empty() {
            let faults = read.validate(path, default, None).into_iter();
            // Compat: `x-kubernetes-int-or-string` does not limit the type of a default.
            let faults = faults.filter(|it| it.kind != FaultKind::NotIntOrString);
            faults.for_each(|fault| errors.push(fault.into()));
        }
        if errors.is_empty()
            && let Some(root) = (self.rules)()
            && let Some(rules) = self.steps.iter().try_fold(root, |rules, step| rules.child(*step))
        {
            let faults = rules.evaluate_default(path, default, &mut self.budget);
            faults.into_iter().for_each(|fault| errors.push(fault.into()));
        }
        self.errors.append(errors);
    }
}

/// Returns the smallest resource that has `value` at the end of `steps`.
fn surround_with_resource(steps: &[Option<&str>], value: &Value) -> Value {
    let mut object = steps.iter().rev().fold(value.clone(), |inner, step| match step {
        Some(name) => Value::from_iter([(*name, inner)]),
        None => Value::Array(vec![inner]),
    });
    if let Value::Object(members) = &mut object {
        members.entry("apiVersion").or_insert(json!("validation/v1"));
        members.entry("kind").or_insert(json!("Validation"));
    }
    object
}

fn validate_resources(schema: &StructuralSchema, mut value: Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    match schema.normalize_resources(&mut value) {
        Ok(_) => validate_embedded_resources(schema, &value, &mut errors),
        Err(fault) => errors.push(fault.into()),
    }
    errors
}
