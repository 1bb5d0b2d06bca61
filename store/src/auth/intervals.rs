//! Sets of keys stored as merged intervals, used for the keys that a user may read or write.
//!
//! Invariant: intervals are sorted by start, non-empty, and neither overlap nor touch. A range is
//! therefore covered only if a single interval covers it, which one binary search finds. Compat: a
//! range whose end is not above its start reads nothing, and only its start key is checked.

use bytes::Bytes;

/// The exclusive end of an interval. Ends sort like keys, and an unbounded end sorts last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum IntervalEnd {
    Before(Bytes),
    Never,
}

/// The meaning of `range_end` in a request or permission: `[]` is a single key, and `[0]` is no
/// upper bound.
enum Span<'k> {
    Key,
    Before(&'k [u8]),
    Open,
}

impl<'k> Span<'k> {
    fn from_range_end(range_end: &'k [u8]) -> Self {
        match range_end {
            [] => Span::Key,
            [0] => Span::Open,
            end => Span::Before(end),
        }
    }
}

/// A set of keys, stored as sorted, disjoint intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Intervals(Vec<(Bytes, IntervalEnd)>);

impl Intervals {
    /// Builds the set by merging permissions, each given as a key and a range end.
    pub(super) fn from_permissions(mut permissions: Vec<(Bytes, Bytes)>) -> Self {
        permissions.sort();
        let mut merged: Vec<(Bytes, IntervalEnd)> = Vec::with_capacity(permissions.len());
        for (key, range_end) in permissions {
            let end = match Span::from_range_end(&range_end) {
                Span::Key => IntervalEnd::Before(next_key(&key)),
                Span::Before(_) => IntervalEnd::Before(range_end),
                Span::Open => IntervalEnd::Never,
            };
            match merged.last_mut() {
                Some((_, last)) if touches(last, &key) => *last = last.clone().max(end),
                _ => merged.push((key, end)),
            }
        }
        merged.retain(|(start, end)| !matches!(end, IntervalEnd::Before(end) if end <= start));
        Self(merged)
    }

    /// Returns whether every key of the range is in the set. The empty key is never in the set.
    pub(super) fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let above = self.0.partition_point(|(start, _)| start.as_ref() <= key);
        let Some((_, end)) = above.checked_sub(1).map(|at| &self.0[at]) else { return false };
        match (Span::from_range_end(range_end), end) {
            (_, IntervalEnd::Never) => true,
            (Span::Open, IntervalEnd::Before(_)) => false,
            (Span::Key, IntervalEnd::Before(end)) => key < end.as_ref(),
            (Span::Before(wanted), IntervalEnd::Before(end)) => {
                key < end.as_ref() && wanted <= end.as_ref()
            }
        }
    }
}

/// Returns whether an interval that starts at `key` overlaps or adjoins an earlier interval that
/// ends at `end`.
fn touches(end: &IntervalEnd, key: &Bytes) -> bool {
    match end {
        IntervalEnd::Before(end) => key <= end,
        IntervalEnd::Never => true,
    }
}

/// Returns the smallest key greater than `key`.
fn next_key(key: &Bytes) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(permissions: &[(&'static [u8], &'static [u8])]) -> Intervals {
        let bytes = Bytes::from_static;
        Intervals::from_permissions(
            permissions.iter().map(|(key, end)| (bytes(key), bytes(end))).collect(),
        )
    }

    #[test]
    fn single_key_permission_covers_only_that_key() {
        let one = of(&[(b"foo", b"")]);
        assert!(one.covers(b"foo", b""));
        assert!(one.covers(b"foo", b"foo\0"));
        for (key, end) in [
            (&b"fo"[..], &b""[..]),
            (b"foo\0", b""),
            (b"foo", b"fop"),
            (b"foo", b"\0"),
            (b"\0", b"\0"),
            (b"", b""),
        ] {
            assert!(!one.covers(key, end), "{key:?} {end:?}");
        }
    }

    #[test]
    fn adjacent_permissions_cover_a_range_together() {
        let both = of(&[(b"m", b"z"), (b"a", b"m")]);
        assert!(both.covers(b"a", b"z"));
        let gap = of(&[(b"a", b"m"), (b"n", b"z")]);
        assert!(!gap.covers(b"a", b"z"));
        assert!(gap.covers(b"b", b"m") && gap.covers(b"n", b"o"));
        let joined = of(&[(b"a", b"m"), (b"n", b"z"), (b"l", b"o")]);
        assert!(joined.covers(b"a", b"z"));
        let inside = of(&[(b"a", b"z"), (b"b", b"c"), (b"d", b"")]);
        assert!(inside.covers(b"a", b"z"));
    }

    #[test]
    fn only_an_unbounded_permission_covers_an_unbounded_range() {
        let open = of(&[(b"k", b"\0")]);
        assert!(open.covers(b"k", b"\0") && open.covers(b"zzz", b"\0") && open.covers(b"k", b"l"));
        assert!(!open.covers(b"j", b"\0") && !open.covers(b"\0", b"\0"));
        let bounded = of(&[(b"k", b"\xff\xff\xff")]);
        assert!(!bounded.covers(b"k", b"\0"));
        assert!(of(&[(b"\0", b"\0")]).covers(b"\0", b"\0"));
    }

    #[test]
    fn empty_range_is_checked_by_its_start_key() {
        let some = of(&[(b"k", b"p")]);
        assert!(some.covers(b"m", b"a") && some.covers(b"m", b"m"));
        assert!(!some.covers(b"z", b"m"));
    }

    #[test]
    fn missing_or_inverted_permissions_cover_no_keys() {
        assert!(!of(&[]).covers(b"a", b""));
        // The gRPC service rejects an inverted range. If such a permission is in the log anyway, it
        // grants nothing.
        assert!(!of(&[(b"m", b"a")]).covers(b"m", b""));
    }
}
