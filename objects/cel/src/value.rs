//! The values of expressions. JSON is borrowed and never copied whole; computed values are shared,
//! so clones are cheap.

pub(crate) mod build;
mod equality;
pub(crate) mod extension;
mod failure;
mod list;
mod map;
mod read;
pub(crate) mod time;

use std::fmt;
use std::sync::Arc;

use crate::types::Type;

pub(crate) use equality::{compare, equal, key_fields};
use extension::ExtensionValue;
pub use failure::Failure;
pub(crate) use failure::{EvalResult, add_overload_detail};
pub use list::List;
pub use map::Map;
pub(crate) use map::{Entries, Key};
pub(crate) use read::{read, schema_mismatch};
pub use time::Moment;

/// A CEL value. It may borrow JSON that lives for `'a`.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// The `null` value.
    Null,
    /// A boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A floating-point number.
    Double(f64),
    /// A Unicode string.
    String(Text<'a>),
    /// A byte string.
    Bytes(Arc<[u8]>),
    /// A span of time, in nanoseconds.
    Duration(i64),
    /// A point in time.
    Timestamp(Moment),
    /// A list.
    List(List<'a>),
    /// A map, or an object with named fields.
    Map(Map<'a>),
    /// An optional value, which may be empty.
    Optional(Option<Arc<Value<'a>>>),
    /// A type used as a value, such as the result of `type(x)`.
    Type(Type),
    /// A value of a type that Kubernetes adds, such as a quantity or an IP address.
    Extended(ExtensionValue),
}

/// A string, either borrowed from JSON or computed by an expression.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// A string borrowed from the JSON input or from the program.
    Borrowed(&'a str),
    /// A computed string, shared by all clones.
    Shared(Arc<str>),
}

impl std::ops::Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Text::Borrowed(text) => text,
            Text::Shared(text) => text,
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Text<'_> {}

impl PartialOrd for Text<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (**self).cmp(other)
    }
}

impl<'a> Value<'a> {
    /// Creates a string value that owns its text.
    #[must_use]
    pub fn text(text: impl Into<Arc<str>>) -> Value<'a> {
        Value::String(Text::Shared(text.into()))
    }

    /// Creates a list value from its elements.
    #[must_use]
    pub fn list(elements: Vec<Value<'a>>) -> Value<'a> {
        Value::List(List::Made(Arc::new(elements)))
    }

    /// Returns the value if it is a boolean.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    /// Returns the value if it is a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    /// Wraps this value in a CEL optional.
    #[must_use]
    pub fn some(self) -> Value<'a> {
        Value::Optional(Some(Arc::new(self)))
    }

    /// Returns the type of the value, as `type(x)` does.
    #[must_use]
    pub fn type_of(&self) -> Type {
        match self {
            Value::Null => Type::Null,
            Value::Bool(_) => Type::Bool,
            Value::Int(_) => Type::Int,
            Value::Uint(_) => Type::Uint,
            Value::Double(_) => Type::Double,
            Value::String(_) => Type::String,
            Value::Bytes(_) => Type::Bytes,
            Value::Duration(_) => Type::Duration,
            Value::Timestamp(_) => Type::Timestamp,
            Value::List(_) => Type::list(Type::Dyn),
            Value::Map(map) => match map.object_name() {
                Some(name) => Type::object(name),
                None => Type::map(Type::Dyn, Type::Dyn),
            },
            Value::Optional(_) => Type::optional(Type::Dyn),
            Value::Type(_) => Type::Type(None),
            Value::Extended(extended) => extended.type_of(),
        }
    }

    /// Returns the size from which costs are computed: the result of `size()`, or 1 for a value
    /// without a size.
    pub(crate) fn cost_size(&self) -> u64 {
        match self {
            Value::String(text) => text.chars().count() as u64,
            Value::Bytes(bytes) => bytes.len() as u64,
            Value::List(list) => list.len() as u64,
            Value::Map(map) => map.len() as u64,
            Value::Optional(Some(inner)) => inner.cost_size(),
            Value::Extended(extended) => extended.cost_size(),
            _ => 1,
        }
    }
}

/// Formats the value as error messages show it.
impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("null"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Int(value) => write!(f, "{value}"),
            Value::Uint(value) => write!(f, "{value}"),
            Value::Double(value) => f.write_str(&double_text(*value, 21)),
            Value::String(text) => f.write_str(text),
            Value::Type(named) => f.write_str(named.runtime_name()),
            Value::Duration(nanos) => f.write_str(&time::duration_text(*nanos)),
            Value::Timestamp(moment) => f.write_str(&time::moment_text(moment)),
            other => f.write_str(other.type_of().runtime_name()),
        }
    }
}

/// Formats a double like Go's `%g`: in scientific notation if the exponent is below -4 or at least
/// `written`.
pub(crate) fn double_text(value: f64, written: i32) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..written).contains(&exponent) || value == 0.0 {
        return format!("{value}");
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:02}", exponent.unsigned_abs())
}
