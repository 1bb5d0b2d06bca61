//! CEL's types, and how declarations and error messages print them.

use std::fmt;
use std::sync::Arc;

/// The type of a CEL expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// The dynamic type: any value, checked at evaluation time.
    Dyn,
    /// `google.protobuf.Any`, the type of a device's attributes. It fits wherever `dyn` does,
    /// except as the range of a comprehension and as an argument of `format`.
    Any,
    /// The type of an invalid expression whose error has already been reported.
    Error,
    /// The type of `null`.
    Null,
    /// The boolean type.
    Bool,
    /// A signed integer of 64 bits.
    Int,
    /// An unsigned integer of 64 bits.
    Uint,
    /// A floating-point number of 64 bits.
    Double,
    /// A Unicode string.
    String,
    /// A byte string.
    Bytes,
    /// A span of time.
    Duration,
    /// A point in time.
    Timestamp,
    /// A list whose elements have the given type.
    List(Arc<Type>),
    /// A map with the given key and value types.
    Map(Arc<(Type, Type)>),
    /// An object with its own fields or methods, identified by its type name.
    Object(Arc<str>),
    /// An optional value of the given type.
    Optional(Arc<Type>),
    /// The type of `type(x)`, with the type that it denotes, if known.
    Type(Option<Arc<Type>>),
    /// A type parameter in a declaration: `<A>`.
    Open(Arc<str>),
    /// A numbered type variable, which stands for a type parameter in one call.
    Variable(u32),
}

impl Type {
    /// Returns the type of a list with this element type.
    #[must_use]
    pub fn list(element: Type) -> Type {
        Type::List(Arc::new(element))
    }

    /// Returns the type of a map with these key and value types.
    #[must_use]
    pub fn map(key: Type, value: Type) -> Type {
        Type::Map(Arc::new((key, value)))
    }

    /// Returns the type of an optional value of type `inner`.
    #[must_use]
    pub fn optional(inner: Type) -> Type {
        Type::Optional(Arc::new(inner))
    }

    /// Returns the object type with this name.
    #[must_use]
    pub fn object(name: &str) -> Type {
        Type::Object(name.into())
    }

    /// Returns whether all values of the type have the same size.
    pub(crate) fn is_scalar(&self) -> bool {
        match self {
            Type::Bool
            | Type::Int
            | Type::Uint
            | Type::Double
            | Type::Duration
            | Type::Timestamp => true,
            Type::Optional(inner) => inner.is_scalar(),
            _ => false,
        }
    }

    /// Returns whether a value's type is known only at evaluation time.
    pub(crate) fn is_dynamic(&self) -> bool {
        matches!(self, Type::Dyn | Type::Any)
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(self, Type::Open(_) | Type::Variable(_))
    }

    /// Returns the component types, such as the key and value types of a map.
    pub(crate) fn parts(&self) -> Vec<&Type> {
        match self {
            Type::List(inner) | Type::Optional(inner) | Type::Type(Some(inner)) => vec![inner],
            Type::Map(entry) => vec![&entry.0, &entry.1],
            _ => Vec::new(),
        }
    }

    /// Returns this type with `change` applied to each component, in the order of [`Type::parts`].
    pub(crate) fn with_parts(&self, mut change: impl FnMut(&Type) -> Type) -> Type {
        match self {
            Type::List(inner) => Type::list(change(inner)),
            Type::Optional(inner) => Type::optional(change(inner)),
            Type::Type(Some(inner)) => Type::Type(Some(Arc::new(change(inner)))),
            Type::Map(entry) => {
                let key = change(&entry.0);
                Type::map(key, change(&entry.1))
            }
            other => other.clone(),
        }
    }

    /// Returns the name that `string(type(x))` and evaluation errors use for this type.
    pub(crate) fn runtime_name(&self) -> &str {
        match self {
            Type::Dyn => "dyn",
            Type::Any => "any",
            Type::Error => "error",
            Type::Null => "null_type",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Duration => "google.protobuf.Duration",
            Type::Timestamp => "google.protobuf.Timestamp",
            Type::List(_) => "list",
            Type::Map(_) => "map",
            Type::Optional(_) => "optional_type",
            Type::Type(_) => "type",
            Type::Object(name) | Type::Open(name) => name,
            Type::Variable(_) => "dyn",
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Error => f.write_str("!error!"),
            Type::Null => f.write_str("null"),
            Type::Duration => f.write_str("duration"),
            Type::Timestamp => f.write_str("timestamp"),
            Type::Variable(number) => write!(f, "_var{number}"),
            _ => {
                f.write_str(self.runtime_name())?;
                let parts: Vec<String> = self.parts().iter().map(ToString::to_string).collect();
                if parts.is_empty() { Ok(()) } else { write!(f, "({})", parts.join(", ")) }
            }
        }
    }
}

/// Formats the argument types of a call for an error message: `list(int).(int, string)`.
pub(crate) fn format_signature(args: &[Type], is_method: bool) -> String {
    let (target, args) = args.split_at(usize::from(is_method));
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let target = target.first().map(|target| format!("{target}.")).unwrap_or_default();
    format!("{target}({})", args.join(", "))
}
