//! Finds misspelt field paths. An absent field reads as its zero value, so a misspelt path would
//! turn a rule off without an error.
//!
//! In a debug build, a path panics if no type of the schema has one of its names. A test that also
//! gives the type of the object gets a panic for a name that this very type lacks. A release build
//! checks nothing.
//!
//! Invariant: a client cannot cause the panic, because a checked path is a `&'static str`.

use std::collections::HashSet;
use std::sync::LazyLock;

use schema::types::{Schema, Shape, TypeId};

/// The information that the schema has about a place in an object. It has no size in release
/// builds.
#[derive(Clone, Copy)]
pub(super) struct FieldCheck([Expected; cfg!(debug_assertions) as usize]);

#[derive(Clone, Copy)]
enum Expected {
    /// A value that the schema does not describe.
    Anything,
    /// A value of some built-in type.
    BuiltIn,
    Struct(TypeId),
    /// A list, a map or a scalar.
    Other(&'static Shape),
}

impl FieldCheck {
    /// Accepts all names.
    pub(super) const NONE: Self = Self([Expected::Anything; _]);
    /// Accepts the field names of all built-in types.
    pub(super) const BUILT_IN: Self = Self([Expected::BuiltIn; _]);

    /// Accepts the fields of one built-in type.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn of_type(id: TypeId) -> Self {
        Self([Expected::Struct(id); _])
    }

    /// Checks a path of names joined by dots, and returns the check for the place that it names.
    #[inline]
    #[track_caller]
    pub(super) fn field(mut self, path: &'static str) -> Self {
        for expected in &mut self.0 {
            for name in path.split('.') {
                *expected = expected.field(name);
            }
        }
        self
    }

    /// Returns the check for an element of the list or map at this place.
    #[inline]
    pub(super) fn element(self) -> Self {
        Self(self.0.map(|expected| match expected {
            Expected::Anything => expected,
            Expected::Other(shape) => shape.element().map_or(Expected::BuiltIn, Expected::of),
            Expected::BuiltIn | Expected::Struct(_) => Expected::BuiltIn,
        }))
    }
}

impl Expected {
    fn of(shape: &'static Shape) -> Self {
        match shape {
            Shape::Object(id) | Shape::SchemaOr(id, _) => Self::Struct(*id),
            Shape::Raw(_) => Self::BuiltIn,
            other => Self::Other(other),
        }
    }

    #[track_caller]
    fn field(self, name: &str) -> Self {
        match self {
            Self::Anything => self,
            Self::BuiltIn => {
                assert!(FIELD_NAMES.contains(name), "no type has a field {name:?}");
                self
            }
            Self::Struct(id) => {
                let owner = Schema::builtin().get(id);
                let Some(field) = owner.field(name) else {
                    panic!("{} has no field {name:?}", owner.name);
                };
                Self::of(&field.shape)
            }
            // A path may end in a key of a map, as `resources.requests.storage` does.
            Self::Other(Shape::Map(element)) => Self::of(element),
            Self::Other(shape) => panic!("{shape:?} has no field {name:?}"),
        }
    }
}

static FIELD_NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let fields = Schema::builtin().types().flat_map(|(_, owner)| &owner.fields);
    fields.map(|field| field.json.as_str()).collect()
});

/// Splits a path of field names at its dots. In a debug build it panics on an unknown name.
#[inline]
#[track_caller]
pub(crate) fn split(path: &'static str) -> impl Iterator<Item = &'static str> {
    FieldCheck::BUILT_IN.field(path);
    path.split('.')
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::validation::at::At;
    use crate::validation::edit;

    #[test]
    #[should_panic(expected = "no type has a field \"selektor\"")]
    fn a_misspelt_path_panics() {
        At::root(&json!({})).has("spec.selektor");
    }

    #[test]
    #[should_panic(expected = "no type has a field \"nmae\"")]
    fn a_misspelt_path_of_an_edit_panics() {
        edit::find(&mut json!({}), "metadata.nmae");
    }

    #[test]
    #[should_panic(expected = "core/v1.Container has no field \"replicas\"")]
    fn accessing_a_field_that_the_given_type_lacks_panics() {
        let pod = Schema::builtin().kind("", "v1", "Pod").expect("a built-in kind");
        At::of_type(&json!({}), pod).at("spec.containers").index(0).at("replicas");
    }

    #[test]
    fn keys_and_names_for_messages_are_not_checked() {
        let object = json!({"metadata": {"labels": {"anything": "1"}}});
        let root = At::root(&object);
        assert_eq!(root.at("metadata.labels").key("anything").text(), "1");
        assert_eq!(root.reported_as("status.Phase").path(), "status.Phase");
        assert!(!At::without_schema(&object).has("anything"));
    }
}
