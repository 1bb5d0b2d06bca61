//! Applies JSON patches (RFC 6902) the way kube-apiserver's library does.
//!
//! Compat: that library goes beyond the RFC, so Engram implements the operations itself. `replace`
//! creates a missing member, a missing value is `null`, a missing member tests equal to `null` and
//! copies as `null`, negative indexes count from the end, and the part of a path before its first
//! slash is ignored.

use serde_json::Map;
use values::quote::quoted;

use crate::Value;
use crate::decode::{Limits, type_name};
use crate::size::{VALUE_BYTES, depth, memory_bytes};

use super::json_errors::{NO_PATH, NO_SOURCE, NO_TARGET, OperationError};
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
pub(super) fn apply(mut document: Value, operations: Vec<Operation>) -> Result<Value, PatchError> {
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

impl PatchCost {
    /// Adds the size of a copied value. *Errors*: the copies of the patch exceed a limit.
    fn count_copy(&mut self, value: Option<&Value>) -> Result<(), OperationError> {
        self.copied_json_bytes += value.map_or(0, |value| value.to_string().len());
        self.copied_memory_bytes += value.map_or(0, memory_bytes);
        if self.copied_json_bytes > JSON_PATCH_COPY_BYTES_MAX {
            return Err(OperationError::CopiesTooLarge { bytes_max: JSON_PATCH_COPY_BYTES_MAX });
        }
        if self.copied_memory_bytes > COPIED_MEMORY_BYTES_MAX {
            return Err(OperationError::CopiesTooComplex);
        }
        Ok(())
    }
}

fn apply_operation(
    document: &mut Value,
    operation: Operation,
    cost: &mut PatchCost,
) -> Result<(), OperationError> {
    let op = operation.op.as_deref().unwrap_or("unknown");
    let path = || operation.path.as_deref().ok_or(OperationError::MissingField { field: "path" });
    let from = || operation.from.as_deref().ok_or(OperationError::MissingField { field: "from" });
    let missing = |problem, path: &str| OperationError::missing_path(op, problem, path);
    match op {
        "add" => {
            let path = path()?;
            check_depth(path, &operation.value)?;
            let parent =
                find_parent(document, path).ok_or_else(|| missing(NO_PATH, &format!("\"{path}\"")));
            parent?.add(operation.value, cost).map_err(|error| error.at("add", path))
        }
        "remove" => {
            let path = path()?;
            let parent =
                find_parent(document, path).ok_or_else(|| missing(NO_PATH, &format!("\"{path}\"")));
            parent?.take(cost).map(drop).map_err(|error| error.at("remove", path))
        }
        "replace" => replace(document, path()?, operation.value),
        "test" => test(document, path()?, &operation.value),
        "move" => {
            let (from, path) = (from()?, path()?);
            let source = find_parent(document, from).ok_or_else(|| missing(NO_SOURCE, from))?;
            let key = source.key().to_owned();
            let value = source.take(cost).map_err(|error| error.at("move", &key))?;
            let parent = find_parent(document, path).ok_or_else(|| missing(NO_TARGET, path))?;
            if level(path) > level(from) {
                cost.touched_bytes += memory_bytes(&value);
                check_depth(path, &value)?;
            }
            parent.add(value, cost).map_err(|error| error.at("move", path))
        }
        "copy" => {
            let (from, path) = (from()?, path()?);
            let source = find_parent(document, from).ok_or_else(|| missing(NO_SOURCE, from))?;
            let failed = |cause| OperationError::CopySource { from: from.to_owned(), cause };
            let value = source.get().map_err(|error| failed(Box::new(error)))?;
            cost.count_copy(value)?;
            let value = value.cloned().unwrap_or_default();
            let parent = find_parent(document, path).ok_or_else(|| missing(NO_TARGET, path))?;
            check_depth(path, &value)?;
            parent.add(value, cost).map_err(|error| OperationError::CopyTarget(Box::new(error)))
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

fn replace(document: &mut Value, path: &str, value: Value) -> Result<(), OperationError> {
    check_depth(path, &value)?;
    if path.is_empty() {
        if !(value.is_object() || value.is_array()) {
            return Err(OperationError::ScalarDocument);
        }
        *document = value;
        return Ok(());
    }
    let missing = |problem| OperationError::missing_path("replace", problem, path);
    match find_parent(document, path).ok_or_else(|| missing(NO_PATH))? {
        Parent::Object(object, key) => {
            object.insert(key, value);
        }
        Parent::List(items, key) => {
            let index = index(&key, items.len()).map_err(|_| missing("doc is missing key"))?;
            items[index] = value;
        }
    }
    Ok(())
}

fn test(document: &mut Value, path: &str, expected: &Value) -> Result<(), OperationError> {
    let equal = match path {
        "" => document == expected,
        path => {
            let missing = || OperationError::missing_path("test", "is missing path", path);
            let parent = find_parent(document, path).ok_or_else(missing)?;
            let found = parent.get().map_err(|error| error.at("test", path))?;
            found.unwrap_or(&Value::Null) == expected
        }
    };
    if equal { Ok(()) } else { Err(OperationError::TestFailed(path.to_owned())) }
}

/// The object or list that holds the value at a path, with the last segment of that path.
enum Parent<'a> {
    Object(&'a mut Map<String, Value>, String),
    List(&'a mut Vec<Value>, String),
}

impl Parent<'_> {
    fn key(&self) -> &str {
        let (Self::Object(_, key) | Self::List(_, key)) = self;
        key
    }

    /// Returns the value. A missing member of an object is `None`, but a bad index is an error.
    fn get(&self) -> Result<Option<&Value>, OperationError> {
        match self {
            Self::Object(object, key) => Ok(object.get(key)),
            Self::List(items, key) => Ok(items.get(index(key, items.len())?)),
        }
    }

    fn add(self, value: Value, cost: &mut PatchCost) -> Result<(), OperationError> {
        match self {
            Self::Object(object, key) => {
                object.insert(key, value);
            }
            Self::List(items, key) if key == "-" => items.push(value),
            Self::List(items, key) => {
                // The index refers to the list after the insertion, so it may be one past the
                // current end.
                let index = index(&key, items.len() + 1).map_err(OperationError::in_insertion)?;
                cost.touched_bytes += (items.len() - index) * VALUE_BYTES;
                items.insert(index, value);
            }
        }
        Ok(())
    }

    /// Removes the value and returns it.
    fn take(self, cost: &mut PatchCost) -> Result<Value, OperationError> {
        match self {
            Self::Object(object, key) => object.remove(&key).ok_or(OperationError::MissingKey(key)),
            Self::List(items, key) => {
                let index = index(&key, items.len())?;
                cost.touched_bytes += (items.len() - index) * VALUE_BYTES;
                Ok(items.remove(index))
            }
        }
    }
}

/// Returns the parent of a path, or `None` if it is missing or is neither an object nor a list.
fn find_parent<'a>(document: &'a mut Value, path: &str) -> Option<Parent<'a>> {
    let (parents, key) = path.rsplit_once('/')?;
    let mut container = document;
    for part in parents.split('/').skip(1).map(unescaped) {
        container = match container {
            Value::Object(object) => object.get_mut(&part)?,
            Value::Array(items) => {
                let index = index(&part, items.len()).ok()?;
                &mut items[index]
            }
            _ => return None,
        };
    }
    match container {
        Value::Object(object) => Some(Parent::Object(object, unescaped(key))),
        Value::Array(items) => Some(Parent::List(items, unescaped(key))),
        _ => None,
    }
}

fn unescaped(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// Parses a list index that must be below `length`. A negative index counts from the end.
fn index(text: &str, length: usize) -> Result<usize, OperationError> {
    let number: i64 = text.parse().map_err(|_| OperationError::NotANumber(text.to_owned()))?;
    let outside = || OperationError::InvalidIndex(number);
    let length_signed = i64::try_from(length).map_err(|_| outside())?;
    let index = if number < 0 { number + length_signed } else { number };
    usize::try_from(index).ok().filter(|index| *index < length).ok_or_else(outside)
}
