//! A set of fields in the `FieldsV1` format: a JSON object that maps each field name to the set of
//! its nested fields.
//!
//! A field that is itself in the set has an empty object, or a member `.` next to its nested
//! fields. A set is therefore stored, returned and compared without conversion, and unchanged
//! entries cost nothing.
//!
//! Invariant: a field has an entry only if the field or a nested field is in the set.

use serde_json::Map;

use super::element::{self, FieldSetError};
use crate::Value;

/// The key in a field's object which marks that the field itself is in the set too.
const SELF: &str = ".";

/// A set of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet(Map<String, Value>);

/// A filter for the fields that a write may own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mask(&'static [&'static str]);

impl Mask {
    /// Allows all fields except these paths and their nested fields. A path has the form
    /// `spec.replicas`.
    pub const fn without(paths: &'static [&'static str]) -> Self {
        Self(paths)
    }
}

impl FieldSet {
    /// Parses a field set that a client wrote.
    ///
    /// *Errors*: the value is not a valid field set.
    pub fn read(fields: &Value) -> Result<Self, FieldSetError> {
        let Value::Object(members) = fields else {
            return if fields.is_null() {
                Ok(Self::default())
            } else {
                Err(FieldSetError::NotAnObject)
            };
        };
        let mut set = Map::new();
        for (name, inner) in members.iter().filter(|(name, _)| *name != SELF) {
            let Some(name) = element::canonical(name)? else { continue };
            let is_member = is_member(inner);
            set.insert(name, node(is_member, Self::read(inner)?.0));
        }
        Ok(Self(set))
    }

    /// Wraps a field set that this module wrote, without validating it.
    pub fn from_trusted(fields: Value) -> Self {
        match fields {
            Value::Object(members) => Self(members),
            _ => Self::default(),
        }
    }

    /// Returns the set in its stored form.
    pub fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    /// Returns whether the set has no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Inserts a field by name, together with its nested fields.
    pub(super) fn put(&mut self, name: String, is_member: bool, inner: FieldSet) {
        if !is_member && inner.is_empty() {
            return;
        }
        match self.0.get_mut(&name) {
            None => {
                self.0.insert(name, node(is_member, inner.0));
            }
            Some(existing) => unite_nodes(existing, &node(is_member, inner.0)),
        }
    }

    /// Returns the node for the whole object, whose children are the set's top-level fields.
    pub(super) fn root(&self) -> SetNode<'_> {
        SetNode(&self.0)
    }

    /// Returns whether a field is in the set. The path consists of member names: `["spec",
    /// "replicas"]`.
    pub fn has(&self, path: &[&str]) -> bool {
        let Some((last, before)) = path.split_last() else { return false };
        let mut members = &self.0;
        for name in before {
            let Some(inner) = members.get(&element::member(name)).and_then(Value::as_object) else {
                return false;
            };
            members = inner;
        }
        members.get(&element::member(last)).is_some_and(is_member)
    }

    /// Returns a set that contains only the field at `path`.
    #[must_use]
    pub fn from_path(path: &[&str]) -> Self {
        path.iter().rev().enumerate().fold(Self::default(), |inner, (depth, name)| {
            let mut set = Self::default();
            set.put(element::member(name), depth == 0, inner);
            set
        })
    }

    /// Adds the fields of another set.
    pub fn add(&mut self, other: &FieldSet) {
        for (name, inner) in &other.0 {
            match self.0.get_mut(name) {
                Some(existing) => unite_nodes(existing, inner),
                None => {
                    self.0.insert(name.clone(), inner.clone());
                }
            }
        }
    }

    /// Removes the fields of another set. Their nested fields stay unless the other set has them
    /// too.
    pub fn take(&mut self, other: &FieldSet) {
        take(&mut self.0, &other.0);
    }

    /// Returns the fields that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &FieldSet) -> FieldSet {
        Self(shared(&self.0, &other.0))
    }

    /// Keeps only the fields that the mask allows.
    pub fn keep(&mut self, mask: Mask) {
        for path in mask.0 {
            let path: Vec<&str> = path.split('.').collect();
            remove_subtree(&mut self.0, &path);
        }
    }

    /// Returns the paths of all fields as they appear in error messages:
    /// `.spec.containers[name="c"].image`. The fields of one level come before their nested fields.
    /// The list ends when its text has used up `bytes_left`.
    pub fn paths(&self, bytes_left: &mut usize) -> Vec<String> {
        let mut paths = Vec::new();
        collect_paths(&self.0, "", &mut paths, bytes_left);
        paths
    }
}

/// A field of a set.
#[derive(Clone, Copy, Debug)]
pub(super) struct SetNode<'a>(&'a Map<String, Value>);

impl<'a> SetNode<'a> {
    /// Returns the nested fields with their names.
    pub(super) fn nodes(self) -> impl Iterator<Item = (&'a str, SetNode<'a>)> {
        let inner = self.0.iter().filter(|(name, _)| *name != SELF);
        inner.filter_map(|(name, value)| Some((name.as_str(), SetNode(value.as_object()?))))
    }

    /// Returns a nested field by name.
    pub(super) fn node(self, name: &str) -> Option<SetNode<'a>> {
        self.0.get(name)?.as_object().map(SetNode)
    }

    /// Returns whether the field itself is in the set.
    pub(super) fn is_member(self) -> bool {
        self.0.is_empty() || self.0.contains_key(SELF)
    }

    /// Returns whether any nested field is in the set.
    pub(super) fn has_inner(self) -> bool {
        self.0.keys().any(|name| name != SELF)
    }
}

fn is_member(node: &Value) -> bool {
    node.as_object().is_none_or(|members| SetNode(members).is_member())
}

fn node(is_member: bool, mut inner: Map<String, Value>) -> Value {
    if is_member && !inner.is_empty() {
        inner.insert(SELF.to_owned(), Value::Object(Map::new()));
    }
    Value::Object(inner)
}

fn unite_nodes(existing: &mut Value, other: &Value) {
    let is_member = is_member(existing) || is_member(other);
    let (Value::Object(existing), Value::Object(other)) = (existing, other) else { return };
    existing.remove(SELF);
    for (name, inner) in other.iter().filter(|(name, _)| *name != SELF) {
        match existing.get_mut(name) {
            Some(existing) => unite_nodes(existing, inner),
            None => {
                existing.insert(name.clone(), inner.clone());
            }
        }
    }
    if is_member && !existing.is_empty() {
        existing.insert(SELF.to_owned(), Value::Object(Map::new()));
    }
}

fn take(from: &mut Map<String, Value>, other: &Map<String, Value>) {
    // Iterate over the smaller set, because one large set is subtracted from the small sets of many
    // owners.
    let named: Vec<(&String, &Value)> = if from.len() < other.len() {
        from.keys().filter_map(|name| other.get_key_value(name)).collect()
    } else {
        other.iter().collect()
    };
    for (name, gone) in named.into_iter().filter(|(name, _)| *name != SELF) {
        let Some(Value::Object(existing)) = from.get_mut(name) else { continue };
        let Value::Object(gone) = gone else { continue };
        let stays = SetNode(existing).is_member() && !SetNode(gone).is_member();
        existing.remove(SELF);
        take(existing, gone);
        match (existing.is_empty(), stays) {
            (true, false) => {
                from.remove(name);
            }
            (false, true) => {
                existing.insert(SELF.to_owned(), Value::Object(Map::new()));
            }
            _ => {}
        }
    }
}

fn shared(one: &Map<String, Value>, other: &Map<String, Value>) -> Map<String, Value> {
    let mut both = Map::new();
    for (name, inner) in one.iter().filter(|(name, _)| *name != SELF) {
        let (Value::Object(inner), Some(Value::Object(others))) = (inner, other.get(name)) else {
            continue;
        };
        let is_member = SetNode(inner).is_member() && SetNode(others).is_member();
        let inside = shared(inner, others);
        if is_member || !inside.is_empty() {
            both.insert(name.clone(), node(is_member, inside));
        }
    }
    both
}

/// Removes a field with all its nested fields.
fn remove_subtree(from: &mut Map<String, Value>, path: &[&str]) {
    let Some((first, rest)) = path.split_first() else { return };
    let name = element::member(first);
    if rest.is_empty() {
        from.remove(&name);
        return;
    }
    let Some(Value::Object(existing)) = from.get_mut(&name) else { return };
    let was_member = SetNode(existing).is_member();
    remove_subtree(existing, rest);
    if existing.is_empty() && !was_member {
        from.remove(&name);
    } else if existing.len() == 1 {
        existing.remove(SELF);
    }
}

fn collect_paths(
    fields: &Map<String, Value>,
    before: &str,
    paths: &mut Vec<String>,
    left: &mut usize,
) {
    let named = || fields.iter().filter(|(name, _)| *name != SELF);
    for (name, _) in named().filter(|(_, inner)| is_member(inner)) {
        if *left == 0 {
            return;
        }
        let path = format!("{before}{}", element::in_path(name));
        *left = left.saturating_sub(path.len());
        paths.push(path);
    }
    for (name, inner) in named() {
        if let Some(inner) = inner.as_object().filter(|inner| !inner.is_empty() && *left > 0) {
            collect_paths(inner, &format!("{before}{}", element::in_path(name)), paths, left);
        }
    }
}
