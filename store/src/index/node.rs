//! The nodes of the index tree. Leaves hold keys with their histories, and branches hold children
//! with their counts.
//!
//! Invariants:
//! - a child's counts describe its subtree, and `newest` is at least the revision of every row in
//!   it;
//! - the keys of child `i + 1` are at or above separator `i`, and the keys of child `i` are below
//!   it;
//! - all leaves are at the same depth, a branch has at least one child, and no child is empty;
//! - nodes are shared with snapshots, so every change goes through `Arc::make_mut`.

use std::sync::Arc;

use super::history::{History, IndexRow};
use super::keys::{PackedKeys, grow};
use super::leaf::{LEAF_KEYS_MAX, Leaf, LeafEntries};
use crate::types::Revision;

/// The maximum number of children in a branch. A write to a shared path copies the child pointers
/// at each level, so wider branches cost more reference counting and narrower branches cost more
/// levels. The limit is small in tests.
pub(super) const BRANCH_CHILDREN_MAX: usize = if cfg!(test) { 4 } else { 16 };

/// Summary counts of a subtree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// The number of keys whose newest row is a put.
    pub(super) live: u64,
    /// The number of keys with any row.
    pub(super) present: u64,
    /// The total number of rows.
    pub(super) rows: u64,
    /// An upper bound on the revisions of the rows.
    pub(super) newest: Revision,
}

impl Counts {
    pub(super) fn from_history(history: &History) -> Self {
        Self {
            live: u64::from(history.is_live()),
            present: 1,
            rows: history.len() as u64,
            newest: history.newest().main(),
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            live: self.live + other.live,
            present: self.present + other.present,
            rows: self.rows + other.rows,
            newest: self.newest.max(other.newest),
        }
    }

    /// Subtracts the counts of `other`. `newest` is unchanged, because it is only an upper bound.
    pub(super) fn minus(self, other: Self) -> Self {
        Self {
            live: self.live - other.live,
            present: self.present - other.present,
            rows: self.rows - other.rows,
            newest: self.newest,
        }
    }

    /// Returns whether the subtree has no superseded rows or tombstones, so that a compaction can
    /// skip it.
    pub(super) fn is_compact(&self) -> bool {
        self.rows == self.live
    }
}

/// A subtree with its counts.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) node: Arc<IndexNode>,
    pub(super) counts: Counts,
}

#[derive(Clone, Debug)]
pub(super) enum IndexNode {
    Leaf(Leaf),
    Branch(Branch),
}

/// An inner node of the tree. Invariant: `separators.len() + 1 == children.len()`.
#[derive(Clone, Debug)]
pub(super) struct Branch {
    /// The copies of a branch share the separators, which change only with its number of children.
    pub(super) separators: Arc<PackedKeys>,
    pub(super) children: Vec<Child>,
}

/// The upper half of a node that was split, and the separator key at which it starts.
pub(super) struct Split {
    separator: Vec<u8>,
    above: Child,
}

/// The result of an append: the change of the counts, and the previous row.
pub(super) struct AppendOutcome {
    before: Counts,
    after: Counts,
    split: Option<Split>,
    pub(super) previous: Option<IndexRow>,
    pub(super) row: IndexRow,
}

/// A callback that receives a key's newest row and returns the row to append, or `None` to leave
/// the key unchanged.
pub(super) type NextRow<'a> = &'a mut dyn FnMut(Option<&IndexRow>) -> Option<IndexRow>;

impl Child {
    pub(super) fn empty() -> Self {
        Self { node: Arc::new(IndexNode::Leaf(Leaf::default())), counts: Counts::default() }
    }

    fn new(node: IndexNode) -> Self {
        let counts = match &node {
            IndexNode::Leaf(leaf) => leaf.histories().map(Counts::from_history).fold_counts(),
            IndexNode::Branch(branch) => {
                branch.children.iter().map(|child| child.counts).fold_counts()
            }
        };
        Self { node: Arc::new(node), counts }
    }

    /// Appends a row to a key in the tree rooted here. The tree grows by one level if the root
    /// splits.
    pub(super) fn append_at_root(
        &mut self,
        key: &[u8],
        next: NextRow<'_>,
    ) -> Option<AppendOutcome> {
        let mut appended = self.append(key, next)?;
        if let Some(split) = appended.split.take() {
            let mut separators = PackedKeys::default();
            separators.insert(0, &split.separator);
            let separators = Arc::new(separators);
            let below = std::mem::replace(self, Child::empty());
            let children = vec![below, split.above];
            *self = Child::new(IndexNode::Branch(Branch { separators, children }));
        }
        Some(appended)
    }

    fn append(&mut self, key: &[u8], next: NextRow<'_>) -> Option<AppendOutcome> {
        let mut appended = match Arc::make_mut(&mut self.node) {
            IndexNode::Leaf(leaf) => leaf.append(key, next)?,
            IndexNode::Branch(branch) => {
                let place = branch.separators.at_or_below(key);
                let mut appended = branch.children[place].append(key, next)?;
                appended.split =
                    appended.split.take().and_then(|split| branch.insert_split(place, split));
                appended
            }
        };
        self.counts = self.counts.minus(appended.before).plus(appended.after);
        if let Some(split) = &mut appended.split {
            self.counts = self.counts.minus(split.above.counts);
        }
        Some(appended)
    }

    /// Asserts the module's invariants for the whole subtree, and returns its depth. Takes O(n), so
    /// it is only for tests.
    #[cfg(any(test, feature = "conformance"))]
    pub(super) fn check(&self) -> usize {
        let fresh = Child { node: Arc::clone(&self.node), ..Child::new((*self.node).clone()) };
        let newest = self.counts.newest;
        assert!(newest >= fresh.counts.newest, "the newest row is above its bound");
        assert_eq!(self.counts, Counts { newest, ..fresh.counts }, "counts differ from the rows");
        match &*self.node {
            IndexNode::Leaf(leaf) => {
                assert_eq!(leaf.keys().len(), leaf.len());
                assert!(leaf.len() <= LEAF_KEYS_MAX);
                1
            }
            IndexNode::Branch(branch) => {
                assert_eq!(branch.separators.len() + 1, branch.children.len());
                assert!(branch.children.len() <= BRANCH_CHILDREN_MAX);
                assert!(branch.children.iter().all(|child| child.counts.present > 0));
                let depths: Vec<usize> = branch.children.iter().map(Child::check).collect();
                assert!(depths.iter().all(|depth| *depth == depths[0]), "leaves are equally deep");
                depths[0] + 1
            }
        }
    }

    /// Returns the heap usage, excluding allocator overhead. *Units*: bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        let inside: usize = match &*self.node {
            IndexNode::Leaf(leaf) => leaf.heap_bytes(),
            IndexNode::Branch(branch) => {
                16 + size_of::<PackedKeys>()
                    + branch.separators.heap_bytes()
                    + branch.children.capacity() * size_of::<Child>()
                    + branch.children.iter().map(Child::heap_bytes).sum::<usize>()
            }
        };
        16 + size_of::<IndexNode>() + inside
    }

    /// Returns the number of keys in a leaf, or of children in a branch.
    pub(super) fn width(&self) -> usize {
        match &*self.node {
            IndexNode::Leaf(leaf) => leaf.len(),
            IndexNode::Branch(branch) => branch.children.len(),
        }
    }
}

trait FoldCounts: Iterator<Item = Counts> + Sized {
    fn fold_counts(self) -> Counts {
        self.fold(Counts::default(), Counts::plus)
    }
}

impl<I: Iterator<Item = Counts>> FoldCounts for I {}

impl Leaf {
    fn append(&mut self, key: &[u8], next: NextRow<'_>) -> Option<AppendOutcome> {
        match self.keys().search(key) {
            Ok(place) => {
                let history = self.history_mut(place);
                let row = next(Some(history.newest()))?;
                let (before, previous) = (Counts::from_history(history), Some(*history.newest()));
                history.push(row);
                let after = Counts::from_history(history);
                Some(AppendOutcome { before, after, split: None, previous, row })
            }
            Err(place) => {
                let row = next(None)?;
                let history = History::One(row);
                let after = Counts::from_history(&history);
                let split = self.entries_mut().insert(place, key, history);
                Some(AppendOutcome { before: Counts::default(), after, split, previous: None, row })
            }
        }
    }
}

impl LeafEntries {
    fn insert(&mut self, place: usize, key: &[u8], history: History) -> Option<Split> {
        if self.histories.len() < LEAF_KEYS_MAX {
            self.keys.insert(place, key);
            grow(&mut self.histories, 1);
            self.histories.insert(place, history);
            return None;
        }
        // When a key is appended at the end, leave the full leaf intact, so that sequential inserts
        // fill their leaves.
        let cut = if place == LEAF_KEYS_MAX { place } else { LEAF_KEYS_MAX / 2 };
        let mut above = self.split_off(cut);
        let (half, place) =
            if place >= cut { (&mut above, place - cut) } else { (&mut *self, place) };
        half.keys.insert(place, key);
        half.histories.insert(place, history);
        let separator = above.keys.key(0);
        Some(Split { separator, above: Child::new(IndexNode::Leaf(Leaf::new(above))) })
    }

    fn split_off(&mut self, cut: usize) -> Self {
        let keys = self.keys.part(cut..self.keys.len());
        let histories = self.histories.split_off(cut);
        // A split is the only time that an insert extends a leaf's shared prefix to its maximum
        // length.
        self.keys = self.keys.part(0..cut);
        self.histories.shrink_to_fit();
        Self { keys, histories }
    }
}

impl Branch {
    /// Inserts the upper half of the split child `place` after that child, and splits this branch
    /// if it overflows.
    fn insert_split(&mut self, place: usize, split: Split) -> Option<Split> {
        Arc::make_mut(&mut self.separators).insert(place, &split.separator);
        grow(&mut self.children, 1);
        self.children.insert(place + 1, split.above);
        let count = self.children.len();
        if count <= BRANCH_CHILDREN_MAX {
            return None;
        }
        let cut = if place + 2 == count { count - 1 } else { count / 2 };
        let separator = self.separators.key(cut - 1);
        let above = Branch {
            separators: Arc::new(self.separators.part(cut..self.separators.len())),
            children: self.children.split_off(cut),
        };
        self.separators = Arc::new(self.separators.part(0..cut - 1));
        self.children.shrink_to_fit();
        Some(Split { separator, above: Child::new(IndexNode::Branch(above)) })
    }

    /// Removes empty children, and merges neighbours that together fit in half a node.
    pub(super) fn merge_small_children(&mut self) {
        let mut place = 0;
        while place < self.children.len() {
            if self.children[place].counts.present == 0 {
                self.remove(place);
            } else if place > 0 && self.are_joinable(place - 1) {
                self.join(place - 1);
            } else {
                place += 1;
            }
        }
    }

    fn remove(&mut self, place: usize) {
        self.children.remove(place);
        if self.separators.len() > 0 {
            Arc::make_mut(&mut self.separators).remove(place.saturating_sub(1));
        }
    }

    fn are_joinable(&self, place: usize) -> bool {
        let width = self.children[place].width() + self.children[place + 1].width();
        match &*self.children[place].node {
            IndexNode::Leaf(_) => width <= LEAF_KEYS_MAX / 2,
            IndexNode::Branch(_) => width <= BRANCH_CHILDREN_MAX / 2,
        }
    }

    /// Merges child `place + 1` into child `place`.
    fn join(&mut self, place: usize) {
        let separator = self.separators.key(place);
        let above = self.children.remove(place + 1);
        Arc::make_mut(&mut self.separators).remove(place);
        let below = &mut self.children[place];
        match (Arc::make_mut(&mut below.node), &*above.node) {
            (IndexNode::Leaf(below), IndexNode::Leaf(above)) => {
                let below = below.entries_mut();
                below.keys.append(above.keys());
                below.histories.extend(above.histories().cloned());
            }
            (IndexNode::Branch(below), IndexNode::Branch(above)) => {
                let separators = Arc::make_mut(&mut below.separators);
                separators.insert(separators.len(), &separator);
                separators.append(&above.separators);
                below.children.extend_from_slice(&above.children);
                // The last child of the lower branch and the first child of the upper branch are
                // adjacent after the merge, and may be mergeable too.
                below.merge_small_children();
            }
            _ => unreachable!("all leaves are equally deep"),
        }
        below.counts = below.counts.plus(above.counts);
    }
}
