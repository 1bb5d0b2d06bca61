//! Applies DeleteRange requests, on their own or as part of a transaction.

use std::ops::ControlFlow;

use proto::etcdserverpb::DeleteRangeRequest;
use proto::spliced;
use proto::spliced::EncodedKeyValue;

use super::{CommandFailure, EntryApplier};
use crate::counters::OperationCounts;
use crate::engine::Direction;
use crate::index::At;
use crate::outcome::{AnswerMode, Response};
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
        let doomed = self.doomed(&KeyRange::of(&delete.key, &delete.range_end));
        let prev_kvs = match delete.prev_kv && self.answers == AnswerMode::Materialise {
            true => self.view().rows(&doomed.rows)?.into_iter().map(EncodedKeyValue).collect(),
            false => Vec::new(),
        };
        for key in &doomed.keys {
            self.write_tombstone(key);
        }
        Ok(spliced::DeleteRangeResponse {
            header: Some(range::header(self.visible_revision())),
            deleted: i64::try_from(doomed.keys.len()).expect("keys are in memory"),
            prev_kvs,
        })
    }

    fn doomed(&self, keys: &KeyRange<'_>) -> KeysToDelete {
        let mut doomed = KeysToDelete::default();
        match *keys {
            KeyRange::Point(key) => {
                if let Some(state) = self.root.index.get(key, At::Latest) {
                    doomed.keys.push(key.to_vec());
                    doomed.rows.push(state.modified);
                }
            }
            KeyRange::Span { from, to } => {
                let direction = Direction::Ascending;
                self.root.index.scan(from, to, At::Latest, direction, &mut |key, state| {
                    doomed.keys.push(key.to_vec());
                    doomed.rows.push(state.modified);
                    ControlFlow::Continue(())
                });
            }
        }
        doomed
    }
}
