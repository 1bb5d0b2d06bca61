//! A sorted, copy-on-write snapshot of the objects of a resource.
//!
//! A snapshot is a list of chunks of pointers. Snapshots share the list and the chunks until they
//! change them, so taking a snapshot copies one pointer, and an update copies one chunk and the
//! list of chunks.
//!
//! Invariants: objects are sorted bytewise by relative key, which matches the key order of the
//! store. No chunk is empty, and no chunk has more than [`CHUNK_MAX`] objects.
//!
//! Must not know: revisions, watchers.

use std::sync::Arc;

use super::Object;
use super::chunk::Chunk;
use super::limits::CHUNK_MAX;
use super::query::FieldValue;

/// All objects of a resource at one point in time. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub(super) struct CacheSnapshot {
    chunks: Arc<Vec<Arc<Chunk>>>,
    count: usize,
}

/// A position between two objects of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotPosition {
    chunk: usize,
    index: usize,
}

impl CacheSnapshot {
    /// Builds a snapshot from objects that are already sorted.
    pub(super) fn from_sorted(objects: Vec<Arc<Object>>) -> Self {
        debug_assert!(objects.is_sorted_by(|a, b| a.relative_key() < b.relative_key()));
        let count = objects.len();
        // Fill chunks only halfway, to leave space for later inserts.
        let chunks =
            objects.chunks(CHUNK_MAX / 2).map(|chunk| Chunk::new(chunk.to_vec())).collect();
        CacheSnapshot { chunks: Arc::new(chunks), count }
    }

    /// Returns the number of objects.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the object with the given relative key.
    pub(super) fn get(&self, key: &str) -> Option<&Arc<Object>> {
        let chunk = self.chunks.get(self.chunk_of(key)?)?;
        let index = chunk.binary_search_by(|object| object.relative_key().cmp(key)).ok()?;
        chunk.get(index)
    }

    /// Inserts an object, and returns the object that it replaces, if any.
    pub(super) fn insert(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(at) = chunk_of(chunks, object.relative_key()) else {
            chunks.push(Chunk::new(vec![object]));
            self.count += 1;
            return None;
        };
        // Invariant: objects are in order across chunks, too.
        debug_assert!(
            chunks.get(at + 1).is_none_or(|next| object.relative_key() < next[0].relative_key()),
            "{object:?} does not belong in chunk {at}"
        );
        let chunk = Chunk::edit(&mut chunks[at]);
        match chunk.binary_search_by(|other| other.relative_key().cmp(object.relative_key())) {
            Ok(index) => Some(std::mem::replace(&mut chunk[index], object)),
            Err(index) => {
                assert!(chunk.len() <= CHUNK_MAX, "chunk {at} has {} objects", chunk.len());
                chunk.insert(index, object);
                self.count += 1;
                if chunk.len() > CHUNK_MAX {
                    let upper = chunk.split_off(CHUNK_MAX / 2);
                    chunks.insert(at + 1, Chunk::new(upper));
                }
                None
            }
        }
    }

    /// Removes and returns the object with the given relative key.
    pub(super) fn remove(&mut self, key: &str) -> Option<Arc<Object>> {
        self.get(key)?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let at = chunk_of(chunks, key)?;
        let chunk = Chunk::edit(&mut chunks[at]);
        let index = chunk.binary_search_by(|object| object.relative_key().cmp(key)).ok()?;
        let removed = chunk.remove(index);
        if chunk.is_empty() {
            chunks.remove(at);
        }
        self.count -= 1;
        assert!(chunks.len() <= self.count, "{} chunks for {} objects", chunks.len(), self.count);
        Some(removed)
    }

    fn chunk_of(&self, key: &str) -> Option<usize> {
        chunk_of(&self.chunks, key)
    }

    /// Returns the position of the first object whose relative key is not less than the given key.
    pub(super) fn seek(&self, key: &str) -> SnapshotPosition {
        let Some(chunk) = self.chunk_of(key) else {
            return SnapshotPosition { chunk: 0, index: 0 };
        };
        let index = self.chunks[chunk].partition_point(|object| object.relative_key() < key);
        self.normalize(SnapshotPosition { chunk, index })
    }

    /// Returns the position after the last object.
    pub(super) fn end(&self) -> SnapshotPosition {
        SnapshotPosition { chunk: self.chunks.len(), index: 0 }
    }

    /// Returns the start and end positions of the objects whose relative keys start with `prefix`.
    pub(super) fn range(&self, prefix: &str) -> (SnapshotPosition, SnapshotPosition) {
        if prefix.is_empty() {
            return (SnapshotPosition { chunk: 0, index: 0 }, self.end());
        }
        (self.seek(prefix), self.seek(&prefix_end(prefix)))
    }

    /// Returns the object at a position, together with the next position.
    pub(super) fn at(
        &self,
        position: SnapshotPosition,
    ) -> Option<(&Arc<Object>, SnapshotPosition)> {
        let object = self.chunks.get(position.chunk)?.get(position.index)?;
        let next = SnapshotPosition { index: position.index + 1, ..position };
        Some((object, self.normalize(next)))
    }

    /// Iterates over the objects between two positions.
    pub(super) fn between(
        &self,
        from: SnapshotPosition,
        to: SnapshotPosition,
    ) -> impl Iterator<Item = &Arc<Object>> {
        let mut position = from;
        std::iter::from_fn(move || {
            let (object, next) = self.at(position).filter(|_| position < to)?;
            position = next;
            Some(object)
        })
    }

    /// Iterates over the objects between two positions, and skips almost all of them that lack the
    /// field value.
    pub(super) fn between_with(
        &self,
        from: SnapshotPosition,
        to: SnapshotPosition,
        term: &FieldValue,
    ) -> impl Iterator<Item = &Arc<Object>> {
        let chunks = self.chunks.iter().enumerate().take(to.chunk + 1).skip(from.chunk);
        chunks.flat_map(move |(chunk, objects)| {
            let is_inside = move |index| (from..to).contains(&SnapshotPosition { chunk, index });
            let found = objects.find(term).into_iter().filter(move |index| is_inside(*index));
            found.map(|index| &objects[index])
        })
    }

    /// Returns the number of objects between two positions.
    pub(super) fn distance(&self, from: SnapshotPosition, to: SnapshotPosition) -> usize {
        self.count_before(to).saturating_sub(self.count_before(from))
    }

    fn count_before(&self, position: SnapshotPosition) -> usize {
        let whole: usize = self.chunks.iter().take(position.chunk).map(|chunk| chunk.len()).sum();
        whole + position.index
    }

    /// Normalizes a position at the end of a chunk to the start of the next chunk.
    fn normalize(&self, position: SnapshotPosition) -> SnapshotPosition {
        match self.chunks.get(position.chunk) {
            Some(chunk) if position.index >= chunk.len() => {
                SnapshotPosition { chunk: position.chunk + 1, index: 0 }
            }
            _ => position,
        }
    }
}

/// Returns the index of the chunk that contains or would contain the key, or `None` if there are no
/// chunks.
fn chunk_of(chunks: &[Arc<Chunk>], key: &str) -> Option<usize> {
    let first =
        |chunk: &Arc<Chunk>| chunk.first().is_some_and(|object| object.relative_key() <= key);
    let after = chunks.partition_point(first);
    (!chunks.is_empty()).then(|| after.saturating_sub(1))
}

/// Returns the smallest key greater than all keys with `prefix`. The prefix ends with `/`, and the
/// byte after `/` is `0`.
fn prefix_end(prefix: &str) -> String {
    let stem = prefix.strip_suffix('/').unwrap_or(prefix);
    format!("{stem}0")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::cache::testing::object;

    #[derive(Debug, Clone)]
    enum SnapshotStep {
        Insert(u16),
        Remove(u16),
        Keep,
    }

    fn step() -> impl Strategy<Value = SnapshotStep> {
        prop_oneof![
            6 => (0_u16..1500).prop_map(SnapshotStep::Insert),
            3 => (0_u16..1500).prop_map(SnapshotStep::Remove),
            1 => Just(SnapshotStep::Keep),
        ]
    }

    fn test_key(number: u16) -> String {
        // These namespace names share a prefix and continue with bytes just below and above the
        // slash.
        let namespaces = ["a", "a-b", "a.b", "a0", "b"];
        format!("{}/{number}", namespaces[usize::from(number) % namespaces.len()])
    }

    type Model = BTreeMap<String, u64>;

    fn check(snapshot: &CacheSnapshot, model: &Model) {
        let all = snapshot.range("");
        let seen = snapshot.between(all.0, all.1);
        let seen: Vec<_> = seen.map(|o| (o.relative_key().to_owned(), o.revision().0)).collect();
        let wanted: Vec<_> =
            model.iter().map(|(object_key, at)| (object_key.clone(), *at)).collect();
        assert_eq!(seen, wanted);
        assert_eq!(snapshot.len(), model.len());
        for prefix in ["a/", "a-b/", "b/", "none/"] {
            let (from, to) = snapshot.range(prefix);
            let wanted: Vec<_> = model.keys().filter(|key| key.starts_with(prefix)).collect();
            let seen: Vec<_> = snapshot.between(from, to).map(|o| o.relative_key()).collect();
            assert_eq!(seen, wanted);
            assert_eq!(snapshot.distance(from, to), wanted.len());
            let term = FieldValue::new("metadata.namespace", prefix.trim_end_matches('/'));
            let found = snapshot.between_with(all.0, all.1, &term).map(|o| o.relative_key());
            assert_eq!(found.collect::<Vec<_>>(), wanted);
            assert_eq!(snapshot.between_with(to, all.1, &term).count(), 0);
        }
        for (object_key, revision) in model.iter().step_by(17) {
            assert_eq!(snapshot.get(object_key).map(|o| o.revision().0), Some(*revision));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

        #[test]
        fn snapshot_behaves_like_an_ordered_map_and_clones_are_isolated(
            steps in proptest::collection::vec(step(), 1..3000)
        ) {
            let (mut snapshot, mut model) = (CacheSnapshot::default(), Model::new());
            let mut kept = Vec::new();
            for (at, step) in steps.into_iter().enumerate() {
                let revision = at as u64 + 1;
                match step {
                    SnapshotStep::Insert(number) => {
                        let place = test_key(number);
                        let before = snapshot.insert(object(&place, revision));
                        let expected = model.insert(place, revision);
                        prop_assert_eq!(before.map(|o| o.revision().0), expected);
                    }
                    SnapshotStep::Remove(number) => {
                        let place = test_key(number);
                        let before = snapshot.remove(&place).map(|o| o.revision().0);
                        prop_assert_eq!(before, model.remove(&place));
                    }
                    SnapshotStep::Keep if kept.len() < 20 => {
                        kept.push((snapshot.clone(), model.clone()));
                    }
                    SnapshotStep::Keep if at % 16 == 0 => check(&snapshot, &model),
                    SnapshotStep::Keep => {}
                }
            }
            check(&snapshot, &model);
            for (snapshot, model) in &kept {
                check(snapshot, model);
            }
        }
    }

    #[test]
    fn snapshot_built_from_sorted_objects_matches_the_model() {
        let objects: Vec<_> = (0..1000).map(|at| object(&format!("n/{at:04}"), at + 1)).collect();
        let snapshot = CacheSnapshot::from_sorted(objects);
        let model = (0..1000).map(|at| (format!("n/{at:04}"), at + 1)).collect();
        check(&snapshot, &model);
    }
}
