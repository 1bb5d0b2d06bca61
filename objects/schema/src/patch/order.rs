//! Orders a merged list. Elements that the patch names follow the patch's order, the other elements
//! keep their original order, and the two groups are interleaved by original position.

use std::collections::HashMap;

use crate::Value;

/// How the elements of a list are identified.
#[derive(Clone, Copy)]
pub(super) enum ElementIdentity<'a> {
    /// By the value itself.
    Scalar,
    /// By the value under a key.
    Key(&'a str),
}

impl ElementIdentity<'_> {
    /// Returns the value that identifies an element. All elements that lack the key have the same
    /// identity.
    pub(super) fn of<'a>(&self, element: &'a Value) -> &'a Value {
        match self {
            Self::Scalar => element,
            Self::Key(key) => element.get(key).unwrap_or(&Value::Null),
        }
    }
}

/// The index of the first list element with each identity. A hash map is used because only the
/// request body size limits the length of a list.
struct Positions<'a> {
    identity: ElementIdentity<'a>,
    first: HashMap<&'a Value, usize>,
}

impl<'a> Positions<'a> {
    fn new(list: impl IntoIterator<Item = &'a Value>, identity: ElementIdentity<'a>) -> Self {
        let list = list.into_iter();
        let mut first = HashMap::with_capacity(list.size_hint().0);
        for (index, element) in list.enumerate() {
            first.entry(identity.of(element)).or_insert(index);
        }
        Self { identity, first }
    }

    fn of(&self, element: &Value) -> Option<usize> {
        self.first.get(self.identity.of(element)).copied()
    }
}

/// Orders the elements of a merged list. `before` is the list as it was, `wanted` names elements in
/// the order in which they should come.
pub(super) fn order_elements<'a>(
    merged: Vec<Value>,
    wanted: impl IntoIterator<Item = &'a Value>,
    before: &'a [Value],
    identity: ElementIdentity<'a>,
) -> Vec<Value> {
    let wanted = Positions::new(wanted, identity);
    let before = Positions::new(before, identity);
    let (mut named, mut rest): (Vec<_>, Vec<_>) =
        merged.into_iter().partition(|element| wanted.of(element).is_some());
    named.sort_by_key(|element| wanted.of(element));
    rest.sort_by_key(|element| before.of(element));
    interleave(rest, named, &before)
}

/// Merges two ordered lists, taking from `rest` while its next element came before the next element
/// of `named` in the original list.
fn interleave(rest: Vec<Value>, named: Vec<Value>, before: &Positions<'_>) -> Vec<Value> {
    let mut all = Vec::with_capacity(rest.len() + named.len());
    let (mut rest, mut named) = (rest.into_iter().peekable(), named.into_iter().peekable());
    while let (Some(left), Some(right)) = (rest.peek(), named.peek()) {
        let positions = (before.of(left), before.of(right));
        let from_rest = matches!(positions, (Some(left), Some(right)) if left < right);
        all.extend(if from_rest { rest.next() } else { named.next() });
    }
    all.extend(rest);
    all.extend(named);
    all
}
