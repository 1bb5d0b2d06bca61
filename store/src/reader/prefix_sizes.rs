//! Finds the prefixes that take the most space, with their history.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use proto::admin::PrefixSize;
use proto::key_range::first_segments;

use super::Reader;
use crate::error::StorageError;
use crate::format::layout::{first_name, read_name};
use crate::index::At;
use crate::summaries::HistorySource;

/// The number of prefixes at which the smaller half is forgotten. Sizes are exact below it.
const COUNTED_MAX: usize = 50_000;
const RETURNED_MAX: usize = 100;
/// The number of bytes after the requested prefix by which keys are grouped, at most.
const SEGMENTS_BYTES_MAX: usize = 256;

impl Reader {
    /// Returns the largest groups of the keys with a prefix, as `SizesRequest` describes them.
    /// Scans the whole history, so do not call it on an async thread.
    pub fn prefix_sizes(&self, prefix: &[u8]) -> Result<Vec<PrefixSize>, StorageError> {
        let (root, segments) = (self.root(), if prefix.is_empty() { 2 } else { 1 });
        let source =
            if root.is_summarized { HistorySource::Summaries } else { HistorySource::Rows };
        let mut groups: BTreeMap<Vec<u8>, PrefixSize> = BTreeMap::new();
        let end = first_name(root.revision.saturating_add(1));
        source.scan(&*root.engine, &[], Some(&end), &mut |name, row| {
            let Some(rest) = row.kv.key.strip_prefix(prefix) else {
                return Ok(ControlFlow::Continue(()));
            };
            if groups.len() >= COUNTED_MAX {
                groups = keep_largest(std::mem::take(&mut groups), COUNTED_MAX / 2).collect();
            }
            let group = first_segments(&rest[..rest.len().min(SEGMENTS_BYTES_MAX)], segments);
            let (size, (at, _)) = (groups.entry(group.to_vec()).or_default(), read_name(name)?);
            if root.index.get(row.kv.key, At::Latest).is_some_and(|live| live.modified == at) {
                size.keys += 1;
                size.live_bytes += row.content_bytes();
            } else {
                size.history_versions += 1;
                size.history_bytes += row.content_bytes();
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let named = keep_largest(groups, RETURNED_MAX)
            .map(|(group, size)| PrefixSize { prefix: [prefix, &group].concat().into(), ..size });
        Ok(named.collect())
    }
}

fn keep_largest(
    groups: BTreeMap<Vec<u8>, PrefixSize>,
    count: usize,
) -> impl Iterator<Item = (Vec<u8>, PrefixSize)> {
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, size)| Reverse(size.live_bytes + size.history_bytes));
    groups.into_iter().take(count)
}
