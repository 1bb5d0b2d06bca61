//! Strategic merge patches. The schema determines how a list is merged, unless the patch contains a
//! directive (`$patch`, `$retainKeys`, `$setElementOrder/…`, `$deleteFromPrimitiveList/…`).
//!
//! Invariant: members are processed in name order, so a patch with several errors is always
//! rejected with the same error. Compat: a list without the merge strategy is copied from the patch
//! unchanged; directives inside it are not interpreted and are kept.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};

use serde_json::Map;

use super::go_text::go_type;
use super::merge::discard_nulls;
use super::order::{ElementIdentity, order_elements};
use super::strategic_errors::{
    bad_directive, expected, kind_name, no_field, no_merge_key, unknown_field,
};
use super::{PatchError, go_text, restore};
use crate::Value;
use crate::size::memory_bytes;
use crate::types::{PatchStrategy, Schema, Shape, TypeId};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ELEMENT_ORDER: &str = "$setElementOrder";
const DELETE_FROM_PRIMITIVE_LIST: &str = "$deleteFromPrimitiveList";

/// The maximum total size, in bytes, of the list elements that one patch may merge into more than
/// once. Each merge copies the lists inside the element, so repeating a merge key has quadratic
/// cost.
const MERGED_AGAIN_BYTES_MAX: usize = 64 << 20;

/// The length of the longest list that is copied out of the patch instead of being moved.
const COPIED_ELEMENTS_MAX: usize = 100;

type JsonObject = Map<String, Value>;

/// Applies a strategic merge patch, and checks that the result still has the field types of the
/// kind.
pub(super) fn apply(
    schema: &Schema,
    kind: TypeId,
    document: Value,
    patch: Value,
) -> Result<Value, PatchError> {
    let [original, mut patch] = [document, patch].map(|value| match value {
        Value::Object(object) => object,
        _ => JsonObject::new(),
    });
    let merger = Merger { schema, merged_again_bytes: Cell::new(0) };
    let shape = Shape::Object(kind);
    let mut merged = Value::Object(merger.merge_map(original, &mut patch, &shape)?);
    restore::restore_types(schema, kind, &mut merged)
        .map_err(|error| invalid(&patch, error.to_string()))?;
    Ok(merged)
}

fn invalid(patch: &JsonObject, message: String) -> PatchError {
    let value = go_text(&Value::Object(patch.clone()));
    PatchError::new(super::PatchErrorClass::Invalid { value }, message)
}

struct Merger<'a> {
    schema: &'a Schema,
    merged_again_bytes: Cell<usize>,
}

/// A field's type and merge strategy, from the schema.
struct FieldStrategy<'a> {
    shape: &'a Shape,
    strategy: PatchStrategy,
    merge_key: Option<&'a str>,
}

impl<'a> Merger<'a> {
    /// Merges a patch into an object, removing the processed directives from the patch.
    fn merge_map(
        &self,
        mut original: JsonObject,
        patch: &mut JsonObject,
        shape: &Shape,
    ) -> Result<JsonObject, PatchError> {
        if let Some(directive) = patch.get(DIRECTIVE) {
            return match directive.as_str() {
                Some("replace") => {
                    patch.remove(DIRECTIVE);
                    Ok(take_members(patch))
                }
                Some("delete") => Ok(JsonObject::new()),
                _ => Err(bad_directive(directive, patch)),
            };
        }
        retain_keys(&mut original, patch)?;
        self.set_element_orders(&mut original, patch, shape)?;
        for (name, value) in patch.iter_mut() {
            self.merge_member(&mut original, name, value, shape)?;
        }
        Ok(original)
    }

    fn merge_member(
        &self,
        original: &mut JsonObject,
        name: &str,
        value: &mut Value,
        shape: &Shape,
    ) -> Result<(), PatchError> {
        let (name, deletes) = match name.strip_prefix(DELETE_FROM_PRIMITIVE_LIST) {
            None => (name, false),
            Some(rest) => match rest.strip_prefix('/') {
                Some(name) => (name, true),
                None => {
                    return Err(PatchError::bad_request("invalid patch format of primitive list"));
                }
            },
        };
        if value.is_null() {
            original.remove(name);
            return Ok(());
        }
        let Some(old) = original.get_mut(name).filter(|old| go_type(old) == go_type(value)) else {
            if !deletes {
                discard_nulls(value);
                set(original, name, value);
            }
            return Ok(());
        };
        match (old.take(), value) {
            (Value::Object(old), Value::Object(patch)) => {
                let field_strategy = self.field_strategy(shape, name)?;
                let merged = match field_strategy.strategy {
                    PatchStrategy::Replace => take_members(patch),
                    _ => self.merge_map(old, patch, field_strategy.shape)?,
                };
                original.insert(name.to_owned(), Value::Object(merged));
            }
            (Value::Array(old), value) => {
                let field_strategy = self.list_field_strategy(shape, name)?;
                let merged = match value {
                    Value::Array(patch) if deletes || field_strategy.strategy.merges() => {
                        Value::Array(self.merge_list(old, patch, &field_strategy, deletes)?)
                    }
                    list => take_part(list),
                };
                original.insert(name.to_owned(), merged);
            }
            (_, value) => set(original, name, value),
        }
        Ok(())
    }

    /// Merges a list from the patch into the original list. Both may contain any values; elements
    /// that cannot be merged cause an error.
    fn merge_list(
        &self,
        original: Vec<Value>,
        patch: &mut [Value],
        field_strategy: &FieldStrategy<'_>,
        deletes: bool,
    ) -> Result<Vec<Value>, PatchError> {
        if original.is_empty() && patch.is_empty() {
            return Ok(original);
        }
        if element_type(&original, patch)? != go_type(&Value::Object(JsonObject::new())) {
            if deletes {
                let deleted: HashSet<_> = patch.iter().collect();
                return Ok(original.into_iter().filter(|value| !deleted.contains(value)).collect());
            }
            let merged = distinct(original.iter().chain(patch.iter()));
            return Ok(order_elements(merged, &*patch, &original, ElementIdentity::Scalar));
        }
        let Some(merge_key) = field_strategy.merge_key else {
            return Err(PatchError::internal(format!(
                "cannot merge lists without merge key for {}",
                kind_name(field_strategy.shape)
            )));
        };
        let (original, mut patch) = apply_element_directives(original, patch, merge_key)?;
        let merged =
            self.merge_elements(original.clone(), &mut patch, merge_key, field_strategy.shape)?;
        require_merge_key(&merged, merge_key)?;
        require_merge_key(&original, merge_key)?;
        let wanted = patch.iter().map(|element| &**element);
        Ok(order_elements(merged, wanted, &original, ElementIdentity::Key(merge_key)))
    }

    /// Merges list elements that have the same merge key, and appends the other elements of the
    /// patch.
    fn merge_elements(
        &self,
        mut merged: Vec<Value>,
        patch: &mut [&mut Value],
        merge_key: &str,
        shape: &Shape,
    ) -> Result<Vec<Value>, PatchError> {
        // Index the first element of each key in a hash map: only the request body size limits the
        // length of a list.
        let mut positions: HashMap<Value, usize> = HashMap::new();
        for (index, element) in merged.iter().enumerate() {
            if let Some(key) = element.get(merge_key) {
                positions.entry(key.clone()).or_insert(index);
            }
        }
        let mut patched = HashSet::new();
        for element in patch {
            let Value::Object(patch) = &mut **element else { continue };
            let Some(key) = patch.get(merge_key) else {
                return Err(no_merge_key(patch, merge_key));
            };
            match positions.get(key).and_then(|index| merged.get_mut(*index)) {
                Some(old) => {
                    if !patched.insert(key.clone()) {
                        self.charge_repeated_merge(old)?;
                    }
                    let old_map = match old.take() {
                        Value::Object(old_map) => old_map,
                        _ => JsonObject::new(),
                    };
                    *old = Value::Object(self.merge_map(old_map, patch, shape)?);
                }
                None => {
                    positions.insert(key.clone(), merged.len());
                    merged.push(take_part(element));
                }
            }
        }
        Ok(merged)
    }

    fn charge_repeated_merge(&self, element: &Value) -> Result<(), PatchError> {
        self.merged_again_bytes.set(self.merged_again_bytes.get() + memory_bytes(element));
        if self.merged_again_bytes.get() > MERGED_AGAIN_BYTES_MAX {
            return Err(PatchError::too_large("the patch repeats a merge key too often"));
        }
        Ok(())
    }

    /// Merges the lists that have a `$setElementOrder` directive, and removes those lists and
    /// directives from the patch.
    fn set_element_orders(
        &self,
        original: &mut JsonObject,
        patch: &mut JsonObject,
        shape: &Shape,
    ) -> Result<(), PatchError> {
        let names: Vec<_> =
            patch.keys().filter(|name| name.starts_with(SET_ELEMENT_ORDER)).cloned().collect();
        for directive in names {
            let wanted = patch.remove(&directive).unwrap_or_default();
            let wanted = as_list(wanted)?;
            let name = directive.strip_prefix(SET_ELEMENT_ORDER).and_then(|d| d.strip_prefix('/'));
            let Some(name) = name else {
                return Err(PatchError::bad_request(
                    "invalid patch format of setElementOrder list",
                ));
            };
            let before = original.get(name).cloned().map(as_list).transpose()?;
            let change = patch.remove(name).map(as_list).transpose()?;
            let field_strategy = self.list_field_strategy(shape, name)?;
            check_order(change.as_deref().unwrap_or_default(), &wanted, field_strategy.merge_key)?;
            let merged = match (before.clone(), change) {
                (None, None) => continue,
                (Some(before), None) => before,
                (None, Some(change)) => without_directives(change),
                (Some(before), Some(mut change)) if field_strategy.strategy.merges() => {
                    self.merge_list(before, &mut change, &field_strategy, false)?
                }
                (Some(_), Some(change)) => change,
            };
            let before = before.unwrap_or_default();
            let sorted =
                self.in_wanted_order(merged, &wanted, &before, field_strategy.merge_key)?;
            original.insert(name.to_owned(), Value::Array(sorted));
        }
        Ok(())
    }

    fn in_wanted_order(
        &self,
        merged: Vec<Value>,
        wanted: &[Value],
        before: &[Value],
        merge_key: Option<&str>,
    ) -> Result<Vec<Value>, PatchError> {
        let Some(merge_key) = merge_key else {
            return Ok(order_elements(merged, wanted, before, ElementIdentity::Scalar));
        };
        for list in [&merged[..], wanted, before] {
            require_merge_key(list, merge_key)?;
        }
        Ok(order_elements(merged, wanted, before, ElementIdentity::Key(merge_key)))
    }

    /// Looks up the type and merge strategy of a struct field. Only structs have fields that can be
    /// merged.
    fn field_strategy<'s>(
        &'s self,
        shape: &'s Shape,
        name: &str,
    ) -> Result<FieldStrategy<'s>, PatchError> {
        let id = match shape {
            Shape::Object(id) => *id,
            other => return Err(no_field(other, name)),
        };
        let of = self.schema.get(id);
        let field = of
            .field(name)
            .or_else(|| of.fields.iter().find(|field| field.json.eq_ignore_ascii_case(name)));
        let field = field.ok_or_else(|| unknown_field(of.short_name(), name))?;
        let merge_key = field.merge_key.as_deref();
        Ok(FieldStrategy { shape: &field.shape, strategy: field.patch, merge_key })
    }

    /// Looks up the merge strategy of a list field and the shape of its elements.
    fn list_field_strategy<'s>(
        &'s self,
        shape: &'s Shape,
        name: &str,
    ) -> Result<FieldStrategy<'s>, PatchError> {
        let field_strategy = self.field_strategy(shape, name)?;
        let element = match field_strategy.shape {
            Shape::List(element) | Shape::WrappedList(element) => element,
            _ => {
                return Err(PatchError::internal(format!(
                    "expected slice or array type, but got: {}",
                    kind_name(shape)
                )));
            }
        };
        Ok(FieldStrategy { shape: element, ..field_strategy })
    }
}

/// Returns a part of the patch for use in the result. Long lists are moved, because a copy can be
/// forty times as large as their text. The patch keeps that text, for errors that quote it.
fn take_part(part: &mut Value) -> Value {
    match part {
        Value::Object(object) => Value::Object(take_members(object)),
        Value::Array(items) if items.len() <= COPIED_ELEMENTS_MAX => {
            items.iter_mut().map(take_part).collect()
        }
        Value::Array(_) => {
            let text = Value::String(go_text(part));
            std::mem::replace(part, text)
        }
        scalar => scalar.clone(),
    }
}

fn take_members(object: &mut JsonObject) -> JsonObject {
    object.iter_mut().map(|(name, value)| (name.clone(), take_part(value))).collect()
}

/// Sets a member to the patch's value, or removes the member if that value is a `$patch` directive.
fn set(original: &mut JsonObject, name: &str, value: &mut Value) {
    let mut value = take_part(value);
    if strip_directives(&mut value) {
        original.insert(name.to_owned(), value);
    } else {
        original.remove(name);
    }
}

/// Removes all objects that contain a `$patch` directive from a value. Returns whether the value
/// itself stays.
fn strip_directives(value: &mut Value) -> bool {
    match value {
        Value::Object(object) if object.contains_key(DIRECTIVE) => return false,
        Value::Object(object) => object.retain(|_, member| strip_directives(member)),
        Value::Array(items) => items.retain_mut(strip_directives),
        _ => {}
    }
    true
}

fn without_directives(mut list: Vec<Value>) -> Vec<Value> {
    list.retain_mut(strip_directives);
    list
}

/// Removes the members that `$retainKeys` does not list.
fn retain_keys(original: &mut JsonObject, patch: &mut JsonObject) -> Result<(), PatchError> {
    let Some(retained) = patch.remove(RETAIN_KEYS) else { return Ok(()) };
    let format_error = || PatchError::bad_request("invalid patch format of retainKeys");
    let Value::Array(retained) = retained else { return Err(format_error()) };
    let retained: HashSet<_> = retained.iter().filter_map(Value::as_str).collect();
    let named = |(name, value): (&String, &Value)| {
        value.is_null()
            || name.starts_with(DELETE_FROM_PRIMITIVE_LIST)
            || name.starts_with(SET_ELEMENT_ORDER)
            || retained.contains(name.as_str())
    };
    if !patch.iter().all(named) {
        return Err(format_error());
    }
    original.retain(|name, _| retained.contains(name.as_str()));
    Ok(())
}

/// Applies the `$patch` directives among the elements of a patch list. Returns the remaining
/// elements of the original list and of the patch list.
fn apply_element_directives<'a>(
    original: Vec<Value>,
    patch: &'a mut [Value],
    merge_key: &str,
) -> Result<(Vec<Value>, Vec<&'a mut Value>), PatchError> {
    let mut plain = Vec::new();
    let mut deleted = HashSet::new();
    let mut replaces = false;
    for element in patch {
        if element.is_object() && element.get(DIRECTIVE).is_none() {
            plain.push(element);
            continue;
        }
        let Some(object) = element.as_object() else { continue };
        let directive = &object[DIRECTIVE];
        match directive.as_str() {
            Some("delete") => {
                let key = object.get(merge_key).ok_or_else(|| no_merge_key(object, merge_key))?;
                deleted.insert(key);
            }
            Some("replace") => replaces = true,
            Some("merge") => {
                return Err(PatchError::internal(
                    "merging lists cannot yet be specified in the patch",
                ));
            }
            _ => return Err(bad_directive(directive, object)),
        }
    }
    if replaces {
        return Ok((plain.into_iter().map(take_part).collect(), Vec::new()));
    }
    let stays = |element: &Value| !element.get(merge_key).is_some_and(|key| deleted.contains(key));
    Ok((original.into_iter().filter(stays).collect(), plain))
}

/// Returns the values without duplicates. Compat: upstream moves the last value into a duplicate's
/// position. That is visible only if two values that the patch does not name swap places, and the
/// list is reordered afterwards.
fn distinct<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<Value> {
    let mut seen = HashSet::new();
    values.filter(|value| seen.insert(*value)).cloned().collect()
}

/// Returns the Go type that all elements of both lists share, or an error if the types differ.
fn element_type(original: &[Value], patch: &[Value]) -> Result<&'static str, PatchError> {
    let mut all = original.iter().chain(patch);
    let first = all.next().map(go_type).unwrap_or_default();
    if first == go_type(&Value::Array(Vec::new())) {
        return Err(PatchError::unprocessable("lists of lists are not supported"));
    }
    if all.any(|value| go_type(value) != first) {
        let lists = [original, patch].map(|list| go_text(&Value::Array(list.to_vec())));
        return Err(PatchError::internal(format!(
            "list element types are not identical: [{}]",
            lists.join(" ")
        )));
    }
    Ok(first)
}

/// Checks that the `$setElementOrder` list contains the elements of the patch list in the same
/// order.
fn check_order(
    change: &[Value],
    wanted: &[Value],
    merge_key: Option<&str>,
) -> Result<(), PatchError> {
    if change.is_empty() || wanted.is_empty() {
        return Ok(());
    }
    let identity = merge_key.map_or(ElementIdentity::Scalar, ElementIdentity::Key);
    let mut wanted_left = wanted.iter();
    for element in change.iter().filter(|element| element.get(DIRECTIVE).is_none()) {
        if let Some(key) = merge_key {
            require_merge_key(std::slice::from_ref(element), key)?;
        }
        let mut found = false;
        for candidate in wanted_left.by_ref() {
            if let Some(key) = merge_key {
                require_merge_key(std::slice::from_ref(candidate), key)?;
            }
            if identity.of(candidate) == identity.of(element) {
                found = true;
                break;
            }
        }
        if !found {
            return Err(PatchError::internal(format!(
                "The order in patch list:\n{}\n doesn't match {SET_ELEMENT_ORDER} list:\n{}\n",
                go_text(&Value::Array(change.to_vec())),
                go_text(&Value::Array(wanted.to_vec())),
            )));
        }
    }
    Ok(())
}

fn require_merge_key(list: &[Value], merge_key: &str) -> Result<(), PatchError> {
    for element in list {
        let Some(object) = element.as_object() else {
            return Err(expected("map[string]interface {}", element));
        };
        if !object.contains_key(merge_key) {
            return Err(no_merge_key(object, merge_key));
        }
    }
    Ok(())
}

fn as_list(value: Value) -> Result<Vec<Value>, PatchError> {
    match value {
        Value::Array(items) => Ok(items),
        other => Err(expected("[]interface {}", &other)),
    }
}
