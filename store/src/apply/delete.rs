//! Applies DeleteRange requests, on their own or as part of a transaction.

use std::ops::ControlFlow;

use proto::etcdserverpb::DeleteRangeRequest;
use proto::spliced;
use proto::spliced::EncodedKeyValue;

use super::{CommandFailure, EntryApplier};
use crate::counters::OperationCounts;
use crate::engine::Direction;
use crate::index::At;
use crate::outcome::{Response, ResponseMode};
use crate::range::{self, KeyRange};
use crate::types::RowRevision;

/// Keys to delete and where their values are, in key order.
#[derive(Default)]
struct KeysToDelete {
    keys: Vec<Vec<u8>>,
    rows: Vec<RowRevision>,
}

impl EntryApplier {
    pub(super) fn delete_range(
        &mut self,
        delete: &DeleteRangeRequest,
    ) -> Result<Response, CommandFailure> {
        self.root.counters.add(OperationCounts::default().and_delete(delete));
        Ok(Response::DeleteRange(self.checked_delete(delete)?))
    }

    /// Deletes the live keys in the range. An empty range is not an error and creates no revision.
    pub(super) fn checked_delete(
        &mut self,
        delete: &DeleteRangeRequest,
    ) -> Result<spliced::DeleteRangeResponse, CommandFailure> {
        let to_delete = self.find_keys_to_delete(&KeyRange::new(&delete.key, &delete.range_end));
        let prev_kvs = match delete.prev_kv && self.response_mode == ResponseMode::Materialise {
            true => self.view().rows(&to_delete.rows)?.into_iter().map(EncodedKeyValue).collect(),
            false => Vec::new(),
        };
        for key in &to_delete.keys {
            self.write_tombstone(key)?;
        }
        Ok(spliced::DeleteRangeResponse {
            header: Some(range::header(self.visible_revision())),
            deleted: i64::try_from(to_delete.keys.len()).expect("keys are in memory"),
            prev_kvs,
        })
    }

    fn find_keys_to_delete(&self, keys: &KeyRange<'_>) -> KeysToDelete {
        let mut to_delete = KeysToDelete::default();
        match *keys {
            KeyRange::Point(key) => {
                if let Some(state) = self.root.index.get(key, At::Latest) {
                    to_delete.keys.push(key.to_vec());
                    to_delete.rows.push(state.modified);
                }
            }
            KeyRange::Span { from, to } => {
                let direction = Direction::Ascending;
                self.root.index.scan(from, to, At::Latest, direction, &mut |key, state| {
                    to_delete.keys.push(key.to_vec());
                    to_delete.rows.push(state.modified);
                    ControlFlow::Continue(())
                });
            }
        }
        to_delete
    }
}
