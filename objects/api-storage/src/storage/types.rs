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
/// *Units*: counts the writes of the whole store. 0 means "none" or "the latest", as documented at
/// each use.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    /// No revision.
    pub const NONE: Revision = Revision(0);

    /// Returns the next revision.
    #[must_use]
    pub fn next(self) -> Revision {
        Revision(self.0.saturating_add(1))
    }

    /// Converts the revision to etcd's signed representation.
    pub(crate) fn signed(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }

    /// Converts from etcd's signed representation. etcd has no negative revisions.
    pub(crate) fn from_signed(signed: i64) -> Revision {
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
    /// The value. It may share a larger buffer, so copy it before keeping it for long.
    pub value: Bytes,
    /// The revision of the last write: the object's `resourceVersion`.
    pub revision: Revision,
    /// The revision that created the key.
    pub create_revision: Revision,
}

/// The prefix of every encrypted value.
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// The prefix of the placeholder for a value that no key decrypts. The reason follows the prefix.
const UNDECRYPTABLE: &[u8] = b"k8s:enc:undecryptable:";

impl StoredValue {
    /// Returns the placeholder that a page or a watch carries for a value that cannot be decrypted.
    /// It is never stored.
    pub(crate) fn undecryptable(reason: &str) -> Bytes {
        [UNDECRYPTABLE, reason.as_bytes()].concat().into()
    }

    /// Returns the reason why the value could not be decrypted, or `None` if it is plaintext.
    pub fn decryption_fault(&self) -> Option<String> {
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
    /// The prefix of the keys to read. It ends with `/` to select a directory.
    pub prefix: &'a str,
    /// The first key to read (inclusive), when a read continues in the middle of the range.
    pub start: Option<&'a str>,
    /// The maximum number of keys to return; 0 for all.
    pub limit: usize,
    /// The revision to read at; [`Revision::NONE`] for the newest, linearizable.
    pub revision: Revision,
}

/// A page of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageResponse {
    /// The keys, in order.
    pub items: Vec<StoredValue>,
    /// Whether more keys remain beyond the limit.
    pub more: bool,
    /// How many keys the range has from the page's start to its end, page included.
    pub count: usize,
    /// The revision that was read: the requested revision, or the latest.
    pub revision: Revision,
}

/// A condition of a write on another key of the same store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyGuard {
    /// The key, relative to the storage's prefix.
    pub key: String,
    /// The revision that the key's last write must have.
    pub revision: Revision,
}

/// The outcome of a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was applied.
    Done {
        /// The revision of the write.
        revision: Revision,
    },
    /// The key or a guard was not as expected, and nothing was changed.
    Changed {
        /// The key's current value, read in the same transaction; `None` if the key does not exist.
        current: Option<StoredValue>,
        /// The store's revision when `current` was read.
        revision: Revision,
    },
}

/// The key prefix and the start revision of a watch.
#[derive(Debug, Clone, Copy)]
pub struct WatchFrom<'a> {
    /// The prefix of the keys to watch.
    pub prefix: &'a str,
    /// The first revision delivered; inclusive.
    pub revision: Revision,
}

/// The kind of change to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The key was created.
    Created,
    /// The key's value was replaced.
    Replaced,
    /// The key was deleted.
    Deleted,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyChange {
    /// Whether the key was created, replaced or deleted.
    pub kind: ChangeKind,
    /// The key, relative to the storage's prefix.
    pub key: String,
    /// The revision of the change, also of a deletion.
    pub revision: Revision,
    /// The value after the change; empty for a deletion.
    pub value: Bytes,
}

/// One message of a watch: a batch of changes, a progress notification, or both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeBatch {
    /// Changes in the order of their revisions.
    pub changes: Vec<KeyChange>,
    /// If set, all changes up to and including this revision have been delivered.
    pub progress: Option<Revision>,
}

/// The parts of a watch: its stream of batches, and the function that requests a progress report.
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
    reports_progress: bool,
}

impl StorageWatch {
    /// Creates a watch from its stream of batches and a function that requests a progress report.
    pub fn new(
        batches: BoxStream<'static, Result<ChangeBatch, StorageError>>,
        request_progress: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        StorageWatch {
            batches,
            request_progress: Box::new(request_progress),
            reports_progress: true,
        }
    }

    /// Disables progress requests on this watch, for a store whose progress reports are unreliable.
    #[must_use]
    pub fn without_progress(self) -> Self {
        StorageWatch { reports_progress: false, ..self }
    }

    /// Returns whether the watch supports progress requests.
    #[must_use]
    pub fn reports_progress(&self) -> bool {
        self.reports_progress
    }

    /// Splits the watch into its stream of batches and its function for progress requests.
    pub fn into_parts(self) -> WatchingParts {
        (self.batches, self.request_progress)
    }

    /// Returns the next batch, or `None` when the watch has ended.
    ///
    /// *Cancellation*: safe, nothing is lost.
    pub async fn next(&mut self) -> Option<Result<ChangeBatch, StorageError>> {
        self.batches.next().await
    }

    /// Requests a progress report, which arrives as a batch with `progress`. The store ignores the
    /// request while the watch is catching up, so repeat it after a while.
    pub fn request_progress(&self) {
        if self.reports_progress {
            (self.request_progress)();
        }
    }
}

impl fmt::Debug for StorageWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watching").finish_non_exhaustive()
    }
}
