//! The comparison methods of quantities and semantic versions.

use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::{EvalResult, Failure, Value};

/// The comparison methods that several extension types share.
pub(super) const FUNCTIONS: Functions = &[
    ("isGreaterThan", |a| Ok(Value::Bool(ordering(a)?.is_gt()))),
    ("isLessThan", |a| Ok(Value::Bool(ordering(a)?.is_lt()))),
    ("compareTo", |a| Ok(Value::Int(ordering(a)? as i64))),
];

fn ordering(arguments: &Arguments<'_, '_>) -> Result<std::cmp::Ordering, Failure> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (
            Value::Extended(ExtensionValue::Quantity(one)),
            Value::Extended(ExtensionValue::Quantity(other)),
        ) => Ok(one.cmp(other)),
        (
            Value::Extended(ExtensionValue::Semver(one)),
            Value::Extended(ExtensionValue::Semver(other)),
        ) => Ok(one.cmp(other)),
        _ => Err(Failure::NoOverload),
    }
}

/// Wraps an extension value as the successful result of a function.
pub(super) fn outcome<'a>(value: ExtensionValue) -> EvalResult<'a> {
    Ok(Value::Extended(value))
}
