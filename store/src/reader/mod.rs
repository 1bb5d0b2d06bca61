//! Reads of the last published state: cheap to clone, never in the writer's way.
//!
//! Invariant: each answer is of one root. Rows can be compacted away under an older root; a read
//! that may have missed some finds out by looking at the newest root afterwards, and is made again
//! there, or is refused as compacted when it named the revision.

pub(crate) mod cursor;
pub(crate) mod export;
mod history;
mod read_txn;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use proto::etcdserverpb::{AlarmMember, RangeRequest, TxnRequest};
use proto::log::{MemberAttributes, command};
use proto::spliced;
use proto::status::EtcdError;

use crate::auth::{Asker, AuthState, Call, permit};
use crate::compaction_hashes::HashKv;
use crate::counters::OperationCounts;
use crate::engine::Checkpoint;
use crate::error::StorageError;
use crate::event::{EventLimits, RevisionEvents};
use crate::hash;
use crate::leases::LeaseInfo;
use crate::limits::READ_ATTEMPTS_MAX;
use crate::open;
use crate::range;
use crate::read_error::ReadError;
use crate::root::{AppliedState, Root};
use crate::sizes::Sizes;
use crate::types::{Digest, LeaseId, LogId, Revision};
use crate::view::{View, ViewError};
use export::{Export, ExportedHead, VisitChange};

/// See the module's page. Send and Sync; blocks only on the engine's own reads.
#[derive(Clone)]
pub struct Reader {
    published: Arc<ArcSwap<Root>>,
}

impl Reader {
    pub(crate) fn new(published: Arc<ArcSwap<Root>>) -> Self {
        Self { published }
    }

    pub(crate) fn root(&self) -> Arc<Root> {
        self.published.load_full()
    }

    /// The current revision; 1 for a fresh store. It never falls, except for an install of an older
    /// state.
    pub fn revision(&self) -> Revision {
        Revision(self.published.load().revision)
    }

    /// The revision the history is compacted at: reads below it are refused, at it they are not.
    /// -1: never.
    pub fn compacted_revision(&self) -> Revision {
        Revision(self.published.load().compacted)
    }

    /// The compacted revision whose superseded rows are all gone from this member. -1: none yet.
    pub fn physically_compacted_revision(&self) -> Revision {
        Revision(self.published.load().finished)
    }

    /// The index of the last applied entry; 0: none.
    pub fn applied_index(&self) -> u64 {
        self.applied().index
    }

    /// The last applied entry; term and index 0: none.
    pub fn applied(&self) -> LogId {
        self.published.load().applied.unwrap_or_default()
    }

    /// The last applied entry and the state digest after it, of one moment.
    pub fn digest_at_applied(&self) -> (LogId, Digest) {
        let root = self.published.load();
        (root.applied.unwrap_or_default(), root.digest)
    }

    /// The state machine version the cluster has agreed on: proposals are made for it.
    pub fn state_machine_version(&self) -> u32 {
        self.published.load().state_machine_version
    }

    /// Whether commands and reads must come from a user.
    pub fn auth_enabled(&self) -> bool {
        self.published.load().auth.enabled
    }

    /// The revision of users and roles.
    pub fn auth_revision(&self) -> u64 {
        self.published.load().auth.revision
    }

    /// Users and roles at this moment. A clone of a few pointers.
    pub fn auth(&self) -> AuthState {
        self.published.load().auth.clone()
    }

    /// Whether a user may make a call now; the auth revision of that moment.
    ///
    /// *Errors*: those of [`Reader::permit`], but never `AuthOldRevision`.
    pub fn permit_now(&self, username: &str, call: &Call<'_>) -> Result<u64, EtcdError> {
        let root = self.published.load();
        let auth_revision = root.auth.revision();
        let asker = Asker { username, auth_revision };
        permit(&root.auth, &root.leases, asker, call).map(|()| auth_revision)
    }

    /// Checks whether `asker` may make a call now; always passes while authentication is off.
    ///
    /// *Errors*: etcd's, which its clients know how to handle.
    pub fn permit(&self, asker: Asker<'_>, call: &Call<'_>) -> Result<(), EtcdError> {
        let root = self.published.load();
        permit(&root.auth, &root.leases, asker, call)
    }

    /// Checks whether a raised alarm forbids this command, for all users.
    ///
    /// *Errors*: `NoSpace` and `Corrupt`.
    pub fn check_alarms(&self, request: &command::Request) -> Result<(), EtcdError> {
        self.published.load().check_alarms(request)
    }

    /// Answers a range. The header carries the current revision only.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], storage.
    pub fn range(&self, request: &RangeRequest) -> Result<spliced::RangeResponse, ReadError> {
        self.published.load().counters.add(OperationCounts::of_ranges(1));
        self.at_one_root(|view| range::range(view, request))
    }

    /// Answers a transaction that only reads ([`crate::validate::is_read_only`]).
    ///
    /// *Errors*: those of [`Reader::range`], and [`ReadError::Writes`].
    pub fn read_txn(&self, request: &TxnRequest) -> Result<spliced::TxnResponse, ReadError> {
        if !crate::validate::is_read_only(request) {
            return Err(ReadError::Writes);
        }
        self.at_one_root(|view| read_txn::read_txn(view, request))
    }

    /// What happened in `from..=to`, as far as the limits allow: at least one revision, if there is
    /// one.
    ///
    /// *Shape*: rising revisions, each whole; go on after the last one. `to` above the current
    /// revision is cut.
    /// *Errors*: [`ReadError::Compacted`] when `from` is below the compacted revision; at it is
    /// legal.
    pub fn events(
        &self,
        from: Revision,
        to: Revision,
        limits: EventLimits,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        self.refuse_compacted(from.0)?;
        let events = self.read_root(|root| history::events(root, from, to, limits))?;
        // Rows may have gone while they were read.
        self.refuse_compacted(from.0)?;
        Ok(events)
    }

    /// The encoded `KeyValue` of a key at a revision; `None` when it did not exist then.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], storage.
    pub fn value_at(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, ReadError> {
        self.at_one_root(|view| {
            let (_, at) = view.moment(revision.0)?;
            view.root.index.get(key, at).map(|state| view.row(state.modified)).transpose()
        })
    }

    /// etcd's `HashKV` up to a revision; 0: the current one. Reads everything: not for an async
    /// thread.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], storage.
    pub fn hash_kv(&self, revision: Revision) -> Result<HashKv, ReadError> {
        if let Some(hash) = self.hash_before_compaction(revision)? {
            return Ok(hash);
        }
        self.at_one_root(|view| {
            if revision.0 < 0 {
                return Ok(hash::hash_of_nothing(view.root, revision));
            }
            let (revision, _) = view.moment(revision.0)?;
            // The whole history counts, so any compaction meanwhile spoils it.
            view.looks_back_to(view.root.compacted);
            Ok(hash::hash_kv(view.root, revision, view.root.compacted)?)
        })
    }

    /// The hash of a revision that was compacted at, if this process made it: it costs nothing.
    pub fn remembered_hash(&self, revision: Revision) -> Option<HashKv> {
        self.root().hashes.known(revision)
    }

    /// The hash of a revision saved before it was compacted; `None` for other revisions.
    fn hash_before_compaction(&self, revision: Revision) -> Result<Option<HashKv>, ReadError> {
        // Compat: 0 asks for the current revision, and that is hashed as it is.
        if revision.0 <= 0 {
            return Ok(None);
        }
        let root = self.root();
        let known = root.hashes.known(revision);
        let Some(before) = root.hashes.before(revision).filter(|_| known.is_none()) else {
            return Ok(known);
        };
        let hash = hash::hash_kv(&root, revision.0, before);
        let hash = hash.inspect_err(|error| root.record_damage(error))?;
        // Order: no row goes before the hash is known. If it is by now, some may have gone.
        Ok(self.root().hashes.known(revision).or(Some(hash)))
    }

    /// A checksum of all that is replicated: equal on members with the same last entry.
    ///
    /// *Errors*: those of [`Reader::hash_kv`]. Reads everything: not for an async thread.
    pub fn hash(&self) -> Result<u32, ReadError> {
        self.at_one_root(|view| {
            view.looks_back_to(view.root.compacted);
            Ok(hash::hash_state(view.root)?)
        })
    }

    /// Visits every kept change in name order, then returns the rest of the state, all as of one
    /// moment despite concurrent writes. Reads everything, so do not call it on an async thread.
    ///
    /// *Errors*: the visitor's, and storage.
    pub fn export<E: From<StorageError>>(
        &self,
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        self.with_export(|export| export.read(visit))
    }

    /// Calls `read` with the state of this moment, which it can [read](Export::read) repeatedly.
    ///
    /// *Errors*: those of `read`, and storage errors.
    pub fn with_export<T, E: From<StorageError>>(
        &self,
        read: impl FnOnce(&Export<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        export::with_export(&self.published, read)
    }

    /// A lease; `None` when it does not exist.
    pub fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.published.load().leases.get(id)
    }

    /// All leases, by rising id.
    pub fn leases(&self) -> Vec<LeaseInfo> {
        self.published.load().leases.all()
    }

    /// The keys of a lease, sorted.
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.published.load().leases.keys(id)
    }

    /// The active alarms, by member.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.published.load().alarms_of(0)
    }

    /// The version that operators go back to, while they do.
    pub fn downgrade_target(&self) -> Option<String> {
        self.published.load().downgrade_target.clone()
    }

    /// The members' attributes, by id.
    pub fn members(&self) -> Vec<MemberAttributes> {
        self.published.load().members.values().cloned().collect()
    }

    /// Returns the size of the state.
    pub fn sizes(&self) -> Sizes {
        self.published.load().sizes()
    }

    /// Returns the operations since the store was opened.
    pub fn operation_counts(&self) -> OperationCounts {
        self.published.load().counters.totals()
    }

    /// Returns the error of the first read that found the files damaged. It stays until a snapshot
    /// replaces the state.
    pub fn damage(&self) -> Option<String> {
        self.published.load().damage.get().cloned()
    }

    /// See [`crate::engine::Engine::flush_in_progress`].
    pub fn flush_in_progress(&self) -> Option<u64> {
        self.published.load().engine.flush_in_progress()
    }

    /// The number of keys that exist now.
    pub fn key_count(&self) -> u64 {
        self.published.load().index.live()
    }

    /// A consistent copy of everything, and how far *it* is applied, read from the finished copy.
    ///
    /// `dir` must not exist, its parent must (see [`crate::engine::Engine::checkpoint`]). Slow.
    pub fn checkpoint(
        &self,
        dir: &Path,
    ) -> Result<(Box<dyn Checkpoint>, AppliedState), StorageError> {
        let checkpoint = self.read_root(|root| root.engine.checkpoint(dir))?;
        let applied = open::applied_in(&*checkpoint)?;
        Ok((checkpoint, applied))
    }

    /// Gives the room of removed rows back to the file system (Defragment). Slow.
    pub fn reclaim(&self) -> Result<(), StorageError> {
        self.read_root(|root| root.engine.reclaim())
    }

    /// Reads from the current root, and remembers damage that the read finds.
    fn read_root<T>(
        &self,
        read: impl FnOnce(&Root) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let root = self.root();
        read(&root).inspect_err(|error| root.record_damage(error))
    }

    /// Reads from one root, and again from a newer one while the history was compacted under the
    /// read.
    pub(crate) fn at_one_root<T>(
        &self,
        read: impl Fn(&View<'_>) -> Result<T, ViewError>,
    ) -> Result<T, ReadError> {
        let oldest = Cell::new(0);
        for _ in 0..READ_ATTEMPTS_MAX {
            let root = self.root();
            let result = read(&View::of(&root, &oldest));
            // Order: rows are removed only after a root with their compacted revision is published.
            // A compaction does not affect reads at or above its revision.
            let unharmed = self.published.load().compacted <= oldest.get().max(root.compacted);
            let failed = |error: StorageError| {
                root.record_damage(&error);
                ReadError::Storage(error)
            };
            match result {
                Ok(answer) if unharmed => return Ok(answer),
                Err(ViewError::FutureRevision) => {
                    return Err(ReadError::FutureRevision { current: Revision(root.revision) });
                }
                Err(ViewError::Compacted) => {
                    let compact_revision = Revision(root.compacted);
                    return Err(ReadError::Compacted { compact_revision });
                }
                Err(ViewError::Storage(error)) => return Err(failed(error)),
                Err(ViewError::Missing(at)) if unharmed => {
                    return Err(failed(StorageError::Damaged(format!(
                        "the index names change {at}, the engine does not have it"
                    ))));
                }
                Ok(_) | Err(ViewError::Missing(_)) => {}
            }
        }
        Err(ReadError::Compacted { compact_revision: self.compacted_revision() })
    }

    fn refuse_compacted(&self, revision: i64) -> Result<(), ReadError> {
        let compacted = self.published.load().compacted;
        match revision < compacted {
            true => Err(ReadError::Compacted { compact_revision: Revision(compacted) }),
            false => Ok(()),
        }
    }
}
