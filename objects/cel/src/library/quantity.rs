//! Kubernetes' quantities: `quantity("1.5Gi")`.

use std::sync::Arc;

use values::quantity::Quantity;

use super::extended::outcome;
use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::{EvalResult, Failure, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("quantity", |a| {
        let parsed =
            Quantity::parse(a.text(0)?).map_err(|error| Failure::error(error.to_string()))?;
        outcome(ExtensionValue::Quantity(Arc::new(parsed)))
    }),
    ("isQuantity", |a| Ok(Value::Bool(Quantity::parse(a.text(0)?).is_ok()))),
    ("isInteger", |a| Ok(Value::Bool(to_integer(of(a, 0)?).is_some()))),
    ("asInteger", |a| match to_integer(of(a, 0)?) {
        Some(value) => Ok(Value::Int(value)),
        None => Err(Failure::error("cannot convert value to integer")),
    }),
    ("asApproximateFloat", |a| Ok(Value::Double(approximate(of(a, 0)?)))),
    ("sign", |a| {
        let quantity = of(a, 0)?;
        let sign = if quantity.is_negative() { -1 } else { i64::from(!quantity.is_zero()) };
        Ok(Value::Int(sign))
    }),
    ("add", |a| combine(a, |sum, other| *sum += other)),
    ("sub", |a| combine(a, |sum, other| *sum -= other)),
];

fn of<'v>(arguments: &Arguments<'v, '_>, at: usize) -> Result<&'v Quantity, Failure> {
    match arguments.get(at)? {
        Value::Extended(ExtensionValue::Quantity(quantity)) => Ok(quantity),
        _ => Err(Failure::NoOverload),
    }
}

/// Returns the quantity as an integer, or `None` if it has a fraction or is too large.
fn to_integer(quantity: &Quantity) -> Option<i64> {
    let value = i64::try_from(quantity.amount().thousandths() / 1000).ok()?;
    // `amount()` saturates while the quantity does not, so check that the integer equals the
    // quantity.
    let same = Quantity::parse(&value.to_string()).ok()? == *quantity;
    same.then_some(value)
}

fn approximate(quantity: &Quantity) -> f64 {
    match to_integer(quantity) {
        Some(value) => value as f64,
        None => quantity.amount().thousandths() as f64 / 1000.0,
    }
}

/// Adds or subtracts a quantity or an integer.
fn combine<'a>(
    arguments: &Arguments<'_, 'a>,
    change: fn(&mut Quantity, &Quantity),
) -> EvalResult<'a> {
    let mut result = of(arguments, 0)?.clone();
    match arguments.get(1)? {
        Value::Int(value) => {
            let other = Quantity::parse(&value.to_string()).map_err(|_| Failure::NoOverload)?;
            change(&mut result, &other);
        }
        _ => change(&mut result, of(arguments, 1)?),
    }
    outcome(ExtensionValue::Quantity(Arc::new(result)))
}
