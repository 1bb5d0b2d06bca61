//! The errors of an evaluation, with the messages of cel-go.

use super::Value;

/// The result of evaluating a plan node.
pub(crate) type EvalResult<'a> = Result<Value<'a>, Failure>;

/// The reason why an evaluation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A function or operator was applied to values of types that it does not accept.
    #[error("no such overload")]
    NoOverload,
    /// The same as [`Failure::NoOverload`], with the name or the signature of the function.
    #[error("no such overload: {0}")]
    NoOverloadFor(Box<str>),
    /// A map or an object does not have this key.
    #[error("no such key: {0}")]
    NoSuchKey(Box<str>),
    /// The expression failed in another way for these variable values. The message is cel-go's.
    #[error("{0}")]
    Error(String),
    /// The evaluation exceeded its cost limit.
    #[error("operation cancelled: actual cost limit exceeded")]
    TooExpensive,
}

impl Failure {
    pub(crate) fn error(message: impl Into<String>) -> Failure {
        Failure::Error(message.into())
    }
}

/// Adds the function name and argument types to a `no such overload` error, in the cases where
/// cel-go does.
pub(crate) fn add_overload_detail(error: Failure, function: &str, values: &[Value<'_>]) -> Failure {
    if error != Failure::NoOverload {
        return error;
    }
    let is_order = matches!(function, "_<_" | "_<=_" | "_>_" | "_>=_");
    let is_arithmetic = matches!(function, "_+_" | "_-_" | "_*_" | "_/_" | "_%_" | "-_");
    match function {
        "size" | "sort" => Failure::NoOverloadFor(function.into()),
        _ if is_order || is_arithmetic => {
            // The error names the operator only if the first operand's type never supports it.
            let never = match values.first() {
                Some(Value::List(_)) => is_order,
                Some(Value::Bool(_)) => is_arithmetic,
                Some(Value::Null | Value::Map(_) | Value::Type(_) | Value::Extended(_)) => true,
                _ => false,
            };
            if never { Failure::NoOverloadFor(function.into()) } else { error }
        }
        "!_" | "@in" | "matches" | "contains" | "startsWith" | "endsWith" | "find" | "findAll"
        | "containsIP" => error,
        _ => {
            let types: Vec<String> =
                values.iter().map(|value| value.type_of().runtime_name().to_owned()).collect();
            Failure::NoOverloadFor(format!("{function}({})", types.join(", ")).into())
        }
    }
}
