//! Tracks which pod address ranges are in use and allocates ranges for new nodes.
//!
//! Must not know: the API.

use std::collections::{BTreeMap, HashMap};

use super::NodeRangeSettings;
use crate::network::ip_range::IpRange;

#[derive(Debug)]
pub(super) struct RangePool {
    /// For each IP family, the cluster's range and the subrange at which the next search starts.
    /// Searches wrap around, so that a freed range is not reused while routes to its old node may
    /// still exist.
    families: Vec<(IpRange, IpRange)>,
    by_node: HashMap<String, Vec<IpRange>>,
    /// The ranges in use, each with its number of holders, because users can assign the same range
    /// to two nodes.
    taken: BTreeMap<IpRange, usize>,
}

impl RangePool {
    pub(super) fn new(settings: &NodeRangeSettings) -> Self {
        let families =
            settings.cluster.iter().map(|(all, prefix)| (*all, all.with_prefix(*prefix)));
        let taken = settings.services.iter().map(|range| (*range, 1)).collect();
        Self { families: families.collect(), by_node: HashMap::new(), taken }
    }

    /// Records the ranges of a node, replacing its previous ranges.
    pub(super) fn assign(&mut self, node: &str, ranges: Vec<IpRange>) {
        for range in self.by_node.remove(node).unwrap_or_default() {
            if let Some(holders @ 2..) = self.taken.remove(&range) {
                self.taken.insert(range, holders - 1);
            }
        }
        ranges.iter().for_each(|range| *self.taken.entry(*range).or_default() += 1);
        if !ranges.is_empty() {
            self.by_node.insert(node.to_owned(), ranges);
        }
    }

    /// Allocates one range per IP family, returning the same ranges on repeated calls for a node.
    /// Returns `None` if a family has no free range.
    pub(super) fn allocate(&mut self, node: &str) -> Option<Vec<IpRange>> {
        if let Some(ranges) = self.by_node.get(node) {
            return Some(ranges.clone());
        }
        let free = self.families.iter().map(|&(all, from)| {
            self.first_free(all, from)
                .or_else(|| self.first_free(all, all.with_prefix(from.prefix())))
        });
        let ranges: Vec<_> = free.collect::<Option<_>>()?;
        for ((_, from), range) in self.families.iter_mut().zip(&ranges) {
            *from = range.next().unwrap_or(*range);
        }
        self.assign(node, ranges.clone());
        Some(ranges)
    }

    fn first_free(&self, all: IpRange, mut candidate: IpRange) -> Option<IpRange> {
        while all.contains(candidate) {
            let mut around = (0..candidate.prefix()).map(|prefix| candidate.with_prefix(prefix));
            let following = self.taken.range(candidate..).next();
            let obstacle = match around.find(|range| self.taken.contains_key(range)) {
                Some(larger) => larger,
                None if following.is_some_and(|(range, _)| candidate.contains(*range)) => candidate,
                None => return Some(candidate),
            };
            candidate = obstacle.next()?.with_prefix(candidate.prefix());
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocated_ranges_do_not_overlap_and_freed_ranges_are_reused_last() {
        let range = |text: &str| text.parse::<IpRange>().unwrap();
        let mut pool = RangePool::new(&NodeRangeSettings {
            cluster: vec![(range("10.0.0.0/21"), 24), (range("fd00::/56"), 64)],
            services: vec![range("10.0.0.0/22")],
        });
        pool.assign("by hand", vec![range("10.0.5.64/26")]);
        let first = Some(vec![range("10.0.4.0/24"), range("fd00::/64")]);
        assert_eq!([pool.allocate("a"), pool.allocate("a")], [first.clone(), first]);
        pool.assign("a", Vec::new());
        let next = ["b", "c", "d"].map(|node| pool.allocate(node).unwrap()[0].to_string());
        assert_eq!(next, ["10.0.6.0/24", "10.0.7.0/24", "10.0.4.0/24"]);
        assert_eq!(pool.allocate("e"), None);
    }
}
