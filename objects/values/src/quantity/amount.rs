//! Quantities as numbers that can be compared and added.

use serde_json::Value;

use super::grammar::{QuantityForm, QuantityParts};
use super::{Quantity, QuantityError};

/// One, in billionths.
const ONE: i128 = 1_000_000_000;
/// The decimal places of a billionth.
const PLACES: i64 = 9;
/// The most ones that Kubernetes counts in a machine number.
const ONES_MAX: i128 = i64::MAX as i128;
/// Numbers with at most this many digits take the fast path.
const SHORT_DIGITS_MAX: usize = 18;

/// The value of a quantity.
///
/// *Units*: billionths, the smallest part that Kubernetes keeps; smaller ones are rounded away from
/// zero. Invariant: it is the value of the [`Quantity`] of the same text, or the largest number of
/// 128 bits where that is larger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amount(i128);

impl Amount {
    /// Nothing.
    pub const ZERO: Self = Self(0);
    /// One.
    pub const ONE: Self = Self(ONE);

    /// Reads the text of a quantity.
    ///
    /// *Errors*: as [`Quantity::parse`].
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let parts = QuantityParts::read(text.trim())?;
        match magnitude(&parts) {
            Some(magnitude) => Ok(Self::signed(parts.negative, magnitude)),
            None => Quantity::parse(text).map(|quantity| Self::of(&quantity)),
        }
    }

    /// Reads a JSON text or number; `None` if it is not a quantity.
    pub fn of_json(value: &Value) -> Option<Self> {
        match value {
            Value::String(text) => Self::parse(text).ok(),
            Value::Number(number) => Self::parse(&number.to_string()).ok(),
            _ => None,
        }
    }

    /// The value of a quantity.
    pub(super) fn of(quantity: &Quantity) -> Self {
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

    /// Whether it is less than zero.
    pub fn is_negative(self) -> bool {
        self.0 < 0
    }

    /// Whether it is a whole number.
    pub fn is_whole(self) -> bool {
        self.0 % ONE == 0
    }

    /// Whether its thousandths can be counted in 64 bits.
    pub fn has_thousandths(self) -> bool {
        i64::try_from(self.0 / (ONE / 1000)).is_ok()
    }

    /// Its thousandths, rounded away from zero, for sums.
    ///
    /// *Shape*: amounts beyond 64 bits of ones count as the largest of those, as in Kubernetes, so
    /// that a sum of them does not overflow.
    pub fn thousandths(self) -> i128 {
        const PART: i128 = ONE / 1000;
        let rounded = self.0 / PART + i128::from(self.0 % PART != 0) * self.0.signum();
        rounded.clamp(-ONES_MAX * 1000, ONES_MAX * 1000)
    }
}

/// The magnitude in billionths; `None` if it or a step on the way needs more than 128 bits.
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
