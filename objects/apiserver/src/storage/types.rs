//! The request and response types of the storage.
//!
//! Must not know: how a store is reached.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;

use super::StorageError;

/// A revision of the store; as text, a `resourceVersion`.
///
/// *Units*: counts writes of the whole store; 0 stands for "none" or "the newest", as said where
/// it is used.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    /// No revision.
    pub const NONE: Revision = Revision(0);

    /// The following revision.
    #[must_use]
    pub fn next(self) -> Revision {
        Revision(self.0.saturating_add(1))
    }

    /// As etcd writes it.
    pub(crate) fn signed(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }

    /// As read from etcd, which has no negative revisions.
    pub(crate) fn of(signed: i64) -> Revision {
        Revision(u64::try_from(signed).unwrap_or(0))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Revision {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Revision)
    }
}

/// A key with its value and revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredValue {
    /// The key, relative to the storage's prefix.
    pub key: String,
    /// The value. It may share a larger buffer: copy what is kept for long.
    pub value: Bytes,
    /// The revision of the last write: the object's `resourceVersion`.
    pub revision: Revision,
    /// The revision that created the key.
    pub create_revision: Revision,
}

/// What every encrypted value begins with.
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// What stands in the place of a value that no key opens, followed by the reason.
const UNDECRYPTABLE: &[u8] = b"k8s:enc:undecryptable:";

impl StoredValue {
    /// Returns what a page or a watch carries in place of a value that cannot be decrypted. It is
    /// never stored.
    pub(crate) fn undecryptable(reason: &str) -> Bytes {
        [UNDECRYPTABLE, reason.as_bytes()].concat().into()
    }

    /// Returns why the value is still encrypted, if it is.
    pub(crate) fn decryption_fault(&self) -> Option<String> {
        match self.value.strip_prefix(UNDECRYPTABLE) {
            Some(reason) => Some(String::from_utf8_lossy(reason).into_owned()),
            None => (self.value.starts_with(ENCRYPTED))
                .then(|| "identity transformer tried to read encrypted data".to_owned()),
        }
    }
}

/// The state of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyState {
    /// The key's value, if it exists.
    pub stored: Option<StoredValue>,
    /// The store's revision at which this was read.
    pub revision: Revision,
}

/// A range of keys to be read.
#[derive(Debug, Clone, Copy)]
pub struct PageRequest<'a> {
    /// All keys that begin with this; ends with `/` where a folder is meant.
    pub prefix: &'a str,
    /// The first key, where reading goes on in the middle of the range; inclusive.
    pub start: Option<&'a str>,
    /// The most keys to answer; 0 for all.
    pub limit: usize,
    /// The revision to read at; [`Revision::NONE`] for the newest, linearizable.
    pub revision: Revision,
}

/// A page of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageAnswer {
    /// The keys, in order.
    pub items: Vec<StoredValue>,
    /// Whether the limit left some out.
    pub more: bool,
    /// How many keys the range has from the page's start to its end, page included.
    pub count: usize,
    /// The revision that was read: the one asked for, or the newest.
    pub revision: Revision,
}

/// How a write on a condition ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// It was done, at this revision.
    Done {
        /// The revision of the write.
        revision: Revision,
    },
    /// The key was not as expected, and nothing was changed.
    Changed {
        /// What the key is now, read in the same transaction; `None` if it does not exist.
        current: Option<StoredValue>,
        /// The store's revision of that.
        revision: Revision,
    },
}

/// Where a watch begins.
#[derive(Debug, Clone, Copy)]
pub struct WatchFrom<'a> {
    /// All keys that begin with this.
    pub prefix: &'a str,
    /// The first revision delivered; inclusive.
    pub revision: Revision,
}

/// What happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The key was created.
    Created,
    /// Its value was replaced.
    Replaced,
    /// It was removed.
    Deleted,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// What happened.
    pub kind: ChangeKind,
    /// The key, relative to the storage's prefix.
    pub key: String,
    /// The revision of the change, also of a deletion.
    pub revision: Revision,
    /// The value after it; empty for a deletion.
    pub value: Bytes,
    /// The value before it; none for a creation, and where the store has forgotten it.
    pub previous: Option<Bytes>,
}

/// Changes, or a progress notification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeBatch {
    /// Changes in the order of their revisions.
    pub changes: Vec<KeyChange>,
    /// When given: everything up to and with this revision has been delivered.
    pub progress: Option<Revision>,
}

/// The batches of a watch, and how to ask for progress.
pub type WatchingParts =
    (BoxStream<'static, Result<ChangeBatch, StorageError>>, Box<dyn Fn() + Send + Sync>);

/// An open watch.
///
/// *Shape*: batches in the order of revisions, without gaps; after an error nothing follows.
/// *Errors*: [`StorageError::Compacted`] when the next revision is gone: list again;
/// [`StorageError::Unavailable`] when the store was lost: open again from the revision after the
/// last one that was seen. *Cancellation*: dropping it ends the watch.
pub struct StorageWatch {
    batches: BoxStream<'static, Result<ChangeBatch, StorageError>>,
    request_progress: Box<dyn Fn() + Send + Sync>,
    tells_progress: bool,
}

impl StorageWatch {
    /// Puts a watch together: its batches, and how to ask for progress.
    pub fn new(
        batches: BoxStream<'static, Result<ChangeBatch, StorageError>>,
        request_progress: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        StorageWatch { batches, request_progress: Box::new(request_progress), tells_progress: true }
    }

    /// The same watch, which is never asked how far it has come: the store is not right about it.
    #[must_use]
    pub fn without_progress(self) -> Self {
        StorageWatch { tells_progress: false, ..self }
    }

    /// Whether it can be asked how far it has come.
    #[must_use]
    pub fn tells_progress(&self) -> bool {
        self.tells_progress
    }

    /// The parts it was put together from.
    #[must_use]
    pub fn into_parts(self) -> WatchingParts {
        (self.batches, self.request_progress)
    }

    /// The next batch; `None` when the watch is over.
    ///
    /// *Cancellation*: safe, nothing is lost.
    pub async fn next(&mut self) -> Option<Result<ChangeBatch, StorageError>> {
        self.batches.next().await
    }

    /// Asks the store to report the watch's progress. The answer is a batch with `progress`. The
    /// store does not answer while the watch is catching up, so ask again after a while.
    pub fn request_progress(&self) {
        if self.tells_progress {
            (self.request_progress)();
        }
    }
}

impl fmt::Debug for StorageWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watching").finish_non_exhaustive()
    }
}
