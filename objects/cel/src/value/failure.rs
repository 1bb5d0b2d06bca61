//! The errors of an evaluation, with the messages of cel-go.

use super::Value;

/// What a step gives.
pub(crate) type EvalResult<'a> = Result<Value<'a>, Failure>;

/// Why an evaluation has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The expression has no value for these variables; the words are those of cel-go.
    #[error("{0}")]
    Error(String),
    /// It cost more than it may.
    #[error("operation cancelled: actual cost limit exceeded")]
    TooExpensive,
}

impl Failure {
    pub(crate) fn error(message: impl Into<String>) -> Failure {
        Failure::Error(message.into())
    }

    pub(crate) fn no_overload() -> Failure {
        Failure::error("no such overload")
    }
}

/// The error of a function with its name and its arguments, where cel-go names them.
pub(crate) fn explained(error: Failure, function: &str, values: &[Value<'_>]) -> Failure {
    if error != Failure::no_overload() {
        return error;
    }
    let is_order = matches!(function, "_<_" | "_<=_" | "_>_" | "_>=_");
    let is_arithmetic = matches!(function, "_+_" | "_-_" | "_*_" | "_/_" | "_%_" | "-_");
    match function {
        "size" | "sort" => Failure::error(format!("no such overload: {function}")),
        _ if is_order || is_arithmetic => {
            // The first operand decides: one that can never do it is named with the operator.
            let never = match values.first() {
                Some(Value::List(_)) => is_order,
                Some(Value::Bool(_)) => is_arithmetic,
                Some(Value::Null | Value::Map(_) | Value::Type(_) | Value::Extended(_)) => true,
                _ => false,
            };
            if never { Failure::error(format!("no such overload: {function}")) } else { error }
        }
        "!_" | "@in" | "matches" | "contains" | "startsWith" | "endsWith" | "find" | "findAll"
        | "containsIP" => error,
        _ => {
            let types: Vec<String> =
                values.iter().map(|value| value.type_of().runtime_name().to_owned()).collect();
            Failure::error(format!("no such overload: {function}({})", types.join(", ")))
        }
    }
}
