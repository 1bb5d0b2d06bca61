//! Field paths within an object or a schema, for error messages.
//!
//! Invariant: traversal does not allocate; a path is converted to text only when there is an error.

use std::fmt::Write as _;

/// The maximum number of bytes of a field name that a path displays. Every error below a field
/// repeats its name.
const NAME_BYTES_MAX: usize = 1024;

/// A field path, stored as a chain of references to its parent paths.
#[derive(Clone, Copy, Debug)]
pub enum SchemaPath<'a> {
    /// The start of the path; empty for the object itself.
    Root(&'a str),
    /// A field name, or several names joined by dots.
    Field(&'a SchemaPath<'a>, &'a str),
    /// An element of a list.
    Index(&'a SchemaPath<'a>, usize),
    /// A map key, displayed in brackets.
    Key(&'a SchemaPath<'a>, &'a str),
}

impl<'a> SchemaPath<'a> {
    /// Returns this path extended by a field name.
    #[must_use]
    pub fn field(&'a self, name: &'a str) -> Self {
        Self::Field(self, name)
    }

    /// Returns this path extended by a list index.
    #[must_use]
    pub fn index(&'a self, index: usize) -> Self {
        Self::Index(self, index)
    }

    /// Returns this path extended by a map key.
    #[must_use]
    pub fn key(&'a self, key: &'a str) -> Self {
        Self::Key(self, key)
    }

    /// Formats the path as Kubernetes does: `spec.parts[0].name`.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, text: &mut String) {
        match self {
            Self::Root(name) => text.push_str(name),
            Self::Field(parent, name) => {
                parent.write(text);
                if !text.is_empty() {
                    text.push('.');
                }
                push_name(text, name);
            }
            Self::Index(parent, index) => {
                parent.write(text);
                write!(text, "[{index}]").expect("writing to a string cannot fail");
            }
            Self::Key(parent, key) => {
                parent.write(text);
                text.push('[');
                push_name(text, key);
                text.push(']');
            }
        }
    }
}

fn push_name(text: &mut String, name: &str) {
    text.push_str(&name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    if name.len() > NAME_BYTES_MAX {
        text.push_str("...");
    }
}
