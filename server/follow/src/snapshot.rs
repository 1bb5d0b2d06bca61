//! A snapshot of the source, and the check that it must pass before it updates a copy.
//!
//! Invariant: the copy's rows and the planned rows together have the snapshot's history from its
//! compacted revision on.

use std::collections::BTreeMap;

use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use raft_proto::log::{MirroredUsers, SourceRow};
use store::{Reader, RowRevision};

use crate::error::{FollowError, Result};
use crate::link::count_all;

/// At least the bytes that the quota counts for a lease, or for a row beside its encoded length.
const OVERHEAD_BYTES: u64 = 40;
/// The bytes that the quota counts for an empty store.
const METADATA_BYTES: u64 = 4096;
/// The number of the copy's keys that are read at once.
const PAGE_KEYS: i64 = 512;

/// The state of the source at one revision, without its leases.
pub struct SourceSnapshot {
    /// The compacted revision, or -1.
    pub compacted: i64,
    /// The revision to which a restore has last raised the source, or 0.
    pub restored_at: i64,
    /// The users, with the hashes of their passwords.
    pub users: MirroredUsers,
    /// Reads the history in order. Each call starts at the first row.
    pub read_rows: Box<dyn Fn() -> BoxStream<'static, Result<SourceRow>> + Send + Sync>,
}

/// The difference between a copy and a snapshot, apart from the snapshot's newer rows.
pub(crate) struct SeedPlan {
    /// The revision of the snapshot.
    pub(crate) revision: i64,
    /// The tombstones of the keys whose deletion the source has compacted.
    pub(crate) deletions: Vec<SourceRow>,
    /// An upper bound of the size that the quota counts for the snapshot.
    pub(crate) state_bytes: u64,
    /// The part of that size that the copy lacks.
    pub(crate) staged_bytes: u64,
}

/// The newest change of a key, without its value. A deletion has version 0.
#[derive(Clone, Copy, PartialEq)]
struct KeyVersion {
    create_revision: i64,
    mod_revision: i64,
    version: i64,
}

type KeyVersions = BTreeMap<bytes::Bytes, KeyVersion>;

impl SourceSnapshot {
    /// Reads all rows, and compares them with a copy that is at the revision `base`.
    ///
    /// *Errors*: a row is unreadable or out of place, or the history ends before `revision_min`.
    /// `Diverged` if the snapshot does not continue the history of the copy.
    pub(crate) async fn plan(
        &self,
        copy: &Reader,
        base: i64,
        revision_min: i64,
    ) -> Result<SeedPlan> {
        let unusable = |reason: String| Err(FollowError::UnusableSnapshot(reason));
        let (mut rows, mut keys) = ((self.read_rows)(), KeyVersions::new());
        // The revision that the store has after the rows so far.
        let mut reached = self.compacted.max(1);
        let (mut last, mut free_sub, mut missing) = ((0, 0), 0, None);
        let mut state_bytes = METADATA_BYTES + OVERHEAD_BYTES * copy.leases().len() as u64;
        let mut staged_bytes = 0;
        while let Some(row) = rows.try_next().await? {
            let Some((event, kv)) = row.event.as_ref().and_then(|it| Some((it, it.kv.as_ref()?)))
            else {
                return unusable(format!("a row after revision {} is empty", last.0));
            };
            let (revision, is_put) = (kv.mod_revision, event.r#type() == EventType::Put);
            if missing.is_none() && revision > base.max(self.compacted) {
                missing = Some(self.find_missing_keys(copy, base, &keys).await?);
            }
            let version = KeyVersion { version: kv.version * i64::from(is_put), ..kv.into() };
            let before = keys.insert(kv.key.to_vec().into(), version).map_or(0, |it| it.version);
            let is_in_order = revision > 0
                && last < (revision, row.sub_revision)
                && row.sub_revision <= RowRevision::SUB_MAX;
            let continues = revision <= reached.saturating_add(1)
                && if is_put { before.checked_add(1) == Some(kv.version) } else { before > 0 };
            if !is_in_order || revision > self.compacted && !continues {
                return unusable(format!("its history is damaged at revision {revision}"));
            }
            let bytes = row.encoded_len() as u64 + OVERHEAD_BYTES * (1 + u64::from(kv.lease != 0));
            state_bytes += bytes;
            staged_bytes += if revision > base { bytes } else { 0 };
            free_sub = if revision == base + 1 { row.sub_revision + 1 } else { free_sub };
            last = (revision, row.sub_revision);
            reached = reached.max(revision);
        }
        if reached < revision_min.max(base) {
            return unusable(format!("it ends at revision {reached}, before {revision_min}"));
        }
        let missing = match missing {
            Some(missing) => missing,
            None => self.find_missing_keys(copy, base, &keys).await?,
        };
        // The compaction hides that these tombstones have a revision of their own choice.
        let deletions = missing.into_iter().zip(free_sub..).map(|(key, sub_revision)| {
            let kv = Some(KeyValue { key, mod_revision: base + 1, ..Default::default() });
            let event = Some(Event { r#type: EventType::Delete.into(), kv, prev_kv: None });
            SourceRow { event, sub_revision }
        });
        Ok(SeedPlan {
            revision: reached,
            deletions: deletions.collect(),
            state_bytes,
            staged_bytes,
        })
    }

    /// Returns the keys of the copy that the source has deleted without a trace. `theirs` has the
    /// snapshot's keys at `base` or at its compacted revision, whichever is later.
    ///
    /// *Errors*: `Diverged` if the source has lost data, and has used those revisions again.
    async fn find_missing_keys(
        &self,
        copy: &Reader,
        base: i64,
        theirs: &KeyVersions,
    ) -> Result<Vec<bytes::Bytes>> {
        let is_old = |it: &KeyVersion| it.version > 0 && it.create_revision <= base;
        let mut unmatched = theirs.iter().filter(|(_, it)| is_old(it)).count();
        let (mut missing, mut agrees) = (Vec::new(), true);
        let mut page =
            RangeRequest { count_only: false, keys_only: true, limit: PAGE_KEYS, ..count_all(0) };
        loop {
            let response = copy.range(&page)?;
            for kv in &response.kvs {
                let kv = kv.decode().expect("the store has parsed the row");
                let own = KeyVersion::from(&kv);
                match theirs.get(&kv.key) {
                    Some(it) if is_old(it) => {
                        agrees &= *it == own
                            || it.create_revision == own.create_revision && it.mod_revision > base;
                        unmatched -= 1;
                    }
                    Some(it) if it.mod_revision > base => {}
                    _ => missing.push(kv.key.to_vec().into()),
                }
                page.key = [&kv.key[..], &[0]].concat().into();
            }
            if !response.more {
                break;
            }
            tokio::task::yield_now().await;
        }
        match agrees && unmatched == 0 && (missing.is_empty() || self.compacted > base) {
            true => Ok(missing),
            false => Err(FollowError::Diverged(format!(
                "the source has another history up to revision {base}: it was restored, or has \
                 lost its data"
            ))),
        }
    }
}

impl From<&KeyValue> for KeyVersion {
    fn from(kv: &KeyValue) -> Self {
        let KeyValue { create_revision, mod_revision, version, .. } = *kv;
        Self { create_revision, mod_revision, version }
    }
}
