//! A place in an object or in a schema, as refusals name it.
//!
//! Invariant: walking costs no allocation; the path becomes text only when something is wrong.

use std::fmt::Write as _;

/// The most bytes that a path shows of one name. Each fault below a name repeats it.
const NAME_BYTES_MAX: usize = 1024;

/// A path, chained to its beginning by references.
#[derive(Clone, Copy, Debug)]
pub enum SchemaPath<'a> {
    /// The beginning; empty for the object itself.
    Root(&'a str),
    /// A member, or several joined by dots.
    Field(&'a SchemaPath<'a>, &'a str),
    /// An element of a list.
    Index(&'a SchemaPath<'a>, usize),
    /// An entry of a map, in brackets.
    Key(&'a SchemaPath<'a>, &'a str),
}

impl<'a> SchemaPath<'a> {
    /// A member of what stands here.
    #[must_use]
    pub fn field(&'a self, name: &'a str) -> Self {
        Self::Field(self, name)
    }

    /// An element of the list here.
    #[must_use]
    pub fn index(&'a self, index: usize) -> Self {
        Self::Index(self, index)
    }

    /// An entry of the map here.
    #[must_use]
    pub fn key(&'a self, key: &'a str) -> Self {
        Self::Key(self, key)
    }

    /// The path as Kubernetes writes it: `spec.parts[0].name`.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, text: &mut String) {
        match self {
            Self::Root(name) => text.push_str(name),
            Self::Field(above, name) => {
                above.write(text);
                if !text.is_empty() {
                    text.push('.');
                }
                push_name(text, name);
            }
            Self::Index(above, index) => {
                above.write(text);
                write!(text, "[{index}]").expect("a string takes any text");
            }
            Self::Key(above, key) => {
                above.write(text);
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
