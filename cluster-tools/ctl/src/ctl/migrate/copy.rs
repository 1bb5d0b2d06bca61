//! The initial copy of a migration. It reads the source page by page and compares each page with
//! the same range in the target.
//!
//! Invariant: after a page is copied, every key up to the end of that page is at least as new in
//! the target as it was in the source when the page was read; applying watch events between pages
//! preserves this. After an interruption, or if the source compacted revisions that were not read
//! yet, the copy runs again and writes only the differences.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::KeyValue;

use super::MigrationRun;
use super::feed::{Feed, FeedReading, FeedUpdate, HistoryGap};
use crate::ToolError;
use crate::catalogue::Id;
use crate::ctl::key_pages::KeyPages;

/// How long to wait for watch events between two pages.
const EVENT_POLL_TIMEOUT: Duration = Duration::from_millis(1);
/// The number of keys per page.
const PAGE_KEYS: i64 = 500;
/// The maximum number of operations in one transaction. etcd allows 128 by default.
pub(super) const OPS_MAX: usize = 100;
/// The size of keys and values at which a transaction is full. etcd allows 1.5 MiB by default.
/// *Units*: bytes.
pub(super) const OPS_BYTES_MAX: usize = 1 << 20;

impl MigrationRun {
    /// Copies all keys in the range from the source to the target.
    ///
    /// *Errors*: the target has keys that the source lacks, and `--replace` is not set.
    pub(super) async fn copy(&mut self, feed: &mut Feed) -> Result<(), ToolError> {
        self.bar.set_length(self.from.count(&self.range).await?);
        self.bar.set_position(0);
        let end = self.range.end();
        let mut pages = KeyPages::new(self.from.kv(), self.range.first(), end.clone(), PAGE_KEYS);
        while let Some(key) = pages.cursor.clone()
            && let Some(page) = pages.next(0).await?
        {
            let next = pages.cursor.clone();
            let page_end = next.as_ref().unwrap_or(&end).clone();
            self.reconcile(key, page_end, &page.kvs).await?;
            self.bar.inc(page.kvs.len() as u64);
            self.leases.update_when_due().await?;
            if let Some(next) = &next {
                self.reconciled_below =
                    next.clone().max(std::mem::take(&mut self.reconciled_below));
            }
            if let Some(gap) = self.apply_pending_events(feed, next.as_deref()).await? {
                self.reopen(feed, gap).await?;
                self.bar.set_position(0);
                pages.cursor = Some(self.range.first());
            }
        }
        // From here on, any key that only the target has was deleted in the source, so a repeated
        // copy may remove it.
        self.replace = true;
        self.print_line(format_args!("copied {} keys", self.bar.position()));
        Ok(())
    }

    /// Applies pending watch events between two pages, and returns a gap if the source compacted
    /// unread events. Only events for keys below the cursor are applied, because later pages will
    /// read the other keys at a newer revision.
    async fn apply_pending_events(
        &mut self,
        feed: &mut Feed,
        cursor: Option<&[u8]>,
    ) -> Result<Option<HistoryGap>, ToolError> {
        loop {
            match feed.next(EVENT_POLL_TIMEOUT).await? {
                FeedReading::Update(update) => self.apply_events_below(update, cursor).await?,
                FeedReading::TimedOut => return Ok(None),
                FeedReading::Compacted(gap) => return Ok(Some(gap)),
            }
        }
    }

    /// Applies the events for keys below the cursor, or for all keys if the cursor is `None`.
    async fn apply_events_below(
        &mut self,
        mut update: FeedUpdate,
        cursor: Option<&[u8]>,
    ) -> Result<(), ToolError> {
        if let Some(cursor) = cursor {
            let key = |event: &proto::mvccpb::Event| event.kv.as_ref().map(|kv| kv.key.clone());
            update.events.retain(|event| key(event).is_some_and(|key| key[..] < *cursor));
        }
        self.apply_update(update).await
    }

    /// Makes the target's keys from `key` to `end` equal to the page from the source.
    async fn reconcile(
        &mut self,
        key: Vec<u8>,
        end: Vec<u8>,
        page: &[KeyValue],
    ) -> Result<(), ToolError> {
        let mut target_kvs = BTreeMap::<Vec<u8>, KeyValue>::new();
        let mut target_pages = KeyPages::new(self.to.kv(), key, end, PAGE_KEYS);
        while let Some(found) = target_pages.next(0).await? {
            target_kvs.extend(found.kvs.into_iter().map(|kv| (kv.key.to_vec(), kv)));
        }
        let mut batch = CopyBatch::default();
        for kv in page {
            let existing = target_kvs.remove(&kv.key[..]);
            if existing
                .is_some_and(|existing| existing.value == kv.value && existing.lease == kv.lease)
            {
                continue;
            }
            self.leases.ensure(kv.lease).await?;
            batch.add(put(kv), kv.key.len() + kv.value.len());
            if batch.is_full() {
                self.to.write(batch.take()).await?;
            }
        }
        let is_foreign = |key: &&Vec<u8>| !self.replace && **key >= self.reconciled_below;
        if let Some(other) = target_kvs.keys().find(is_foreign) {
            let text = format!(
                "the target holds {:?}, which the source does not have, and {} more",
                other.escape_ascii().to_string(),
                target_kvs.keys().filter(is_foreign).count() - 1
            );
            return Err(ToolError::new(Id::OtherData, text));
        }
        for other in target_kvs.into_keys() {
            batch.add(delete(&other), other.len());
            if batch.is_full() {
                self.to.write(batch.take()).await?;
            }
        }
        if !batch.ops.is_empty() {
            self.to.write(batch.take()).await?;
        }
        Ok(())
    }
}

/// A batch of operations to write in one transaction.
#[derive(Default)]
struct CopyBatch {
    ops: Vec<pb::RequestOp>,
    bytes: usize,
}

impl CopyBatch {
    fn add(&mut self, op: pb::RequestOp, bytes: usize) {
        self.ops.push(op);
        self.bytes += bytes;
    }

    fn is_full(&self) -> bool {
        self.ops.len() >= OPS_MAX || self.bytes >= OPS_BYTES_MAX
    }

    fn take(&mut self) -> Vec<pb::RequestOp> {
        self.bytes = 0;
        std::mem::take(&mut self.ops)
    }
}

/// Returns a put operation that writes this key with its value and lease.
pub(super) fn put(kv: &KeyValue) -> pb::RequestOp {
    let request = pb::PutRequest {
        key: kv.key.clone(),
        value: kv.value.clone(),
        lease: kv.lease,
        ..Default::default()
    };
    pb::RequestOp { request: Some(Request::RequestPut(request)) }
}

/// Returns an operation that deletes one key.
pub(super) fn delete(key: &[u8]) -> pb::RequestOp {
    let request = pb::DeleteRangeRequest { key: key.to_vec().into(), ..Default::default() };
    pb::RequestOp { request: Some(Request::RequestDeleteRange(request)) }
}
