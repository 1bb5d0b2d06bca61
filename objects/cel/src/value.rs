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

pub(crate) use equality::{compare, equal};
use extension::ExtensionValue;
pub use failure::Failure;
pub(crate) use failure::{EvalResult, explained};
pub use list::List;
pub use map::Map;
pub(crate) use map::{Entries, Key};
pub(crate) use read::{misfit, read};
pub use time::Moment;

/// A value; JSON that it looks at lives for `'a`.
#[derive(Clone, Debug)]
pub enum Value<'a> {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A floating-point number.
    Double(f64),
    /// A text.
    String(Text<'a>),
    /// Bytes.
    Bytes(Arc<[u8]>),
    /// A span of time, in nanoseconds.
    Duration(i64),
    /// A point in time.
    Timestamp(Moment),
    /// A list.
    List(List<'a>),
    /// A map, or an object with named fields.
    Map(Map<'a>),
    /// A value or none.
    Optional(Option<Arc<Value<'a>>>),
    /// A type.
    Type(Type),
    /// A value of Kubernetes' own types: a quantity, an address.
    Extended(ExtensionValue),
}

/// A text: of the JSON, or made by an expression.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// Where it lies.
    Borrowed(&'a str),
    /// Made, shared by all clones.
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
    /// A text that was made.
    #[must_use]
    pub fn text(text: impl Into<Arc<str>>) -> Value<'a> {
        Value::String(Text::Shared(text.into()))
    }

    /// A list that was made.
    #[must_use]
    pub fn list(elements: Vec<Value<'a>>) -> Value<'a> {
        Value::List(List::Made(Arc::new(elements)))
    }

    /// The truth value that it is, if it is one.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    /// The text that it is, if it is one.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    /// This value, as one that might not be there.
    #[must_use]
    pub fn some(self) -> Value<'a> {
        Value::Optional(Some(Arc::new(self)))
    }

    /// The type that `type(x)` gives.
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

    /// What `size()` would say, 1 for what has no size: costs are computed by it.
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

/// As messages show it.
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

/// A double as Go prints it with `%g`: exponents below -4 are written, and those from `written` on.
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
