//! Runs one bounded step of a compaction over the index tree.
//!
//! Subtrees without superseded rows are skipped without being read, and a leaf is copied only if it
//! loses a row. A step may stop in the middle of a key's rows. The oldest rows are dropped first,
//! so the remaining rows still form a valid history.

use std::sync::Arc;

use super::DroppedRow;
use super::leaf::LeafEntries;
use super::node::{Branch, Child, Counts, IndexNode};
use crate::types::Revision;

/// The remaining budget of a step, and the rows that it dropped.
pub(super) struct CompactionBudget {
    pub(super) at: Revision,
    /// The remaining budget. Each dropped row, and each leaf inspected without a change, costs one
    /// unit.
    pub(super) budget: usize,
    pub(super) dropped: Vec<DroppedRow>,
    /// The key at which the next step resumes, set once the budget is used up.
    pub(super) next: Option<Vec<u8>>,
}

impl Child {
    /// Compacts the subtree, starting at the key `from`.
    pub(super) fn compact(&mut self, from: Option<&[u8]>, step: &mut CompactionBudget) {
        if self.counts.is_compact() {
            return;
        }
        match &*self.node {
            IndexNode::Leaf(leaf) => {
                let first = from.map_or(0, |from| leaf.keys().below(from));
                if step.budget == 0 {
                    // Leave the remaining keys to the next step. There are none if `from` is past
                    // the end of this leaf.
                    step.next = (first < leaf.len()).then(|| leaf.keys().key(first));
                    return;
                }
                let loses = |place: &usize| leaf.history(*place).dropped_by(step.at) > 0;
                let Some(first) = (first..leaf.len()).find(loses) else {
                    step.budget -= 1;
                    return;
                };
                let IndexNode::Leaf(leaf) = Arc::make_mut(&mut self.node) else { return };
                self.counts = leaf.entries_mut().compact(first, self.counts, step);
            }
            IndexNode::Branch(branch) => {
                let first = from.map_or(0, |from| branch.separators.at_or_below(from));
                let IndexNode::Branch(branch) = Arc::make_mut(&mut self.node) else { return };
                self.counts = branch.compact(first, from, self.counts, step);
            }
        }
    }

    /// Reduces the height of the tree by removing root levels that a compaction left empty or with
    /// a single child.
    pub(super) fn collapse_root(&mut self) {
        if self.counts.present == 0 {
            *self = Child::empty();
        }
        while let IndexNode::Branch(branch) = &*self.node {
            let [only] = branch.children.as_slice() else { return };
            *self = only.clone();
        }
    }
}

impl Branch {
    fn compact(
        &mut self,
        first: usize,
        mut from: Option<&[u8]>,
        mut counts: Counts,
        step: &mut CompactionBudget,
    ) -> Counts {
        for child in &mut self.children[first..] {
            let before = child.counts;
            child.compact(from.take(), step);
            counts = counts.minus(before).plus(child.counts);
            if step.next.is_some() {
                break;
            }
        }
        self.merge_small_children();
        counts
    }
}

impl LeafEntries {
    fn compact(&mut self, first: usize, mut counts: Counts, step: &mut CompactionBudget) -> Counts {
        let mut place = first;
        while place < self.histories.len() {
            let history = &mut self.histories[place];
            let gone = history.dropped_by(step.at);
            let now = gone.min(step.budget);
            let dropped = history.rows().take(now);
            step.dropped.extend(
                dropped.map(|row| DroppedRow { at: row.at(), tombstone: row.is_tombstone() }),
            );
            step.budget -= now;
            counts = counts.minus(Counts::from_history(history));
            if now < history.len() {
                if now > 0 {
                    history.drop_oldest(now);
                }
                counts = counts.plus(Counts::from_history(history));
                if now < gone {
                    step.next = Some(self.keys.key(place));
                    break;
                }
                place += 1;
            } else {
                self.keys.remove(place);
                self.histories.remove(place);
            }
        }
        self.shrink_if_sparse();
        counts
    }

    fn shrink_if_sparse(&mut self) {
        if self.histories.capacity() > 2 * self.histories.len() {
            self.histories.shrink_to_fit();
            self.keys = self.keys.part(0..self.keys.len());
        }
    }
}
