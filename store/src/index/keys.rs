//! Sorted keys packed into one buffer, with their common prefix stored only once.
//!
//! Invariants: keys strictly increase. `bytes` is the shared prefix followed by the suffixes in
//! order, and `ends[i]` is the offset where suffix `i` ends. The stored prefix may be shorter than
//! the longest common prefix, but never longer.
//!
//! This takes one allocation instead of one per key, and a copy is a `memcpy`, which suits
//! copy-on-write nodes.

use std::cmp::Ordering;
use std::ops::Range;

/// A sorted, prefix-compressed list of keys.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedKeys {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    prefix: u32,
}

impl PackedKeys {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix as usize]
    }

    fn start(&self, at: usize) -> usize {
        if at == 0 { self.prefix as usize } else { self.ends[at - 1] as usize }
    }

    fn suffix(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.ends[at] as usize]
    }

    /// Replaces the contents of `buffer` with the key at position `at`.
    pub(super) fn read(&self, at: usize, buffer: &mut Vec<u8>) {
        buffer.clear();
        buffer.extend_from_slice(self.prefix());
        buffer.extend_from_slice(self.suffix(at));
    }

    pub(super) fn key(&self, at: usize) -> Vec<u8> {
        let mut key = Vec::with_capacity(self.prefix().len() + self.suffix(at).len());
        self.read(at, &mut key);
        key
    }

    /// Returns the position of `key`, or `Err` with the position where it would be inserted.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            // All stored keys start with the prefix and `key` does not, so `key` sorts before or
            // after all of them.
            return Err(if key < self.prefix() { 0 } else { self.len() });
        };
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match self.suffix(middle).cmp(suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Returns the number of keys less than `key`.
    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|position| position)
    }

    /// Returns the number of keys less than or equal to `key`.
    pub(super) fn at_or_below(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|position| position, |position| position + 1)
    }

    /// Inserts a key at the position that [`PackedKeys::search`] returned.
    pub(super) fn insert(&mut self, at: usize, key: &[u8]) {
        if self.ends.is_empty() {
            // The first key is stored entirely as a suffix, because the next key would shorten any
            // prefix again.
            self.bytes.clear();
            self.prefix = 0;
        }
        let shared = common_prefix(self.prefix(), key);
        if shared < self.prefix as usize {
            *self = self.copy_with_prefix(0..self.len(), shared);
        }
        let suffix = &key[self.prefix as usize..];
        let (start, old_end) = (self.start(at), self.bytes.len());
        grow(&mut self.bytes, suffix.len());
        self.bytes.resize(old_end + suffix.len(), 0);
        self.bytes.copy_within(start..old_end, start + suffix.len());
        self.bytes[start..start + suffix.len()].copy_from_slice(suffix);
        grow(&mut self.ends, 1);
        self.ends.insert(at, offset(start));
        for end in &mut self.ends[at..] {
            *end += offset(suffix.len());
        }
    }

    pub(super) fn remove(&mut self, at: usize) {
        let range = self.start(at)..self.ends[at] as usize;
        let length = offset(range.len());
        self.bytes.drain(range);
        self.ends.remove(at);
        for end in &mut self.ends[at..] {
            *end -= length;
        }
    }

    /// Returns a compact copy of a range of the keys, using their longest common prefix.
    pub(super) fn part(&self, places: Range<usize>) -> Self {
        let shared = match places.len() {
            0 | 1 => 0,
            _ => {
                let (first, last) = (self.suffix(places.start), self.suffix(places.end - 1));
                // The keys are sorted, so a prefix shared by the first and last key is shared by
                // all.
                self.prefix().len() + common_prefix(first, last)
            }
        };
        self.copy_with_prefix(places, shared)
    }

    /// Appends the keys of `above`, which must all be greater than the existing keys.
    pub(super) fn append(&mut self, above: &PackedKeys) {
        for position in 0..above.len() {
            self.insert(self.len(), &above.key(position));
        }
    }

    /// Returns a copy of the keys in `places` that uses their first `prefix` bytes as the shared
    /// prefix.
    fn copy_with_prefix(&self, places: Range<usize>, prefix: usize) -> Self {
        if places.is_empty() {
            return Self::default();
        }
        let old = self.prefix().len();
        let suffixes: usize = places.clone().map(|position| self.suffix(position).len()).sum();
        let length = prefix + suffixes + places.len() * old - places.len() * prefix;
        let mut bytes = Vec::with_capacity(length);
        let mut ends = Vec::with_capacity(places.len());
        bytes.extend_from_slice(&self.key(places.start)[..prefix]);
        for position in places {
            if prefix < old {
                bytes.extend_from_slice(&self.prefix()[prefix..]);
                bytes.extend_from_slice(self.suffix(position));
            } else {
                bytes.extend_from_slice(&self.suffix(position)[prefix - old..]);
            }
            ends.push(offset(bytes.len()));
        }
        Self { bytes, ends, prefix: offset(prefix) }
    }

    /// Returns the heap usage. *Units*: bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<u32>()
    }
}

/// Reserves space for `more` items, growing by an eighth at a time. Doubling would leave a quarter
/// of the index's memory unused.
pub(super) fn grow<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more.max(vec.len() / 8).max(2));
    }
}

/// Copies items for a write that will probably add one more, which would copy them again.
pub(super) fn clone_with_space<T: Clone>(items: &[T]) -> Vec<T> {
    let mut copy = Vec::with_capacity(items.len() + usize::from(!items.is_empty()));
    copy.extend_from_slice(items);
    copy
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn offset(length: usize) -> u32 {
    u32::try_from(length).expect("a node's keys are far below 4 GiB: requests are bounded")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn keys_of(packed: &PackedKeys) -> Vec<Vec<u8>> {
        (0..packed.len()).map(|position| packed.key(position)).collect()
    }

    proptest! {
        #[test]
        fn behaves_as_a_sorted_list_of_keys(
            steps in prop::collection::vec((any::<bool>(), "(ab?|abc|)[a-c]{0,4}"), 0..60),
            cut in 0_usize..60,
        ) {
            let (mut packed, mut plain) = (PackedKeys::default(), Vec::<Vec<u8>>::new());
            for (add, key) in steps {
                let key = key.into_bytes();
                prop_assert_eq!(packed.search(&key), plain.binary_search(&key));
                match (packed.search(&key), add) {
                    (Err(place), true) => {
                        packed.insert(place, &key);
                        plain.insert(place, key);
                    }
                    (Ok(place), false) => {
                        packed.remove(place);
                        plain.remove(place);
                    }
                    _ => {}
                }
                prop_assert_eq!(keys_of(&packed), plain.clone());
            }
            let cut = cut.min(plain.len());
            let (mut below, above) = (packed.part(0..cut), packed.part(cut..plain.len()));
            prop_assert_eq!(keys_of(&below), &plain[..cut]);
            prop_assert_eq!(keys_of(&above), &plain[cut..]);
            below.append(&above);
            prop_assert_eq!(keys_of(&below), plain);
        }
    }

    #[test]
    fn shared_prefix_is_stored_once() {
        let mut packed = PackedKeys::default();
        for number in 0..50_u32 {
            packed.insert(packed.len(), format!("/registry/pods/default/{number:04}").as_bytes());
        }
        let tight = packed.part(0..50);
        assert!(tight.heap_bytes() < 50 * (4 + 4) + 24, "{}", tight.heap_bytes());
    }
}
