//! Represents numbers as Go does, and formats them like Go for error messages.

use crate::Value;

/// A JSON number as Go decodes it: an integer if it is written as one and fits in `i64`, otherwise
/// a float.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    pub(super) fn of(value: &Value) -> Option<Self> {
        let number = value.as_number()?;
        number.as_i64().map(Self::Integer).or_else(|| number.as_f64().map(Self::Float))
    }

    pub(super) fn as_float(self) -> f64 {
        match self {
            #[expect(clippy::cast_precision_loss, reason = "Go loses the same digits")]
            Self::Integer(value) => value as f64,
            Self::Float(value) => value,
        }
    }
}

/// Returns whether a float is a whole number that JSON can represent exactly.
pub(super) fn is_integral(value: f64) -> bool {
    const EXACT_MAX: f64 = 9_007_199_254_740_991.0;
    value.is_finite() && value.abs() <= EXACT_MAX && value.fract() == 0.0
}

/// Truncates a schema's bound for comparison with an integer value.
#[expect(clippy::cast_possible_truncation, reason = "Go cuts it off as well")]
pub(super) fn truncated(bound: f64) -> i64 {
    bound as i64
}

/// Formats a float like Go's `%v`.
pub(super) fn go_text(value: f64) -> String {
    let plain = format!("{value:e}");
    let Some((digits, exponent)) = plain.split_once('e') else { return plain };
    match exponent.parse::<i32>() {
        // Compat: exponents have a sign and two digits.
        Ok(exponent) if !(-4..6).contains(&exponent) => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.abs())
        }
        _ => format!("{value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_are_printed_as_go_prints_them() {
        let table = [(5.0, "5"), (0.1, "0.1"), (1e6, "1e+06"), (1.5e-7, "1.5e-07"), (-2.5, "-2.5")];
        for (value, text) in table {
            assert_eq!(go_text(value), text);
        }
    }
}
