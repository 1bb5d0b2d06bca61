//! The form of a quantity's text: a number and a suffix that scales it.

use super::QuantityError;

/// How a quantity is written, and so how it is printed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QuantityForm {
    /// With a suffix by thousands, such as `m` or `M`, or with none.
    DecimalSi,
    /// With a power of ten, such as `e3`.
    DecimalExponent,
    /// With a suffix by 1024, such as `Mi`.
    BinarySi,
}

/// The parts of a text.
pub(super) struct QuantityParts<'text> {
    pub(super) negative: bool,
    /// The digits before the point, without leading zeros; `0` for none.
    pub(super) whole: &'text str,
    /// The digits behind it.
    pub(super) fraction: &'text str,
    pub(super) form: QuantityForm,
    /// Of ten, or of two for [`QuantityForm::BinarySi`].
    pub(super) exponent: i32,
}

impl<'text> QuantityParts<'text> {
    /// Reads a text without spaces around it.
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
            // Compat: Kubernetes cuts the exponent to 32 bits.
            #[expect(clippy::cast_possible_truncation, reason = "as Kubernetes cuts it")]
            let exponent = exponent as i32;
            Some((QuantityForm::DecimalExponent, exponent))
        }
    }
}
