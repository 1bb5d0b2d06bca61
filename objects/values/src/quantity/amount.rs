//! Quantities as numbers that can be compared and added.

use serde_json::Value;

use super::grammar::{QuantityForm, QuantityParts};
use super::{Quantity, QuantityError};

/// The number 1, in billionths.
const ONE: i128 = 1_000_000_000;
/// The number of decimal places in a billionth.
const PLACES: i64 = 9;
/// The largest whole amount that Kubernetes represents as a 64-bit integer.
const ONES_MAX: i128 = i64::MAX as i128;
/// Numbers with at most this many digits take the fast path.
const SHORT_DIGITS_MAX: usize = 18;

/// The numeric value of a quantity.
///
/// *Units*: billionths, the smallest precision that Kubernetes keeps; smaller fractions are rounded
/// away from zero. Invariant: the value equals that of the [`Quantity`] with the same text,
/// saturating at the 128-bit maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amount(i128);

impl Amount {
    /// The amount 0.
    pub const ZERO: Self = Self(0);
    /// The amount 1.
    pub const ONE: Self = Self(ONE);

    /// Parses the text of a quantity.
    ///
    /// *Errors*: the same as for [`Quantity::parse`].
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let parts = QuantityParts::read(text.trim())?;
        match magnitude(&parts) {
            Some(magnitude) => Ok(Self::signed(parts.negative, magnitude)),
            None => Quantity::parse(text).map(|quantity| Self::from_quantity(&quantity)),
        }
    }

    /// Parses a JSON string or number. Returns `None` if the value is not a quantity.
    pub fn from_json(value: &Value) -> Option<Self> {
        match value {
            Value::String(text) => Self::parse(text).ok(),
            Value::Number(number) => Self::parse(&number.to_string()).ok(),
            _ => None,
        }
    }

    /// Returns the numeric value of a quantity.
    pub(super) fn from_quantity(quantity: &Quantity) -> Self {
        let digits = std::str::from_utf8(&quantity.digits).unwrap_or_default();
        if digits.is_empty() {
            return Self::ZERO;
        }
        let power = u32::try_from(quantity.exponent.saturating_add(PLACES)).ok();
        let power = power.and_then(|power| 10_i128.checked_pow(power));
        let digits = digits.parse::<i128>().ok();
        let magnitude = digits.zip(power).and_then(|(digits, power)| digits.checked_mul(power));
        Self::signed(quantity.negative, magnitude.unwrap_or(i128::MAX))
    }

    fn signed(negative: bool, magnitude: i128) -> Self {
        Self(if negative { -magnitude } else { magnitude })
    }

    pub(super) fn billionths(self) -> i128 {
        self.0
    }

    /// Returns whether the amount is less than zero.
    pub fn is_negative(self) -> bool {
        self.0 < 0
    }

    /// Returns whether the amount is a whole number.
    pub fn is_whole(self) -> bool {
        self.0 % ONE == 0
    }

    /// Returns whether the amount, expressed in thousandths, fits in an `i64`.
    pub fn has_thousandths(self) -> bool {
        i64::try_from(self.0 / (ONE / 1000)).is_ok()
    }

    /// Returns the amount in thousandths, rounded away from zero, for summing.
    ///
    /// *Shape*: as in Kubernetes, amounts beyond the `i64` range are clamped to that range, so sums
    /// do not overflow.
    pub fn thousandths(self) -> i128 {
        const PART: i128 = ONE / 1000;
        let rounded = self.0 / PART + i128::from(self.0 % PART != 0) * self.0.signum();
        rounded.clamp(-ONES_MAX * 1000, ONES_MAX * 1000)
    }
}

/// Returns the absolute value in billionths, or `None` if the result or an intermediate value needs
/// more than 128 bits.
fn magnitude(parts: &QuantityParts<'_>) -> Option<i128> {
    let places = parts.fraction.len();
    if parts.whole.len() + places > SHORT_DIGITS_MAX {
        return None;
    }
    let digits = parts.whole.bytes().chain(parts.fraction.bytes());
    let number = digits.fold(0, |number, digit| number * 10 + i128::from(digit - b'0'));
    let (number, exponent) = match parts.form {
        QuantityForm::BinarySi => (number << parts.exponent, 0),
        QuantityForm::DecimalSi | QuantityForm::DecimalExponent => (number, parts.exponent),
    };
    let exponent = i64::from(exponent) + PLACES - i64::try_from(places).ok()?;
    let power = 10_i128.checked_pow(u32::try_from(exponent.unsigned_abs()).ok()?)?;
    let magnitude = if exponent >= 0 {
        number.checked_mul(power)?
    } else {
        number / power + i128::from(number % power != 0)
    };
    // Compat: a binary quantity is capped at 64 bits.
    let is_capped = parts.form == QuantityForm::BinarySi;
    Some(if is_capped { magnitude.min(ONES_MAX * ONE) } else { magnitude })
}
