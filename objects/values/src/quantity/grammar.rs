//! The syntax of a quantity: a number and a suffix that scales it.

use super::QuantityError;

/// The notation of a quantity, which also determines how the quantity is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuantityForm {
    /// A decimal SI suffix such as `m` or `M`, or no suffix.
    DecimalSi,
    /// A decimal exponent, such as `e3`.
    DecimalExponent,
    /// A binary suffix (a power of 1024), such as `Mi`.
    BinarySi,
}

/// The syntactic parts of a quantity string.
pub(super) struct QuantityParts<'text> {
    pub(super) negative: bool,
    /// The digits before the point, without leading zeros; `0` for none.
    pub(super) whole: &'text str,
    /// The digits after the decimal point.
    pub(super) fraction: &'text str,
    pub(super) form: QuantityForm,
    /// The suffix's exponent: a power of ten, or a power of two for [`QuantityForm::BinarySi`].
    pub(super) exponent: i32,
}

impl<'text> QuantityParts<'text> {
    /// Splits an already trimmed quantity string into its parts.
    pub(super) fn read(text: &'text str) -> Result<Self, QuantityError> {
        if text.is_empty() {
            return Err(QuantityError::Format);
        }
        let number = text.strip_prefix(['-', '+']).unwrap_or(text).trim_start_matches('0');
        let (whole, rest) = split_digits(number);
        let (fraction, suffix) = rest.strip_prefix('.').map_or(("", rest), split_digits);
        let after = suffix.trim_start_matches(|letter| "eEinumkKMGTP".contains(letter));
        let after = after.strip_prefix(['-', '+']).unwrap_or(after);
        if !after.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(QuantityError::Format);
        }
        let (form, exponent) = scale(suffix).ok_or(QuantityError::Suffix)?;
        let whole = if whole.is_empty() { "0" } else { whole };
        Ok(Self { negative: text.starts_with('-'), whole, fraction, form, exponent })
    }
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

fn scale(suffix: &str) -> Option<(QuantityForm, i32)> {
    let decimal = |exponent| Some((QuantityForm::DecimalSi, exponent));
    let binary = |exponent| Some((QuantityForm::BinarySi, exponent));
    match suffix {
        "n" => decimal(-9),
        "u" => decimal(-6),
        "m" => decimal(-3),
        "" => decimal(0),
        "k" => decimal(3),
        "M" => decimal(6),
        "G" => decimal(9),
        "T" => decimal(12),
        "P" => decimal(15),
        "E" => decimal(18),
        "Ki" => binary(10),
        "Mi" => binary(20),
        "Gi" => binary(30),
        "Ti" => binary(40),
        "Pi" => binary(50),
        "Ei" => binary(60),
        _ => {
            let exponent: i64 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
            // Compat: Kubernetes truncates the exponent to 32 bits.
            #[expect(clippy::cast_possible_truncation, reason = "as in Kubernetes")]
            let exponent = exponent as i32;
            Some((QuantityForm::DecimalExponent, exponent))
        }
    }
}
