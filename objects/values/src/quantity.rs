//! Kubernetes resource quantities: a decimal number with a suffix, such as `500m`, `1.5Gi` or
//! `1e3`.
//!
//! Invariant: the digits have no leading zero, and zero has no digits; exponents are never
//! expanded, so a short string cannot become a long number. Compat: the output equals that of
//! `resource.Quantity`, including the cases where it keeps the original text.

mod amount;
mod grammar;
mod sum;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

pub use amount::Amount;
use grammar::{QuantityForm, QuantityParts};

/// The exponent of the smallest precision, 10⁻⁹. Smaller fractions are rounded up.
const NANO: i64 = -9;
/// The maximum number of digits for which Kubernetes keeps a quantity's original text.
const KEPT_DIGITS_MAX: usize = 18;
/// The maximum value of a binary quantity: the largest signed 64-bit integer.
const CAP: &str = "9223372036854775807";

/// An error from parsing a quantity, with Kubernetes' message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// The text does not match the quantity syntax.
    #[error(
        "quantities must match the regular expression \
         '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
    )]
    Format,
    /// The suffix is invalid.
    #[error("unable to parse quantity's suffix")]
    Suffix,
}

/// A quantity: `±digits · 10^exponent`.
#[derive(Clone, Debug)]
pub struct Quantity {
    negative: bool,
    digits: Vec<u8>,
    exponent: i64,
    form: QuantityForm,
    /// The original text, if Kubernetes would print it unchanged.
    original_text: Option<String>,
}

impl Quantity {
    /// Parses a quantity, ignoring surrounding whitespace.
    ///
    /// *Errors*: the format or the suffix is invalid.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        let text = text.trim();
        let parts = QuantityParts::read(text)?;
        let QuantityParts { form, exponent, .. } = parts;
        let mut digits: Vec<u8> = parts.whole.bytes().chain(parts.fraction.bytes()).collect();
        let kept = text == "0" || keeps_original_text(&parts, &digits);
        let places = i64::try_from(parts.fraction.len()).unwrap_or(i64::MAX);
        let ten_exponent = match form {
            QuantityForm::BinarySi => {
                digits = times_1024(&digits, exponent / 10);
                -places
            }
            QuantityForm::DecimalSi | QuantityForm::DecimalExponent => i64::from(exponent) - places,
        };
        let mut result = Self {
            negative: parts.negative,
            digits,
            exponent: ten_exponent,
            form,
            original_text: kept.then(|| text.to_owned()),
        };
        result.trim();
        result.round_away(NANO);
        if form == QuantityForm::BinarySi
            && result.compare_magnitude(&CAP.bytes().collect::<Vec<_>>(), 0).is_gt()
        {
            result.digits = CAP.bytes().collect();
            result.exponent = 0;
        }
        Ok(result)
    }

    /// Returns whether the quantity is zero.
    pub fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    /// Returns whether the quantity is less than zero.
    pub fn is_negative(&self) -> bool {
        self.negative && !self.is_zero()
    }

    /// Returns whether the quantity is a whole number.
    pub fn is_whole(&self) -> bool {
        self.is_zero() || self.exponent >= 0 || self.fraction_is_zero()
    }

    fn fraction_is_zero(&self) -> bool {
        let places = usize::try_from(-self.exponent).unwrap_or(usize::MAX);
        let from = self.digits.len().saturating_sub(places);
        self.digits.len() >= places && self.digits[from..].iter().all(|digit| *digit == b'0')
    }

    /// Rounds away from zero to a multiple of `10^exponent`. Returns true if the value already was
    /// such a multiple.
    pub fn round_up(&mut self, exponent: i64) -> bool {
        let exact = !self.round_away(exponent);
        if !exact {
            self.original_text = None;
        }
        exact
    }

    /// Rounds away from zero, and returns true if non-zero digits were discarded.
    fn round_away(&mut self, exponent: i64) -> bool {
        if self.is_zero() || self.exponent >= exponent {
            return false;
        }
        let cut = usize::try_from(exponent.saturating_sub(self.exponent)).unwrap_or(usize::MAX);
        let keep = self.digits.len().saturating_sub(cut);
        let lost = self.digits.drain(keep..).fold(false, |any, digit| any | (digit != b'0'));
        self.exponent = exponent;
        if lost {
            increment(&mut self.digits);
        }
        self.trim();
        lost
    }

    fn trim(&mut self) {
        let zeros = self.digits.iter().take_while(|digit| **digit == b'0').count();
        self.digits.drain(..zeros);
    }

    /// Compares the absolute value of this quantity with `digits · 10^exponent`.
    fn compare_magnitude(&self, digits: &[u8], exponent: i64) -> Ordering {
        match (self.digits.is_empty(), digits.is_empty()) {
            (true, true) => return Ordering::Equal,
            (true, false) => return Ordering::Less,
            (false, true) => return Ordering::Greater,
            (false, false) => {}
        }
        let top = |digits: &[u8], exponent: i64| {
            i64::try_from(digits.len()).unwrap_or(i64::MAX).saturating_add(exponent)
        };
        let tops = top(&self.digits, self.exponent).cmp(&top(digits, exponent));
        tops.then_with(|| {
            let length = self.digits.len().max(digits.len());
            let padded = |digits: &[u8], at: usize| digits.get(at).copied().unwrap_or(b'0');
            (0..length)
                .map(|at| padded(&self.digits, at).cmp(&padded(digits, at)))
                .find(|order| order.is_ne())
                .unwrap_or(Ordering::Equal)
        })
    }

    /// Formats the canonical decimal form: no fraction, and an exponent that is a multiple of
    /// three.
    fn decimal(&self, form: QuantityForm) -> String {
        let significant =
            self.digits.iter().rposition(|digit| *digit != b'0').map_or(0, |at| at + 1);
        let zeros = i64::try_from(self.digits.len() - significant).unwrap_or(0);
        let mut digits = self.digits[..significant].to_vec();
        let mut exponent = self.exponent.saturating_add(zeros);
        while exponent % 3 != 0 {
            digits.push(b'0');
            exponent -= 1;
        }
        let number = String::from_utf8_lossy(&digits).into_owned();
        match form {
            QuantityForm::DecimalExponent if exponent != 0 => format!("{number}e{exponent}"),
            QuantityForm::DecimalExponent => number,
            _ => number + decimal_suffix(exponent),
        }
    }

    /// Formats the canonical binary form, with the largest power of 1024 that divides the value.
    /// Returns `None` unless the value is a whole number of at least 1024.
    fn binary(&self) -> Option<String> {
        let whole = self.as_u64()?;
        let mut number = whole;
        let mut suffixes = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].into_iter();
        let mut suffix = "";
        while number >= 1024 && number % 1024 == 0 {
            number /= 1024;
            suffix = suffixes.next().unwrap_or("");
        }
        (whole >= 1024).then(|| format!("{number}{suffix}"))
    }

    /// Returns the absolute value if it is a whole number that fits in 64 bits.
    fn as_u64(&self) -> Option<u64> {
        if !self.is_whole() {
            return None;
        }
        let end = usize::try_from(self.exponent.min(0).unsigned_abs()).ok()?;
        let digits = &self.digits[..self.digits.len().checked_sub(end)?];
        let start: u64 =
            if digits.is_empty() { 0 } else { std::str::from_utf8(digits).ok()?.parse().ok()? };
        let power = u32::try_from(self.exponent.max(0)).ok()?;
        if start == 0 { Some(0) } else { start.checked_mul(10u64.checked_pow(power)?) }
    }
}

impl std::fmt::Display for Quantity {
    /// Formats the quantity as Kubernetes does.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(kept) = &self.original_text {
            return formatter.write_str(kept);
        }
        if self.is_zero() {
            return formatter.write_str("0");
        }
        let text = match self.form {
            QuantityForm::BinarySi => {
                self.binary().unwrap_or_else(|| self.decimal(QuantityForm::DecimalSi))
            }
            form => self.decimal(form),
        };
        if self.negative {
            formatter.write_str("-")?;
        }
        formatter.write_str(&text)
    }
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    /// Compares by numeric value, so `1000m` equals `1`.
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.is_negative(), other.is_negative()) {
            (false, false) => self.compare_magnitude(&other.digits, other.exponent),
            (true, true) => other.compare_magnitude(&self.digits, self.exponent),
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
        }
    }
}

/// Returns the SI suffix for an exponent. Compat: Kubernetes prints no suffix for an exponent that
/// has none.
fn decimal_suffix(exponent: i64) -> &'static str {
    match exponent {
        -9 => "n",
        -6 => "u",
        -3 => "m",
        3 => "k",
        6 => "M",
        9 => "G",
        12 => "T",
        15 => "P",
        18 => "E",
        _ => "",
    }
}

/// Returns whether the original text is kept for printing. Compat: this is Kubernetes' heuristic
/// for text that is already canonical.
fn keeps_original_text(parts: &QuantityParts<'_>, digits: &[u8]) -> bool {
    let exponent = parts.exponent;
    match parts.form {
        QuantityForm::BinarySi => {
            let used = parts.whole.len() + usize::try_from(exponent * 3 / 10).unwrap_or(0) + 1;
            let number: Option<u64> = parts.whole.parse().ok();
            let fits = |number: u64| {
                let product = number.checked_mul(1 << exponent);
                number & 7 != 0 && product.is_some_and(|product| i64::try_from(product).is_ok())
            };
            parts.fraction.is_empty() && used <= 15 && number.is_some_and(fits)
        }
        QuantityForm::DecimalSi | QuantityForm::DecimalExponent => {
            let places = i64::try_from(parts.fraction.len()).unwrap_or(i64::MAX);
            let scale = i64::from(exponent).saturating_sub(places);
            digits.len() <= KEPT_DIGITS_MAX
                && scale >= NANO
                && scale % 3 == 0
                && !digits.ends_with(b"000")
                && digits.first() != Some(&b'0')
        }
    }
}

/// Multiplies decimal digits by `1024^times` with arbitrary precision.
fn times_1024(digits: &[u8], times: i32) -> Vec<u8> {
    let mut result = digits.to_vec();
    for _ in 0..times {
        let mut carry = 0u32;
        for digit in result.iter_mut().rev() {
            let product = u32::from(*digit - b'0') * 1024 + carry;
            *digit = b'0' + u8::try_from(product % 10).unwrap_or(0);
            carry = product / 10;
        }
        let mut front = carry.to_string().into_bytes();
        front.append(&mut result);
        result = front;
    }
    result
}

fn increment(digits: &mut Vec<u8>) {
    for digit in digits.iter_mut().rev() {
        if *digit != b'9' {
            *digit += 1;
            return;
        }
        *digit = b'0';
    }
    digits.insert(0, b'1');
}
