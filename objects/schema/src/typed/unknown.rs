//! Finds the fields of a value that its type does not declare.

use std::fmt::Write as _;

use values::quote::quoted;

use crate::Value;
use crate::decode::FINDINGS_BYTES_MAX;
use crate::types::{Schema, Shape, TypeId};

/// The maximum number of unknown or duplicate fields that Kubernetes reports.
pub(super) const FINDINGS_MAX: usize = 100;

/// Returns kube-apiserver's message for each unknown field, such as `unknown field
/// "spec.template.spec.containers[0].foo"`.
///
/// *Shape*: at most 100, sorted by name within an object. Compat: Kubernetes reports them in
/// document order. Values of the wrong type are skipped, because [`super::normalize`] rejects them.
pub fn unknown_fields(schema: &Schema, id: TypeId, value: &Value) -> Vec<String> {
    let mut search =
        UnknownFieldSearch { schema, path: Vec::new(), found: Vec::new(), found_bytes: 0 };
    search.object(id, value);
    search.found
}

#[derive(Clone, Copy)]
enum PathStep<'value> {
    Name(&'value str),
    Index(usize),
}

struct UnknownFieldSearch<'value> {
    schema: &'value Schema,
    path: Vec<PathStep<'value>>,
    found: Vec<String>,
    found_bytes: usize,
}

impl<'value> UnknownFieldSearch<'value> {
    fn object(&mut self, id: TypeId, value: &'value Value) {
        let Value::Object(map) = value else { return };
        let struct_type = self.schema.get(id);
        for (name, inner) in map {
            self.path.push(PathStep::Name(name));
            match struct_type.field(name) {
                Some(field) => self.shape(&field.shape, inner),
                None if struct_type.is_open => {}
                None => self.add(),
            }
            self.path.pop();
        }
    }

    fn shape(&mut self, shape: &'value Shape, value: &'value Value) {
        match (shape, value) {
            (Shape::Object(id), _) => self.object(*id, value),
            (Shape::List(element), Value::Array(items)) if has_fields(element) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(PathStep::Index(index));
                    self.shape(element, item);
                    self.path.pop();
                }
            }
            (Shape::Map(element), Value::Object(entries)) if has_fields(element) => {
                for (key, item) in entries {
                    self.path.push(PathStep::Name(key));
                    self.shape(element, item);
                    self.path.pop();
                }
            }
            // Compat: Go types with a custom decoder are not searched.
            _ => {}
        }
    }

    fn add(&mut self) {
        if self.found.len() == FINDINGS_MAX || self.found_bytes > FINDINGS_BYTES_MAX {
            return;
        }
        let mut path = String::new();
        for step in &self.path {
            match step {
                PathStep::Name(name) if path.is_empty() => path.push_str(name),
                PathStep::Name(name) => path.extend([".", name]),
                PathStep::Index(index) => write!(path, "[{index}]").expect("cannot fail"),
            }
        }
        self.found_bytes += path.len();
        self.found.push(format!("unknown field {}", quoted(&path)));
    }
}

pub(super) fn has_fields(shape: &Shape) -> bool {
    match shape {
        Shape::Object(_) => true,
        other => other.element().is_some_and(has_fields),
    }
}
