//! A snapshot of the source, and the check that it must pass before it replaces a copy.
//!
//! Invariant: the state machine accepts all rows of a snapshot that has passed the check. The rules
//! here therefore match those in `store/src/apply/mirror.rs`.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;
use raft_proto::log::{MirroredUsers, SourceRow};
use store::{Reader, RowRevision};

use crate::error::{FollowError, Result};

/// At least the bytes that the quota counts for a lease, or for a row beside its encoded length.
const OVERHEAD_BYTES: u64 = 40;
/// The bytes that the quota counts for an empty store.
const METADATA_BYTES: u64 = 4096;
/// A command has at most 64 MiB, and can have a batch of other rows before a revision.
const REVISION_BYTES_MAX: usize = 62 << 20;
/// At least the tag and the length that precede a small row in a command.
const FRAME_BYTES: usize = 4;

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

impl SourceSnapshot {
    /// Reads all rows, and returns an upper bound of the size that the quota counts for them once
    /// they have replaced the keys of `copy`.
    ///
    /// *Errors*: a row is unreadable or out of place, or the history ends before `revision_min`.
    /// `Diverged` if the snapshot does not continue the history of `copy`.
    pub(crate) async fn verify(&self, revision_min: i64, copy: &Reader) -> Result<u64> {
        let unusable = |reason: String| Err(FollowError::UnusableSnapshot(reason));
        let mut rows = (self.read_rows)();
        let mut live = BTreeMap::new();
        let mut lease_ids = BTreeSet::new();
        // The revision that the store has after the rows so far.
        let mut reached = self.compacted.max(1);
        let mut last = (0, 0);
        let (mut bytes, mut revision_bytes) = (METADATA_BYTES, 0);
        while let Some(row) = rows.try_next().await? {
            let Some((event, kv)) = row.event.as_ref().and_then(|it| Some((it, it.kv.as_ref()?)))
            else {
                return unusable(format!("a row after revision {} is empty", last.0));
            };
            let (revision, is_put) = (kv.mod_revision, event.r#type() == EventType::Put);
            let before: i64 = match is_put {
                true => live.insert(kv.key.clone(), KeyVersion::of(kv)),
                false => live.remove(&kv.key),
            }
            .map_or(0, |it| it.version);
            let is_in_order = revision > 0
                && last < (revision, row.sub_revision)
                && row.sub_revision <= RowRevision::SUB_MAX;
            let continues = revision <= reached.saturating_add(1)
                && if is_put { before.checked_add(1) == Some(kv.version) } else { before > 0 };
            if !is_in_order || revision > self.compacted && !continues {
                return unusable(format!("its history is damaged at revision {revision}"));
            }
            let earlier_bytes = if revision == last.0 { revision_bytes } else { 0 };
            revision_bytes = earlier_bytes + row.encoded_len() + FRAME_BYTES;
            if revision_bytes > REVISION_BYTES_MAX {
                return unusable(format!("its revision {revision} is too large"));
            }
            bytes += row.encoded_len() as u64 + OVERHEAD_BYTES;
            lease_ids.insert(kv.lease);
            last = (revision, row.sub_revision);
            reached = reached.max(revision);
        }
        if reached < revision_min {
            return unusable(format!("it ends at revision {reached}, before {revision_min}"));
        }
        for (key, theirs) in live {
            check_continues(copy, &key, theirs)?;
            tokio::task::consume_budget().await;
        }
        Ok(bytes + OVERHEAD_BYTES * (copy.leases().len() + lease_ids.len()) as u64)
    }
}

/// The newest change of a key, without its value.
#[derive(Clone, Copy, PartialEq)]
struct KeyVersion {
    create_revision: i64,
    mod_revision: i64,
    version: i64,
}

impl KeyVersion {
    fn of(kv: &KeyValue) -> Self {
        Self {
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
        }
    }
}

/// Checks that the copy has a key that the source created before the copy's revision. Otherwise
/// the source has lost data, and has used those revisions again.
fn check_continues(copy: &Reader, key: &[u8], theirs: KeyVersion) -> Result {
    let revision = copy.revision();
    if key.is_empty() || theirs.create_revision > revision.0 {
        return Ok(());
    }
    let own = copy.value_at(key, revision)?.and_then(|row| KeyValue::decode(row).ok());
    let continues = own.as_ref().map(KeyVersion::of).is_some_and(|own| {
        own == theirs
            || own.create_revision == theirs.create_revision && theirs.mod_revision > revision.0
    });
    match continues {
        true => Ok(()),
        false => Err(FollowError::Diverged(format!(
            "the source has another history up to revision {revision}: it was restored, or has \
             lost its data"
        ))),
    }
}
