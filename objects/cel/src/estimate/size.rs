//! Sizes and costs that are known within limits.

use std::ops::{Add, Mul};

use crate::price::by_factor;
use crate::shape::{Shape, ShapeKind};
use crate::syntax::tree::{Expr, ExprKind, Literal};

/// The least and the most of a size or of a cost, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The least.
    pub min: u64,
    /// The most; the largest number where nothing limits it.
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
    /// Nothing is known.
    pub(super) const ANY: Range = Range { min: 0, max: u64::MAX };

    /// One number.
    pub(super) const fn fixed(value: u64) -> Range {
        Range { min: value, max: value }
    }

    pub(super) fn union(self, other: Range) -> Range {
        Range { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    pub(super) fn by(self, factor: f64) -> Range {
        Range { min: by_factor(self.min, factor), max: by_factor(self.max, factor) }
    }

    /// What going over a text of this size costs.
    pub(super) fn as_text(self) -> Range {
        self.by(crate::price::TEXT_FACTOR)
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

/// The size of what the source spells out.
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
