//! Ranges for estimated sizes and costs.

use std::ops::{Add, Mul};

use crate::cost_units::by_factor;
use crate::shape::{Shape, ShapeKind};
use crate::syntax::tree::{Expr, ExprKind, Literal};

/// The inclusive lower and upper bounds of a size or cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The lower bound.
    pub min: u64,
    /// The upper bound; `u64::MAX` if there is no limit.
    pub max: u64,
}

/// The sizes of the keys and of the values within a list or a map.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntrySizes {
    pub(super) in_list: bool,
    pub(super) key: Range,
    pub(super) value: Range,
}

/// The shape of a map's keys.
pub(super) static KEY: Shape = Shape {
    kind: ShapeKind::String,
    elements_max: 0,
    bytes_min: 2,
    fit: crate::shape::Fit::Unchecked,
};

impl Range {
    /// The range of a value about which nothing is known.
    pub(super) const ANY: Range = Range { min: 0, max: u64::MAX };

    /// Returns the range that contains only this value.
    pub(super) const fn fixed(value: u64) -> Range {
        Range { min: value, max: value }
    }

    pub(super) fn union(self, other: Range) -> Range {
        Range { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    pub(super) fn by(self, factor: f64) -> Range {
        Range { min: by_factor(self.min, factor), max: by_factor(self.max, factor) }
    }

    /// Returns the cost of traversing a string of this size.
    pub(super) fn as_text(self) -> Range {
        self.by(crate::cost_units::TEXT_FACTOR)
    }
}

impl Add for Range {
    type Output = Range;

    fn add(self, other: Range) -> Range {
        let (min, max) = (self.min.saturating_add(other.min), self.max.saturating_add(other.max));
        Range { min, max }
    }
}

impl Mul for Range {
    type Output = Range;

    fn mul(self, other: Range) -> Range {
        let (min, max) = (self.min.saturating_mul(other.min), self.max.saturating_mul(other.max));
        Range { min, max }
    }
}

impl EntrySizes {
    pub(super) fn union(self, other: EntrySizes) -> EntrySizes {
        let (key, value) = (self.key.union(other.key), self.value.union(other.value));
        EntrySizes { in_list: self.in_list, key, value }
    }
}

/// Returns the size of a literal, or `None` for other expressions.
pub(super) fn of_literal(expr: &Expr) -> Option<Range> {
    let size = match &expr.kind {
        ExprKind::Literal(Literal::String(text)) => text.chars().count(),
        ExprKind::Literal(Literal::Bytes(bytes)) => bytes.len(),
        ExprKind::Literal(_) => 1,
        ExprKind::List(elements) => elements.len(),
        ExprKind::Map(entries) => entries.len(),
        _ => return None,
    };
    Some(Range::fixed(size as u64))
}
