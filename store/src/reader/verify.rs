//! Verifies the stored rows in parts, while the store is in use.
//!
//! The engine verifies the checksum of every row that it reads. A row that is missing or was
//! altered before it reached the engine's files is found by comparing it with its summary.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::Reader;
use crate::engine::{Direction, Space};
use crate::error::StorageError;
use crate::format::layout::read_name;
use crate::format::summary::{RowSummary, SUMMARIES_END, summary_name};
use crate::root::Root;
use crate::summaries::HistorySource;

impl Reader {
    /// Verifies about `bytes_max` of the history. Returns the `from` of the next part, or `None` at
    /// the end. The first `from` is empty, and the last part includes all other spaces.
    ///
    /// *Errors*: storage errors. Damage is recorded as for any other read.
    pub fn verify_part(
        &self,
        from: &[u8],
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.read_root(|root| {
            if from.is_empty() {
                root.engine.begin_verification()?;
            }
            let next = verify_history(root, from, bytes_max)?;
            for space in
                Space::ALL.into_iter().filter(|it| next.is_none() && *it != Space::KeyValues)
            {
                let from = if space == Space::Meta { SUMMARIES_END } else { &[] };
                let visit = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
                root.engine.scan(space, from, None, Direction::Ascending, visit)?;
            }
            Ok(next)
        })
    }

    /// Records damage in the member's other files, which [`Reader::damage`] then returns.
    pub fn record_damage(&self, description: String) {
        self.root().record_damage(&StorageError::Damaged(description));
    }
}

fn verify_history(
    root: &Root,
    from: &[u8],
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, StorageError> {
    let (mut unmatched, mut next, mut bytes) = (BTreeMap::new(), None, 0);
    HistorySource::Rows.scan(&*root.engine, from, None, &mut |name, row| {
        if bytes >= bytes_max {
            next = Some(name.to_vec());
            return Ok(ControlFlow::Break(()));
        }
        bytes += name.len() + row.length;
        unmatched.insert(name.to_vec(), row.encode());
        Ok(ControlFlow::Continue(()))
    })?;
    // An earlier release may have removed rows in a compaction that it did not finish.
    if root.is_summarized && root.finished == root.compacted {
        HistorySource::Summaries.scan(
            &*root.engine,
            from,
            next.as_deref(),
            &mut |name, stored| {
                if unmatched.remove(name) != Some(stored.encode()) {
                    unmatched.insert(name.to_vec(), stored.encode());
                }
                Ok(ControlFlow::Continue(()))
            },
        )?;
        unmatched.keys().try_for_each(|name| compare_again(root, name))?;
    }
    Ok(next)
}

/// Compares a row with its summary. A compaction can remove both between the two reads, but only
/// once, so a difference counts if it appears twice.
fn compare_again(root: &Root, name: &[u8]) -> Result<(), StorageError> {
    for _ in 0..2 {
        let row = root.engine.get(Space::KeyValues, name)?;
        let expected = row.as_deref().map(RowSummary::of).transpose()?.map(|it| it.encode());
        if root.engine.get(Space::Meta, &summary_name(name))? == expected {
            return Ok(());
        }
    }
    let (at, _) = read_name(name)?;
    Err(StorageError::Damaged(format!("change {at} is missing, or differs from its summary")))
}
