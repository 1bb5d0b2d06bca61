//! Read operations on the index tree: scans, counts and lookups by position.
//!
//! A subtree with no writes after the requested revision is counted from its stored counts alone. A
//! read at an old revision therefore costs only the page plus the changes since that revision.

use std::ops::ControlFlow;

use super::leaf::Leaf;
use super::node::{Branch, Child, IndexNode};
use super::{At, KeyState};
use crate::engine::Direction;

/// The requested key range within a subtree. `None` means that the range is unbounded on that side.
#[derive(Clone, Copy)]
pub(super) struct Bounds<'a> {
    pub(super) from: Option<&'a [u8]>,
    pub(super) to: Option<&'a [u8]>,
}

impl Bounds<'_> {
    fn is_everything(&self) -> bool {
        self.from.is_none() && self.to.is_none()
    }

    fn is_empty(&self) -> bool {
        matches!((self.from, self.to), (Some(from), Some(to)) if to <= from)
    }
}

impl Branch {
    /// Returns the positions of the first and last child that may contain keys within `bounds`.
    fn child_range(&self, bounds: Bounds<'_>) -> (usize, usize) {
        let first = bounds.from.map_or(0, |from| self.separators.at_or_below(from));
        let last = bounds.to.map_or(self.children.len() - 1, |to| self.separators.below(to));
        (first, last)
    }

    /// Returns the bounds that apply within child `place`.
    fn child_bounds<'a>(bounds: Bounds<'a>, place: usize, places: (usize, usize)) -> Bounds<'a> {
        Bounds {
            from: bounds.from.filter(|_| place == places.0),
            to: bounds.to.filter(|_| place == places.1),
        }
    }
}

impl Leaf {
    fn key_positions(&self, bounds: Bounds<'_>) -> std::ops::Range<usize> {
        let first = bounds.from.map_or(0, |from| self.keys().below(from));
        let end = bounds.to.map_or(self.len(), |to| self.keys().below(to));
        first..end.max(first)
    }

    pub(super) fn state(&self, place: usize, at: At) -> Option<KeyState> {
        let history = self.history(place);
        match at {
            At::Latest => history.newest().state(),
            At::Revision(at) => history.newest_at(at)?.state(),
        }
    }
}

impl Child {
    pub(super) fn find(&self, key: &[u8]) -> Option<(&Leaf, usize)> {
        let mut node = &*self.node;
        loop {
            match node {
                IndexNode::Leaf(leaf) => return Some((leaf, leaf.keys().search(key).ok()?)),
                IndexNode::Branch(branch) => {
                    node = &branch.children[branch.separators.at_or_below(key)].node;
                }
            }
        }
    }

    /// Returns whether the state at `at` equals the latest state throughout the subtree.
    fn is_unchanged_since(&self, at: At) -> bool {
        match at {
            At::Latest => true,
            At::Revision(at) => self.counts.newest <= at,
        }
    }

    pub(super) fn count(&self, bounds: Bounds<'_>, at: At) -> u64 {
        if bounds.is_empty() {
            return 0;
        }
        if bounds.is_everything() && self.is_unchanged_since(at) {
            return self.counts.live;
        }
        match &*self.node {
            IndexNode::Leaf(leaf) => {
                let exists = |place: &usize| leaf.state(*place, at).is_some();
                leaf.key_positions(bounds).filter(exists).count() as u64
            }
            IndexNode::Branch(branch) => {
                let places = branch.child_range(bounds);
                let children = branch.children.iter().enumerate();
                children
                    .take(places.1 + 1)
                    .skip(places.0)
                    .map(|(place, child)| {
                        child.count(Branch::child_bounds(bounds, place, places), at)
                    })
                    .sum()
            }
        }
    }

    /// Returns the `n`-th live key of the subtree, counting from 0.
    pub(super) fn nth(&self, mut n: u64) -> Option<Vec<u8>> {
        let mut node = &*self.node;
        loop {
            match node {
                IndexNode::Leaf(leaf) => {
                    let mut live = (0..leaf.len()).filter(|place| leaf.history(*place).is_live());
                    return live.nth(usize::try_from(n).ok()?).map(|place| leaf.keys().key(place));
                }
                IndexNode::Branch(branch) => {
                    let child = branch.children.iter().find(|child| {
                        let here = n < child.counts.live;
                        n -= if here { 0 } else { child.counts.live };
                        here
                    });
                    node = &child?.node;
                }
            }
        }
    }

    pub(super) fn scan(
        &self,
        bounds: Bounds<'_>,
        at: At,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> ControlFlow<()> {
        if bounds.is_empty() || (self.counts.live == 0 && self.is_unchanged_since(at)) {
            return ControlFlow::Continue(());
        }
        match &*self.node {
            IndexNode::Leaf(leaf) => {
                for_each_in_direction(leaf.key_positions(bounds), direction, |place| {
                    match leaf.state(place, at) {
                        Some(state) => visit.key(leaf, place, state),
                        None => ControlFlow::Continue(()),
                    }
                })
            }
            IndexNode::Branch(branch) => {
                let places = branch.child_range(bounds);
                for_each_in_direction(places.0..places.1 + 1, direction, |place| {
                    let inner = Branch::child_bounds(bounds, place, places);
                    branch.children[place].scan(inner, at, direction, visit)
                })
            }
        }
    }
}

/// A scan's visitor, with a buffer for reassembling prefix-compressed keys.
pub(super) struct Visit<'a> {
    pub(super) visit: &'a mut dyn FnMut(&[u8], KeyState) -> ControlFlow<()>,
    pub(super) key: Vec<u8>,
}

impl Visit<'_> {
    fn key(&mut self, leaf: &Leaf, place: usize, state: KeyState) -> ControlFlow<()> {
        leaf.keys().read(place, &mut self.key);
        (self.visit)(&self.key, state)
    }
}

fn for_each_in_direction(
    mut places: std::ops::Range<usize>,
    direction: Direction,
    step: impl FnMut(usize) -> ControlFlow<()>,
) -> ControlFlow<()> {
    match direction {
        Direction::Ascending => places.try_for_each(step),
        Direction::Descending => places.rev().try_for_each(step),
    }
}
