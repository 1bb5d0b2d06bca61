//! Computes the fields that differ between two states of an object.

use std::collections::BTreeMap;

use serde_json::Map;

use super::element::{self, UnnamedElement};
use super::layout::{Layout, LayoutForm};
use super::set::{FieldSet, Mask};
use crate::Value;

/// The fields that differ between two states of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The fields that only the old state has.
    pub removed: FieldSet,
    /// The fields whose value changed.
    pub modified: FieldSet,
    /// The fields that only the new state has.
    pub added: FieldSet,
}

/// The change to a field itself, as opposed to the fields nested in it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldMembership {
    Same,
    Removed,
    Modified,
    Added,
}

impl Changes {
    /// Returns whether no field differs.
    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.modified.is_empty() && self.added.is_empty()
    }

    /// Drops the changes to fields that the mask excludes.
    pub fn keep(&mut self, mask: Mask) {
        for set in [&mut self.removed, &mut self.modified, &mut self.added] {
            set.keep(mask);
        }
    }

    fn put(&mut self, name: String, membership: FieldMembership, inner: Changes) {
        for (set, inner, own) in [
            (&mut self.removed, inner.removed, FieldMembership::Removed),
            (&mut self.modified, inner.modified, FieldMembership::Modified),
            (&mut self.added, inner.added, FieldMembership::Added),
        ] {
            if membership == own || !inner.is_empty() {
                set.put(name.clone(), membership == own, inner);
            }
        }
    }

    fn put_removed(&mut self, name: String, inner: FieldSet) {
        self.removed.put(name, true, inner);
    }

    fn put_added(&mut self, name: String, inner: FieldSet) {
        self.added.put(name, true, inner);
    }
}

/// Returns the fields that differ between two objects of the same layout.
///
/// *Errors*: a list has an element that cannot be distinguished from the others.
pub fn changes(layout: Layout<'_>, old: &Value, new: &Value) -> Result<Changes, UnnamedElement> {
    compare(layout, old, new).map(|(_, changes)| changes)
}

fn compare(
    layout: Layout<'_>,
    old: &Value,
    new: &Value,
) -> Result<(FieldMembership, Changes), UnnamedElement> {
    if old == new {
        return Ok((FieldMembership::Same, Changes::default()));
    }
    let (before, after) = (layout.form(old), layout.form(new));
    if is_empty(old) && is_empty(new) {
        return Ok((FieldMembership::Modified, Changes::default()));
    }
    match (before, after) {
        (LayoutForm::Whole, LayoutForm::Whole) => {
            Ok((FieldMembership::Modified, Changes::default()))
        }
        (LayoutForm::Members, LayoutForm::Members) => {
            Ok((FieldMembership::Same, compare_members(layout, old, new)?))
        }
        // Where no type is known, null counts as an object without members.
        (LayoutForm::Members, _) | (_, LayoutForm::Members) if old.is_null() || new.is_null() => {
            Ok((FieldMembership::Same, compare_members(layout, old, new)?))
        }
        (before, after) if before == after => {
            Ok((FieldMembership::Same, compare_items(layout, after, old, new)?))
        }
        // The value has changed its type, so all nested fields are replaced.
        _ => {
            let (removed, added) = (nested_fields(layout, old)?, nested_fields(layout, new)?);
            Ok((FieldMembership::Modified, Changes { removed, added, ..Changes::default() }))
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => false,
    }
}

fn compare_members(
    layout: Layout<'_>,
    old: &Value,
    new: &Value,
) -> Result<Changes, UnnamedElement> {
    let none = Map::new();
    let (old, new) = (old.as_object().unwrap_or(&none), new.as_object().unwrap_or(&none));
    let mut found = Changes::default();
    for (name, value) in new {
        let Some((inside, _)) = layout.member(name) else { continue };
        match old.get(name) {
            Some(before) if before == value => {}
            Some(before) => {
                let (membership, inner) = compare(inside, before, value)?;
                found.put(element::member(name), membership, inner);
            }
            None => found.put_added(element::member(name), nested_fields(inside, value)?),
        }
    }
    for (name, value) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
        let Some((inside, _)) = layout.member(name) else { continue };
        found.put_removed(element::member(name), nested_fields(inside, value)?);
    }
    Ok(found)
}

/// The elements of a list by name. Each entry has the first element of that name and any
/// duplicates.
pub(super) type ElementsByName<'v> = BTreeMap<String, (&'v Value, Vec<&'v Value>)>;

pub(super) fn by_name<'v>(
    layout: Layout<'_>,
    form: LayoutForm<'_>,
    list: &'v Value,
) -> Result<ElementsByName<'v>, UnnamedElement> {
    let mut named = ElementsByName::new();
    for (index, item) in list.as_array().into_iter().flatten().enumerate() {
        let name = element::item_name(layout, form, item).map_err(|UnnamedElement(reason)| {
            UnnamedElement(format!("element {index}: {reason}"))
        })?;
        named
            .entry(name)
            .and_modify(|(_, duplicates): &mut (&Value, Vec<&Value>)| duplicates.push(item))
            .or_insert((item, Vec::new()));
    }
    Ok(named)
}

fn compare_items(
    layout: Layout<'_>,
    form: LayoutForm<'_>,
    old: &Value,
    new: &Value,
) -> Result<Changes, UnnamedElement> {
    let mut old = by_name(layout, form, old)?;
    let element = layout.element();
    let mut found = Changes::default();
    for (name, (item, duplicates)) in by_name(layout, form, new)? {
        match old.remove(&name) {
            None if duplicates.is_empty() => found.put_added(name, nested_fields(element, item)?),
            None => found.put_added(name, FieldSet::default()),
            Some((before, old_duplicates)) => {
                match (old_duplicates.is_empty(), duplicates.is_empty()) {
                    (true, true) => {
                        let (membership, inner) = compare(element, before, item)?;
                        found.put(name, membership, inner);
                    }
                    (false, false) if before == item && old_duplicates == duplicates => {}
                    (false, false) => {
                        found.put(name, FieldMembership::Modified, Changes::default())
                    }
                    // A duplicated element counts as a single field without nested fields.
                    (false, true) => {
                        found.put_removed(name.clone(), FieldSet::default());
                        found.put_added(name, nested_fields(element, item)?);
                    }
                    (true, false) => {
                        found.put_removed(name.clone(), nested_fields(element, before)?);
                        found.put_added(name, FieldSet::default());
                    }
                }
            }
        }
    }
    for (name, (item, duplicates)) in old {
        let inner =
            if duplicates.is_empty() { nested_fields(element, item)? } else { FieldSet::default() };
        found.put_removed(name, inner);
    }
    Ok(found)
}

/// Returns all fields nested in a value that exists in only one of the two states.
fn nested_fields(layout: Layout<'_>, value: &Value) -> Result<FieldSet, UnnamedElement> {
    let mut all = FieldSet::default();
    match (layout.form(value), value) {
        (LayoutForm::Members, Value::Object(members)) => {
            for (name, value) in members {
                if let Some((inside, _)) = layout.member(name) {
                    all.put(element::member(name), true, nested_fields(inside, value)?);
                }
            }
        }
        (form @ (LayoutForm::Set | LayoutForm::Keyed(_)), Value::Array(_)) => {
            for (name, (item, duplicates)) in by_name(layout, form, value)? {
                let is_one = duplicates.is_empty();
                let inner = if is_one {
                    nested_fields(layout.element(), item)?
                } else {
                    FieldSet::default()
                };
                all.put(name, true, inner);
            }
        }
        _ => {}
    }
    Ok(all)
}
