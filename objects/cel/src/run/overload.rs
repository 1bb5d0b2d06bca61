//! Errors for calls with mismatched arguments: cel-go has three forms.

use crate::program::Failure;
use crate::value::Value;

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

/// What cel-go calls a value that it cannot loop over.
pub(super) fn go_name(value: &Value<'_>) -> &'static str {
    match value {
        Value::Null => "types.Null",
        Value::Bool(_) => "types.Bool",
        Value::Int(_) => "types.Int",
        Value::Uint(_) => "types.Uint",
        Value::Double(_) => "types.Double",
        Value::String(_) => "types.String",
        Value::Bytes(_) => "types.Bytes",
        Value::Duration(_) => "types.Duration",
        Value::Timestamp(_) => "types.Timestamp",
        Value::Optional(_) => "*types.Optional",
        Value::Type(_) => "*types.Type",
        _ => "ref.Val",
    }
}
