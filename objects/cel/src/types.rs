//! The types of the language, as declarations and messages write them.

use std::fmt;
use std::sync::Arc;

/// A type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// Any value: checked when it is evaluated.
    Dyn,
    /// What has no type since something is wrong with it; the problem is noted already.
    Error,
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool,
    /// A signed integer of 64 bits.
    Int,
    /// An unsigned integer of 64 bits.
    Uint,
    /// A floating-point number of 64 bits.
    Double,
    /// A text.
    String,
    /// Bytes.
    Bytes,
    /// A span of time.
    Duration,
    /// A point in time.
    Timestamp,
    /// A list of one type.
    List(Arc<Type>),
    /// A map from one type to another.
    Map(Arc<(Type, Type)>),
    /// A value with fields or methods of its own, by the name of its type.
    Object(Arc<str>),
    /// A value that may be there or not.
    Optional(Arc<Type>),
    /// What `type(x)` is, with the type that it names where that is known.
    Type(Option<Arc<Type>>),
    /// A type that a declaration leaves open: `<A>`.
    Open(Arc<str>),
    /// An open type of one call, by its number.
    Variable(u32),
}

impl Type {
    /// A list of these.
    #[must_use]
    pub fn list(element: Type) -> Type {
        Type::List(Arc::new(element))
    }

    /// A map from these to those.
    #[must_use]
    pub fn map(key: Type, value: Type) -> Type {
        Type::Map(Arc::new((key, value)))
    }

    /// One of these or none.
    #[must_use]
    pub fn optional(inner: Type) -> Type {
        Type::Optional(Arc::new(inner))
    }

    /// An object, by the name of its type.
    #[must_use]
    pub fn object(name: &str) -> Type {
        Type::Object(name.into())
    }

    /// Whether a value of the type has one size, whatever it is.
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

    pub(crate) fn is_open(&self) -> bool {
        matches!(self, Type::Open(_) | Type::Variable(_))
    }

    /// The types that it is made of.
    pub(crate) fn parts(&self) -> Vec<&Type> {
        match self {
            Type::List(inner) | Type::Optional(inner) | Type::Type(Some(inner)) => vec![inner],
            Type::Map(entry) => vec![&entry.0, &entry.1],
            _ => Vec::new(),
        }
    }

    /// The same with other parts, in the order of [`Type::parts`].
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

    /// What `string(type(x))` and errors of the evaluation call it.
    pub(crate) fn runtime_name(&self) -> &str {
        match self {
            Type::Dyn => "dyn",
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

/// The types of a call as messages show them: `list(int).(int, string)`.
pub(crate) fn shown_signature(args: &[Type], is_method: bool) -> String {
    let (target, args) = args.split_at(usize::from(is_method));
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let target = target.first().map(|target| format!("{target}.")).unwrap_or_default();
    format!("{target}({})", args.join(", "))
}
