//! Sets of completion indexes, in the format of a Job's status and policies: `0,2-4,7`.
//!
//! Invariant: the ranges are sorted and neither touch nor overlap, so a million consecutive indexes
//! cost as little as one.

use std::fmt;

/// A set of completion indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IndexSet {
    /// The first and last index of each range.
    ranges: Vec<(i32, i32)>,
}

impl IndexSet {
    /// Parses a list of indexes and ranges, keeping only indexes below `limit`. Invalid parts are
    /// skipped.
    pub(super) fn parse(text: &str, limit: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last) = (first.parse().ok()?, last.parse::<i32>().ok()?.min(limit - 1));
            (first <= last).then_some((first, last))
        };
        Self::from_ranges(text.split(',').filter_map(range).collect())
    }

    fn from_ranges(mut ranges: Vec<(i32, i32)>) -> Self {
        ranges.sort_unstable();
        let mut joined: Vec<(i32, i32)> = Vec::with_capacity(ranges.len());
        for (first, last) in ranges {
            match joined.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => joined.push((first, last)),
            }
        }
        Self { ranges: joined }
    }

    /// Returns the union of both sets.
    pub(super) fn union(&self, other: &Self) -> Self {
        Self::from_ranges(self.ranges.iter().chain(&other.ranges).copied().collect())
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        let at = self.ranges.partition_point(|(_, last)| *last < index);
        self.ranges.get(at).is_some_and(|(first, _)| *first <= index)
    }

    /// Returns the number of indexes in the set.
    pub(super) fn len(&self) -> i32 {
        self.ranges.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Returns the number of indexes that are in both sets.
    pub(super) fn intersection_len(&self, other: &Self) -> i32 {
        let (mut left, mut right) = (self.ranges.iter().peekable(), other.ranges.iter().peekable());
        let mut shared = 0;
        while let (Some((a_first, a_last)), Some((b_first, b_last))) = (left.peek(), right.peek()) {
            shared += (a_last.min(b_last) - a_first.max(b_first) + 1).max(0);
            if a_last < b_last {
                left.next();
            } else {
                right.next();
            }
        }
        shared
    }

    /// Returns the first `count` indexes below `limit` that are not in the set.
    pub(super) fn first_missing(&self, count: usize, limit: i32) -> Vec<i32> {
        let (mut missing, mut next) = (Vec::new(), 0);
        for (first, last) in self.ranges.iter().copied().chain([(limit, limit)]) {
            let free = next..first.min(limit);
            missing.extend(free.take(count - missing.len()));
            next = next.max(last.saturating_add(1));
        }
        missing
    }
}

impl FromIterator<i32> for IndexSet {
    fn from_iter<I: IntoIterator<Item = i32>>(indexes: I) -> Self {
        Self::from_ranges(indexes.into_iter().map(|index| (index, index)).collect())
    }
}

impl fmt::Display for IndexSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.ranges.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                // Compat: two consecutive indexes are written as two numbers, not as a range.
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> IndexSet {
        IndexSet::parse(text, 100)
    }

    #[test]
    fn index_sets_are_formatted_and_parsed_as_ranges() {
        for text in ["", "0", "0,1", "0-2,4,6,7", "5-99"] {
            assert_eq!(set(text).to_string(), text);
        }
        assert_eq!(set("3,1,2,x,9-7,4-4").to_string(), "1-4", "sorted, without invalid parts");
        assert_eq!(IndexSet::parse("1,3-9,12", 5).to_string(), "1,3,4", "a Job that was shrunk");
    }

    #[test]
    fn index_sets_support_union_intersection_and_finding_missing_indexes() {
        let all = set("0-2,7").union(&set("2-4,6"));
        assert_eq!((all.to_string().as_str(), all.len()), ("0-4,6,7", 7));
        assert!(all.contains(4) && all.contains(7) && !all.contains(5) && !all.contains(8));
        assert_eq!(all.intersection_len(&set("1-6")), 5);
        assert_eq!(set("").intersection_len(&all), 0);
        assert_eq!(all.first_missing(3, 100), [5, 8, 9]);
        assert_eq!(all.first_missing(3, 9), [5, 8]);
        assert!(all.first_missing(0, 9).is_empty());
        assert_eq!(set("").first_missing(2, 100), [0, 1]);
    }
}
