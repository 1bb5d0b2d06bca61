//! Computes the field set of a value, and adjusts field sets to the layout of an object.

use super::changes::by_name;
use super::element::{self, UnnamedElement};
use super::layout::{Layout, LayoutForm};
use super::set::{FieldSet, SetNode};
use crate::Value;

/// Returns the fields that an applier owns: its values, list elements and map entries, but not the
/// enclosing structs.
///
/// *Errors*: a list has an element that cannot be distinguished from the others.
pub fn fields_of(layout: Layout<'_>, value: &Value) -> Result<FieldSet, UnnamedElement> {
    collect_fields(layout, value).map(|(_, fields)| fields)
}

/// Returns whether a value is itself a field, and the fields nested in it.
fn collect_fields(layout: Layout<'_>, value: &Value) -> Result<(bool, FieldSet), UnnamedElement> {
    let mut fields = FieldSet::default();
    match (layout.form(value), value) {
        (LayoutForm::Whole, _) => return Ok((true, fields)),
        (LayoutForm::Members, Value::Object(members)) => {
            for (name, value) in members {
                let Some((member, is_declared)) = layout.member(name) else { continue };
                let (is_field, inner) = collect_fields(member, value)?;
                let is_bare = value.is_null() || value.as_object().is_some_and(|it| it.is_empty());
                fields.put(element::member(name), is_field || is_bare || !is_declared, inner);
            }
        }
        (form @ (LayoutForm::Set | LayoutForm::Keyed(_)), Value::Array(_)) => {
            for (name, (item, duplicates)) in by_name(layout, form, value)? {
                let inner = match duplicates.is_empty() {
                    true => collect_fields(layout.element(), item)?.1,
                    false => FieldSet::default(),
                };
                fields.put(name, true, inner);
            }
        }
        _ => {}
    }
    Ok((false, fields))
}

/// Returns the set extended by the declared struct fields that enclose its fields.
#[must_use]
pub fn with_named_fields(layout: Layout<'_>, fields: &FieldSet) -> FieldSet {
    add_named_fields(layout, fields.root())
}

fn add_named_fields(layout: Layout<'_>, fields: SetNode<'_>) -> FieldSet {
    let mut all = FieldSet::default();
    for (name, node) in fields.nodes() {
        let (inside, is_declared) = child_layout(layout, name);
        all.put(name.to_owned(), node.is_member() || is_declared, add_named_fields(inside, node));
    }
    all
}

/// Adapts the set to types that have become atomic: ownership of a part becomes ownership of the
/// whole value. Returns `None` if nothing changes.
#[must_use]
pub fn reconcile_with_schema(layout: Layout<'_>, fields: &FieldSet) -> Option<FieldSet> {
    let root = fields.root();
    has_parts_of_atomic(layout, root).then(|| collapse_atomic(layout, root))
}

/// Returns whether the set contains parts of an atomic value.
fn has_parts_of_atomic(layout: Layout<'_>, fields: SetNode<'_>) -> bool {
    fields.nodes().filter(|(_, node)| node.has_inner()).any(|(name, node)| {
        let (inside, _) = child_layout(layout, name);
        is_atomic(inside) || has_parts_of_atomic(inside, node)
    })
}

fn collapse_atomic(layout: Layout<'_>, fields: SetNode<'_>) -> FieldSet {
    let mut all = FieldSet::default();
    for (name, node) in fields.nodes() {
        let (inside, _) = child_layout(layout, name);
        match node.has_inner() && is_atomic(inside) {
            true => all.put(name.to_owned(), true, FieldSet::default()),
            false => all.put(name.to_owned(), node.is_member(), collapse_atomic(inside, node)),
        }
    }
    all
}

/// Returns whether the layout is an atomic map or list.
fn is_atomic(layout: Layout<'_>) -> bool {
    (layout.is_map() || layout.is_list()) && layout.form(&Value::Null) == LayoutForm::Whole
}

/// Returns the layout for a field name in a set, and whether a type declares the field.
fn child_layout<'s>(layout: Layout<'s>, name: &str) -> (Layout<'s>, bool) {
    match name.strip_prefix("f:") {
        // A field that the type does not know any more is left unchanged.
        Some(member) => layout.member(member).unwrap_or((Layout::Free, false)),
        None => (layout.element(), false),
    }
}
