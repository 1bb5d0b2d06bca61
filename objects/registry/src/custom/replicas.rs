//! Reads and writes the replica counts of a custom object, using the scale paths from its
//! definition.

use api_base::status::{FieldErrors, FieldPath, Status};
use schema::Value;
use schema::patch::go_text;
use schema::size::STORED_DEPTH_MAX;
use serde_json::json;

use super::ScalePaths;
use crate::errors;

impl ScalePaths {
    /// Returns the field names on the path to the desired replica count.
    pub(crate) fn spec_replicas_path(&self) -> Vec<&str> {
        path_segments(&self.spec_replicas).collect()
    }

    /// Returns the spec and status of an object's `Scale`. *Errors*: 500 if `require_replicas` is
    /// set and the object has no desired replica count, or if a count is not an integer.
    pub(crate) fn read(
        &self,
        object: &Value,
        require_replicas: bool,
    ) -> Result<(Value, Value), Status> {
        let number = |path| {
            nested_field(object, path, "int64", Value::as_i64)
                .map_err(|it| Status::unknown(it.to_string()))
        };
        let wanted = number(&self.spec_replicas)?;
        if require_replicas && wanted.is_none() {
            let path = &self.spec_replicas;
            let reason = format!("the spec replicas field {path:?} does not exist");
            return Err(Status::internal(reason));
        }
        let spec = match wanted {
            None | Some(0) => json!({}),
            Some(wanted) => json!({ "replicas": wanted }),
        };
        let mut status = json!({"replicas": number(&self.status_replicas)?.unwrap_or(0)});
        let selector = nested_field(object, &self.selector, "string", Value::as_str).ok().flatten();
        if let Some(selector) = selector.filter(|selector| !selector.is_empty()) {
            status["selector"] = selector.into();
        }
        Ok((spec, status))
    }

    /// Sets the desired replica count in an object. *Errors*: the path is too long for an object.
    pub(crate) fn write(&self, object: &mut Value, replicas: i64) -> Result<(), Status> {
        // A much deeper value could not even be dropped without overflowing the stack.
        if path_segments(&self.spec_replicas).count() > STORED_DEPTH_MAX {
            return Err(errors::too_deep());
        }
        let mut field = object;
        for name in path_segments(&self.spec_replicas) {
            if !field.is_object() {
                *field = json!({});
            }
            field = &mut field[name];
        }
        *field = replicas.into();
        Ok(())
    }
}

/// Validates that an object's replica counts and selector can be represented in a `Scale`.
pub(super) fn validate(
    paths: &ScalePaths,
    object: &Value,
    is_status: bool,
    errors: &mut FieldErrors,
) {
    let spec = (!is_status).then_some(&paths.spec_replicas);
    for path in spec.into_iter().chain([&paths.status_replicas]) {
        let field_path = FieldPath::new(path);
        let count = match nested_field(object, path, "int64", Value::as_i64) {
            Ok(count) => count.unwrap_or(0),
            Err(reason) => {
                errors.invalid(&field_path, 0, reason.to_string());
                continue;
            }
        };
        if count < 0 {
            errors.invalid(&field_path, count, "should be a non-negative integer");
        } else if count > i64::from(i32::MAX) {
            let message = format!("should be less than or equal to {}", i32::MAX);
            errors.invalid(&field_path, count, message);
        }
    }
    if let Err(reason) = nested_field(object, &paths.selector, "string", Value::as_str) {
        errors.invalid(&FieldPath::new(&paths.selector), "", reason.to_string());
    }
}

fn path_segments(path: &str) -> impl Iterator<Item = &str> {
    path.trim_start_matches('.').split('.')
}

/// A value on a path has the wrong type. Compat: the message is that of Kubernetes' Go code.
#[derive(Debug, thiserror::Error)]
#[error("{path} accessor error: {value} is of the type {found}, expected {wanted}")]
struct AccessorError {
    path: String,
    value: String,
    found: &'static str,
    wanted: &'static str,
}

/// Returns the value at a path, or `None` if the path is empty or the field is missing.
fn nested_field<'a, T>(
    object: &'a Value,
    path: &str,
    wanted: &'static str,
    read: impl Fn(&'a Value) -> Option<T>,
) -> Result<Option<T>, AccessorError> {
    let (mut value, mut visited) = (object, String::new());
    let type_error = |visited: &str, value: &Value, wanted: &'static str| {
        let found = match value {
            Value::Null => "<nil>",
            Value::Bool(_) => "bool",
            Value::Number(number) if number.is_f64() => "float64",
            Value::Number(_) => "int64",
            Value::String(_) => "string",
            Value::Array(_) => "[]interface {}",
            Value::Object(_) => "map[string]interface {}",
        };
        Err(AccessorError { path: visited.to_owned(), value: go_text(value), found, wanted })
    };
    for name in path_segments(path).filter(|name| !name.is_empty()) {
        visited.extend([".", name]);
        match value {
            Value::Object(map) => match map.get(name) {
                Some(found) => value = found,
                None => return Ok(None),
            },
            Value::Null => return Ok(None),
            _ => return type_error(&visited, value, "map[string]interface{}"),
        }
    }
    if path.is_empty() {
        return Ok(None);
    }
    match read(value) {
        Some(read) => Ok(Some(read)),
        None => type_error(&visited, value, wanted),
    }
}
