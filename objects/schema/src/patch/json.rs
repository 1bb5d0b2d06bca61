//! Applies JSON patches (RFC 6902) the way kube-apiserver's library does.
//!
//! Compat: that library goes beyond the RFC, so Engram implements the operations itself. `replace`
//! creates a missing member, a missing value is `null`, a missing member tests equal to `null` and
//! copies as `null`, negative indexes count from the end, and the part of a path before its first
//! slash is ignored.

use values::quote::quoted;

use crate::Value;
use crate::decode::{Limits, type_name};
use crate::size::{VALUE_BYTES, memory_bytes};

use super::json_errors::OperationError;
use super::{JSON_PATCH_COPY_BYTES_MAX, PatchError, PatchErrorClass};

/// The maximum memory that the `copy` operations of one patch may use, in bytes.
const COPIED_MEMORY_BYTES_MAX: usize = 96 << 20;

/// The maximum memory that one patch may shift within lists or traverse to check depths, in bytes.
const TOUCHED_BYTES_MAX: usize = 2 << 30;

/// The accumulated cost of a patch's operations, beyond the size of the patch itself.
#[derive(Default)]
struct PatchCost {
    copied_json_bytes: usize,
    copied_memory_bytes: usize,
    touched_bytes: usize,
}

/// One JSON patch operation as written. Missing fields are detected only when it is applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Operation {
    op: Option<String>,
    path: Option<String>,
    from: Option<String>,
    value: Value,
}

/// Parses the operations, and adds a warning for each unknown field.
pub(super) fn operations(
    patch: Value,
    warnings: &mut Vec<String>,
) -> Result<Vec<Operation>, PatchError> {
    let items = match patch {
        Value::Array(items) => items,
        Value::Null => return Ok(Vec::new()),
        other => return Err(undecodable(&other, "Go value of type []handlers.jsonPatchOp")),
    };
    let mut operations = Vec::with_capacity(items.len());
    for (index, item) in items.into_iter().enumerate() {
        operations.push(operation(index, item, warnings)?);
    }
    Ok(operations)
}

fn operation(
    index: usize,
    item: Value,
    warnings: &mut Vec<String>,
) -> Result<Operation, PatchError> {
    let object = match item {
        Value::Object(object) => object,
        Value::Null => return Ok(Operation::default()),
        other => return Err(undecodable(&other, "Go value of type handlers.jsonPatchOp")),
    };
    let mut operation = Operation::default();
    for (name, value) in object {
        let text = match name.as_str() {
            "op" => &mut operation.op,
            "path" => &mut operation.path,
            "from" => &mut operation.from,
            "value" => {
                operation.value = value;
                continue;
            }
            _ => {
                let field = quoted(&format!("[{index}].{name}"));
                warnings.push(format!("json patch unknown field {field}"));
                continue;
            }
        };
        *text = match value {
            Value::String(text) => Some(text),
            Value::Null => None,
            other => {
                let target = format!("Go struct field jsonPatchOp.{name} of type string");
                return Err(undecodable(&other, &target));
            }
        };
    }
    Ok(operation)
}

fn undecodable(value: &Value, target: &str) -> PatchError {
    PatchError::bad_request(format!(
        "error decoding patch: json: cannot unmarshal {} into {target}",
        type_name(value)
    ))
}

/// Applies the operations in order.
pub(super) fn apply(mut document: Value, operations: &[Operation]) -> Result<Value, PatchError> {
    let mut cost = PatchCost::default();
    for operation in operations {
        apply_operation(&mut document, operation, &mut cost).map_err(|error| {
            let class = match error {
                OperationError::TestFailed(_) => PatchErrorClass::TestFailed,
                _ => PatchErrorClass::Unprocessable,
            };
            PatchError { class, ..PatchError::unprocessable(error.to_string()) }
        })?;
        if cost.touched_bytes > TOUCHED_BYTES_MAX {
            return Err(PatchError::too_large("the JSON patch moves too much data"));
        }
    }
    Ok(document)
}

fn apply_operation(
    document: &mut Value,
    operation: &Operation,
    cost: &mut PatchCost,
) -> Result<(), OperationError> {
    let op = operation.op.as_deref().unwrap_or_default();
    let path = || operation.path.as_deref().ok_or(OperationError::MissingField { field: "path" });
    let from = || operation.from.as_deref().ok_or(OperationError::MissingField { field: "from" });
    match op {
        "add" => {
            check_depth(path()?, &operation.value)?;
            add(document, path()?, operation.value.clone(), cost)
        }
        "remove" => take(document, path()?, ("remove", path()?), cost).map(drop),
        "replace" => replace(document, path()?, operation.value.clone()),
        "test" => test(document, path()?, &operation.value),
        "move" => {
            let key = require_parent(document, op, "doc is missing from path", from()?)?;
            let value = take(document, from()?, ("move", &key), cost)?;
            require_parent(document, op, "doc is missing destination path", path()?)?;
            if level(path()?) > level(from()?) {
                cost.touched_bytes += memory_bytes(&value);
                check_depth(path()?, &value)?;
            }
            add(document, path()?, value, cost)
        }
        "copy" => {
            require_parent(document, op, "doc is missing from path", from()?)?;
            require_parent(document, op, "doc is missing destination path", path()?)?;
            let value = get(document, from()?)?;
            cost.copied_json_bytes += value.map_or(0, |value| value.to_string().len());
            cost.copied_memory_bytes += value.map_or(0, memory_bytes);
            if cost.copied_json_bytes > JSON_PATCH_COPY_BYTES_MAX {
                return Err(OperationError::CopiesTooLarge {
                    bytes_max: JSON_PATCH_COPY_BYTES_MAX,
                });
            }
            if cost.copied_memory_bytes > COPIED_MEMORY_BYTES_MAX {
                return Err(OperationError::CopiesTooComplex);
            }
            let value = value.cloned().unwrap_or_default();
            check_depth(path()?, &value)?;
            add(document, path()?, value, cost)
        }
        other => Err(OperationError::UnknownOperation(other.to_owned())),
    }
}

/// Rejects a value that would make the document deeper than the decoder allows. Copying a value
/// into itself doubles its depth with each operation, and a very deep document cannot even be
/// dropped safely.
fn check_depth(path: &str, value: &Value) -> Result<(), OperationError> {
    let depth = level(path) + depth(value);
    let depth_max = Limits::default().depth_max;
    if depth > depth_max { Err(OperationError::TooDeep { depth_max }) } else { Ok(()) }
}

fn level(path: &str) -> usize {
    path.bytes().filter(|byte| *byte == b'/').count()
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(object) => 1 + object.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn missing(op: &str, path: &str) -> OperationError {
    let problem = "doc is missing path";
    OperationError::MissingPath { op: op.to_owned(), problem, path: path.to_owned() }
}

fn add(
    document: &mut Value,
    path: &str,
    value: Value,
    cost: &mut PatchCost,
) -> Result<(), OperationError> {
    match resolve_parent(document, path).map_err(|_| missing("add", &quoted(path)))? {
        (Value::Object(object), key) => {
            object.insert(key, value);
        }
        (Value::Array(items), key) if key == "-" => items.push(value),
        (Value::Array(items), key) => {
            // The index refers to the list after the insertion, so it may be one past the current
            // end.
            let index = index(&key, items.len() + 1).map_err(|error| error.at("add", path))?;
            cost.touched_bytes += (items.len() - index) * VALUE_BYTES;
            items.insert(index, value);
        }
        _ => return Err(OperationError::ScalarParent(path.to_owned())),
    }
    Ok(())
}

/// Returns the last segment of a path. *Errors*: its parent is missing.
fn require_parent(
    document: &mut Value,
    op: &str,
    problem: &'static str,
    path: &str,
) -> Result<String, OperationError> {
    let missing =
        |_| OperationError::MissingPath { op: op.to_owned(), problem, path: path.to_owned() };
    resolve_parent(document, path).map(|(_, key)| key).map_err(missing)
}

/// Removes a value. `context` holds the operation and the path that errors name.
fn take(
    document: &mut Value,
    path: &str,
    context: (&'static str, &str),
    cost: &mut PatchCost,
) -> Result<Value, OperationError> {
    let failed = |error: OperationError| error.at(context.0, context.1);
    match resolve_parent(document, path).map_err(|_| missing("remove", &quoted(path)))? {
        (Value::Object(object), key) => {
            object.remove(&key).ok_or_else(|| failed(OperationError::MissingKey(key)))
        }
        (Value::Array(items), key) => {
            let index = index(&key, items.len()).map_err(failed)?;
            cost.touched_bytes += (items.len() - index) * VALUE_BYTES;
            Ok(items.remove(index))
        }
        _ => Err(OperationError::ScalarParent(path.to_owned())),
    }
}

fn replace(document: &mut Value, path: &str, value: Value) -> Result<(), OperationError> {
    check_depth(path, &value)?;
    if path.is_empty() {
        if !(value.is_object() || value.is_array()) {
            return Err(OperationError::ScalarDocument);
        }
        *document = value;
        return Ok(());
    }
    match resolve_parent(document, path).map_err(|_| missing("replace", path))? {
        (Value::Object(object), key) => {
            object.insert(key, value);
        }
        (Value::Array(items), key) => {
            let index = index(&key, items.len())?;
            items[index] = value;
        }
        _ => return Err(OperationError::ScalarParent(path.to_owned())),
    }
    Ok(())
}

fn test(document: &mut Value, path: &str, expected: &Value) -> Result<(), OperationError> {
    let equal = match path {
        "" => document == expected,
        path => {
            require_parent(document, "test", "is missing path", path)?;
            get(document, path)?.unwrap_or(&Value::Null) == expected
        }
    };
    if equal { Ok(()) } else { Err(OperationError::TestFailed(path.to_owned())) }
}

/// Returns the value at a path. A missing object member is `None`; anything else that is missing is
/// an error.
fn get<'a>(document: &'a mut Value, path: &str) -> Result<Option<&'a Value>, OperationError> {
    match resolve_parent(document, path)? {
        (Value::Object(object), key) => Ok(object.get(&key)),
        (Value::Array(items), key) => {
            let index = index(&key, items.len())?;
            Ok(items.get(index))
        }
        _ => Err(OperationError::ScalarParent(path.to_owned())),
    }
}

/// Returns the parent container of a path, and the path's last segment.
fn resolve_parent<'a>(
    document: &'a mut Value,
    path: &str,
) -> Result<(&'a mut Value, String), OperationError> {
    let mut parts = path.split('/').skip(1).map(unescaped).peekable();
    let mut container = document;
    loop {
        let Some(part) = parts.next() else {
            return Err(OperationError::NoSegments(path.to_owned()));
        };
        if parts.peek().is_none() {
            return Ok((container, part));
        }
        let next = match container {
            Value::Object(object) => object.get_mut(&part),
            Value::Array(items) => {
                let index = index(&part, items.len())?;
                items.get_mut(index)
            }
            _ => None,
        };
        container = next.ok_or_else(|| OperationError::MissingParent(path.to_owned()))?;
    }
}

fn unescaped(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// Parses a list index that must be below `length`. A negative index counts from the end.
fn index(text: &str, length: usize) -> Result<usize, OperationError> {
    let outside = || OperationError::InvalidIndex(text.to_owned());
    let number: i64 = text.parse().map_err(|_| outside())?;
    let length_signed = i64::try_from(length).map_err(|_| outside())?;
    let index = if number < 0 { number + length_signed } else { number };
    usize::try_from(index).ok().filter(|index| *index < length).ok_or_else(outside)
}
