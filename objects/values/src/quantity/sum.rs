//! Adds and subtracts quantities, and converts counts to quantities.
//!
//! Compat: a sum is printed in the notation of its first non-zero operand.

use std::ops::{AddAssign, SubAssign};

use super::{Amount, NANO, Quantity, QuantityForm};

impl Quantity {
    /// Returns the numeric value of the quantity.
    pub fn amount(&self) -> Amount {
        Amount::from_quantity(self)
    }

    fn set(&mut self, billionths: i128, other: &Self) {
        let form = if self.is_zero() { other.form } else { self.form };
        *self = Self {
            negative: billionths < 0,
            digits: billionths.unsigned_abs().to_string().into_bytes(),
            exponent: NANO,
            form,
            original_text: None,
        };
        self.trim();
    }
}

/// Converts an object count to a quantity.
impl From<u32> for Quantity {
    fn from(count: u32) -> Self {
        let digits = count.to_string().into_bytes();
        let form = QuantityForm::DecimalSi;
        let mut count = Self { negative: false, digits, exponent: 0, form, original_text: None };
        count.trim();
        count
    }
}

impl AddAssign<&Quantity> for Quantity {
    fn add_assign(&mut self, other: &Self) {
        self.set(self.amount().billionths().saturating_add(other.amount().billionths()), other);
    }
}

impl SubAssign<&Quantity> for Quantity {
    fn sub_assign(&mut self, other: &Self) {
        self.set(self.amount().billionths().saturating_sub(other.amount().billionths()), other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quantity(text: &str) -> Quantity {
        Quantity::parse(text).expect("a quantity")
    }

    #[test]
    fn sum_uses_the_notation_of_its_first_non_zero_operand() {
        // The expected strings are the output of Kubernetes 1.37's `resource.Quantity` after `Add`
        // and `Sub`.
        let table = [
            ("500m", "500m", "1", "0"),
            ("0", "1Gi", "1Gi", "-1Gi"),
            ("1Gi", "512Mi", "1536Mi", "512Mi"),
            ("1Gi", "1G", "2073741824", "73741824"),
            ("1G", "1Gi", "2073741824", "-73741824"),
            ("100m", "2", "2100m", "-1900m"),
            ("999", "1", "1k", "998"),
            ("1Ki", "1", "1025", "1023"),
            ("1", "1n", "1000000001n", "999999999n"),
        ];
        for (one, other, sum, difference) in table {
            let (mut more, mut less) = (quantity(one), quantity(one));
            more += &quantity(other);
            less -= &quantity(other);
            let printed = (more.to_string(), less.to_string());
            assert_eq!(printed, (sum.to_owned(), difference.to_owned()), "{one} and {other}");
        }
        assert_eq!(Quantity::from(0).to_string(), "0");
        assert_eq!(Quantity::from(3000).to_string(), "3k");
    }
}
