//! Interprets the `key` and `range_end` of a request.
//!
//! Compat: as in etcd, an empty end selects one key, the end `"\0"` selects all keys from `key` on,
//! and an end at or before `key` selects nothing.

/// A single key or a contiguous range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRange<'a> {
    /// One key.
    Point(&'a [u8]),
    /// All keys from a start key up to an optional end key.
    Span {
        /// The inclusive start of the range.
        from: &'a [u8],
        /// The exclusive end of the range, or `None` if the range is unbounded.
        to: Option<&'a [u8]>,
    },
}

impl<'a> KeyRange<'a> {
    /// Interprets the `key` and `range_end` of a request.
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Point(key),
            [0] => Self::Span { from: key, to: None },
            end => Self::Span { from: key, to: Some(end) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_selects_a_single_key_a_bounded_or_an_unbounded_span() {
        assert_eq!(KeyRange::new(b"b", b""), KeyRange::Point(b"b"));
        assert_eq!(KeyRange::new(b"b", b"\0"), KeyRange::Span { from: b"b", to: None });
        for end in [&b"c"[..], b"a", b"\0\0"] {
            assert_eq!(KeyRange::new(b"b", end), KeyRange::Span { from: b"b", to: Some(end) });
        }
    }
}
