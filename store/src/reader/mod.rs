//! Reads from the last published state. A reader is cheap to clone and never blocks the writer.
//!
//! Invariant: each response comes from a single root. A compaction can remove rows that an older
//! root still refers to. A read that misses a row is repeated once, on the newest root with its
//! rows [pinned], so a compaction never fails a read of the current revision.

pub(crate) mod export;
mod history;
pub(crate) mod pinned;
mod prefix_sizes;
mod read_txn;
mod verify;

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use proto::admin::follow_state::Phase;
use proto::admin::{ClientLimit, FollowState, PrefixQuota, Repair};
use proto::archive::Position;
use proto::etcdserverpb::{AlarmMember, RangeRequest, TxnRequest};
use proto::spliced;
use proto::status::EtcdError;
use raft_proto::log::{MemberAttributes, command};

use crate::auth::{AuthCaller, AuthState, Call, permit};
use crate::compaction_hashes::HashKv;
use crate::counters::OperationCounts;
use crate::engine::{Checkpoint, EngineSnapshot};
use crate::error::StorageError;
use crate::event::{EventLimits, RevisionEvents};
use crate::hash;
use crate::leases::LeaseInfo;
use crate::open;
use crate::range;
use crate::read_error::ReadError;
use crate::root::{AppliedState, Root};
use crate::sizes::Sizes;
use crate::types::{Digest, LeaseId, LogId, MemberId, Revision};
use crate::view::{View, ViewError};
use export::{Export, ExportedHead, VisitChange};

/// A handle for reading the last published state. It is `Send` and `Sync`, and blocks only on the
/// engine's own reads.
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

    /// Returns the current revision, which is 1 for a new store. It decreases only if an older
    /// state is installed.
    pub fn revision(&self) -> Revision {
        Revision(self.published.load().revision)
    }

    /// Returns the compacted revision, or -1 if the store was never compacted. Reads below it are
    /// rejected; reads at it are allowed.
    pub fn compacted_revision(&self) -> Revision {
        Revision(self.published.load().compacted)
    }

    /// Returns the oldest revision that [`Reader::events`] accepts. This is the compacted revision,
    /// except in an incomplete copy, which may still lack changes of that revision.
    pub fn oldest_event_revision(&self) -> Revision {
        let root = self.published.load();
        Revision(root.compacted + i64::from(root.controls.is_seeding()))
    }

    /// Returns the revision of the last physical compaction that this member finished, or -1 if
    /// there is none.
    pub fn physically_compacted_revision(&self) -> Revision {
        Revision(self.published.load().finished)
    }

    /// Returns the index of the last applied entry, or 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.applied().index
    }

    /// Returns the ID of the last applied entry. Term and index are 0 if there is none.
    pub fn applied(&self) -> LogId {
        self.published.load().applied.unwrap_or_default()
    }

    /// Returns the last applied entry and the state digest after it, read atomically.
    pub fn digest_at_applied(&self) -> (LogId, Digest) {
        let root = self.published.load();
        (root.applied.unwrap_or_default(), root.digest)
    }

    /// Returns the state machine version that the cluster has agreed on, which proposals must
    /// target.
    pub fn state_machine_version(&self) -> u32 {
        self.published.load().state_machine_version
    }

    /// Returns whether authentication is enabled.
    pub fn auth_enabled(&self) -> bool {
        self.published.load().auth.enabled
    }

    /// Returns the auth revision, which counts changes to users and roles.
    pub fn auth_revision(&self) -> u64 {
        self.published.load().auth.revision
    }

    /// Returns the current users and roles. This clones only a few pointers.
    pub fn auth(&self) -> AuthState {
        self.published.load().auth.clone()
    }

    /// Checks that a user may make a call at the current auth revision, and returns that revision.
    ///
    /// *Errors*: the same as [`Reader::permit`], except `AuthOldRevision`.
    pub fn permit_now(&self, username: &str, call: &Call<'_>) -> Result<u64, EtcdError> {
        let root = self.published.load();
        let auth_revision = root.auth.revision();
        let caller = AuthCaller { username, auth_revision };
        permit(&root.auth, &root.leases, caller, call).map(|()| auth_revision)
    }

    /// Checks that `caller` may make a call in the current state. Always succeeds while
    /// authentication is disabled.
    ///
    /// *Errors*: etcd's auth errors, which its clients know how to handle.
    pub fn permit(&self, caller: AuthCaller<'_>, call: &Call<'_>) -> Result<(), EtcdError> {
        let root = self.published.load();
        permit(&root.auth, &root.leases, caller, call)
    }

    /// Checks whether a raised alarm forbids this command, for all users.
    ///
    /// *Errors*: `NoSpace` and `Corrupt`.
    pub fn check_alarms(&self, request: &command::Request) -> Result<(), EtcdError> {
        self.published.load().check_alarms(request)
    }

    /// Evaluates a range request. The response header has only the current revision set.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], and storage errors.
    pub fn range(&self, request: &RangeRequest) -> Result<spliced::RangeResponse, ReadError> {
        self.published.load().counters.add(OperationCounts::from_ranges(1));
        self.read_consistently(|view| range::range(view, request))
    }

    /// Evaluates a read-only transaction (see [`crate::validate::is_read_only`]).
    ///
    /// *Errors*: the same as [`Reader::range`], and [`ReadError::Writes`].
    pub fn read_txn(&self, request: &TxnRequest) -> Result<spliced::TxnResponse, ReadError> {
        if !crate::validate::is_read_only(request) {
            return Err(ReadError::Writes);
        }
        self.read_consistently(|view| read_txn::read_txn(view, request))
    }

    /// Returns the events of revisions `from..=to` up to the limits, but at least one revision if
    /// any exists.
    ///
    /// *Shape*: complete revisions in ascending order; the caller continues after the last one.
    /// `to` is capped at the current revision. *Errors*: [`ReadError::Compacted`] if `from` is
    /// below [`Reader::oldest_event_revision`], which the error then names.
    pub fn events(
        &self,
        from: Revision,
        to: Revision,
        limits: EventLimits,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        self.check_not_compacted(from.0)?;
        let events = self.read_root(|root| history::events(root, from, to, limits))?;
        // Check again, because a compaction may have removed rows during the read.
        self.check_not_compacted(from.0)?;
        Ok(events)
    }

    /// Returns the encoded `KeyValue` of a key at a revision, or `None` if the key did not exist
    /// then.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], and storage errors.
    pub fn value_at(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, ReadError> {
        self.read_consistently(|view| {
            let (_, at) = view.resolve_revision(revision.0)?;
            view.root.index.get(key, at).map(|state| view.row(state.modified)).transpose()
        })
    }

    /// Computes etcd's `HashKV` up to a revision, where 0 means the current revision. Reads the
    /// whole history, so do not call it on an async thread.
    ///
    /// *Errors*: [`ReadError::Compacted`], [`ReadError::FutureRevision`], and storage errors.
    pub fn hash_kv(&self, revision: Revision) -> Result<HashKv, ReadError> {
        if let Some(hash) = self.hash_before_compaction(revision)? {
            return Ok(hash);
        }
        self.scan_pinned(|view, rows| {
            if revision.0 < 0 {
                return Ok(hash::empty_hash(view.root, revision));
            }
            let (revision, _) = view.resolve_revision(revision.0)?;
            Ok(hash::hash_kv(view.root, rows, revision, view.root.compacted)?)
        })
    }

    /// Returns the cached hash of a compaction revision, if this process computed it. This reads no
    /// rows.
    pub fn remembered_hash(&self, revision: Revision) -> Option<HashKv> {
        self.root().hashes.known(revision)
    }

    /// Returns the hash of a compaction revision as of just before that compaction, or `None` for
    /// other revisions.
    fn hash_before_compaction(&self, revision: Revision) -> Result<Option<HashKv>, ReadError> {
        // Compat: 0 requests the current revision, which is hashed in its current state.
        if revision.0 <= 0 {
            return Ok(None);
        }
        let root = self.root();
        let known = root.hashes.known(revision);
        let Some(before) =
            root.hashes.previous_compacted_revision(revision).filter(|_| known.is_none())
        else {
            return Ok(known);
        };
        let rows = root.engine.snapshot();
        // Order: no row is removed while the hash is due, so the snapshot is complete if the hash
        // is still due afterwards.
        let hashes = Arc::clone(&self.root().hashes);
        if hashes.previous_compacted_revision(revision).is_none() {
            return Ok(hashes.known(revision));
        }
        let hash = hash::hash_kv(&root, &*rows, revision.0, before);
        Ok(Some(hash.inspect_err(|error| root.record_damage(error))?))
    }

    /// Computes a checksum of all replicated state. It is equal on members that have applied the
    /// same entries.
    ///
    /// *Errors*: the same as [`Reader::hash_kv`]. Reads everything, so do not call it on an async
    /// thread.
    pub fn hash(&self) -> Result<u32, ReadError> {
        self.scan_pinned(|view, rows| Ok(hash::hash_state(view.root, rows)?))
    }

    /// Returns the current position, and a checksum like [`Reader::hash`] of the state that a
    /// backup preserves.
    pub fn hash_restorable(&self) -> Result<(Position, u32), ReadError> {
        self.scan_pinned(|view, rows| {
            Ok((view.root.position(), hash::hash_restorable(view.root, rows)?))
        })
    }

    /// Visits every retained change in revision order, then returns the rest of the state. The
    /// result is consistent despite concurrent writes. Reads everything, so do not call it on an
    /// async thread.
    ///
    /// *Errors*: the visitor's errors, and storage errors.
    pub fn export<E: From<StorageError>>(
        &self,
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        self.with_export(|export| export.read(visit))
    }

    /// Calls `read` with a view of the current state, which it can [read](Export::read) repeatedly.
    ///
    /// *Errors*: the errors of `read`, and storage errors.
    pub fn with_export<T, E: From<StorageError>>(
        &self,
        read: impl FnOnce(&Export<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        read(&Export::new(self.pin_source().pin()?)?)
    }

    /// Returns the limits on clients. The pointer changes whenever they do.
    pub fn client_limits(&self) -> Arc<Vec<ClientLimit>> {
        Arc::clone(&self.published.load().controls.limits)
    }

    /// Returns the quotas with their usage, sorted by prefix.
    pub fn quotas(&self) -> Arc<Vec<PrefixQuota>> {
        Arc::clone(&self.published.load().controls.quotas)
    }

    /// Returns the record of the latest repair.
    pub fn repair(&self) -> Option<Repair> {
        self.published.load().controls.repair.as_deref().cloned()
    }

    /// Returns the cluster's relation to its source.
    pub fn follow_state(&self) -> FollowState {
        (*self.published.load().controls.follow).clone()
    }

    /// Returns the phase of [`Reader::follow_state`], without copying anything.
    pub fn follow_phase(&self) -> Phase {
        self.published.load().controls.follow.phase()
    }

    /// Returns whether the member has been removed from the cluster.
    pub fn is_removed(&self, member: MemberId) -> bool {
        self.published.load().removed.contains(&member)
    }

    /// Returns a lease, or `None` if it does not exist.
    pub fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.published.load().leases.get(id)
    }

    /// Returns all leases, sorted by ID.
    pub fn leases(&self) -> Vec<LeaseInfo> {
        self.published.load().leases.all()
    }

    /// Returns the sorted keys of a lease.
    pub fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        self.published.load().leases.keys(id)
    }

    /// Returns the active alarms, sorted by member.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.published.load().alarms_of_type(0)
    }

    /// Returns the target version of the downgrade in progress, if any.
    pub fn downgrade_target(&self) -> Option<String> {
        self.published.load().downgrade_target.clone()
    }

    /// Returns the attributes of all members, sorted by ID.
    pub fn members(&self) -> Vec<MemberAttributes> {
        self.published.load().members.values().cloned().collect()
    }

    /// Returns the size of the state.
    pub fn sizes(&self) -> Sizes {
        self.published.load().sizes()
    }

    /// Returns the size of the engine's files, including the writes that are not flushed yet.
    pub fn file_bytes(&self) -> u64 {
        self.published.load().engine.file_bytes()
    }

    /// Returns the operation counts since the store was opened.
    pub fn operation_counts(&self) -> OperationCounts {
        self.published.load().counters.totals()
    }

    /// Returns the first corruption error that a read encountered. It is kept until a snapshot
    /// replaces the state.
    pub fn damage(&self) -> Option<String> {
        self.published.load().damage.get().cloned()
    }

    /// Returns the number of completed flushes if a flush is running. See
    /// [`crate::engine::Engine::flush_in_progress`].
    pub fn flush_in_progress(&self) -> Option<u64> {
        self.published.load().engine.flush_in_progress()
    }

    /// Returns the number of live keys.
    pub fn key_count(&self) -> u64 {
        self.published.load().index.live()
    }

    /// Creates a checkpoint, and returns it with the applied state read from the finished
    /// checkpoint.
    ///
    /// `dir` must not exist, but its parent must (see [`crate::engine::Engine::checkpoint`]). This
    /// is slow.
    pub fn checkpoint(
        &self,
        dir: &Path,
    ) -> Result<(Box<dyn Checkpoint>, AppliedState), StorageError> {
        self.read_root(|root| {
            let checkpoint = root.engine.checkpoint(dir)?;
            let applied = open::checkpoint_applied_state(&*checkpoint)?;
            // Damage that looks like a torn write leaves a sound but older state in the files.
            if applied.log_id < root.applied {
                let problem = "the files of the state lack entries that were flushed";
                return Err(StorageError::Damaged(problem.to_owned()));
            }
            Ok((checkpoint, applied))
        })
    }

    /// Returns the disk space of removed rows to the file system (Defragment). This is slow.
    pub fn reclaim(&self) -> Result<(), StorageError> {
        self.read_root(|root| root.engine.reclaim())
    }

    /// Reads from the current root, and records any corruption that the read finds.
    fn read_root<T>(
        &self,
        read: impl FnOnce(&Root) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let root = self.root();
        read(&root).inspect_err(|error| root.record_damage(error))
    }

    /// Runs a read that looks up its rows in the index, and so notices if one is missing.
    fn read_consistently<T>(
        &self,
        read: impl Fn(&View<'_>) -> Result<T, ViewError>,
    ) -> Result<T, ReadError> {
        let root = self.root();
        let result = read(&View::new(&root));
        if matches!(result, Err(ViewError::Missing(_))) || root.is_discarded() {
            return self.pin_source().pin()?.read(read);
        }
        result.map_err(|error| to_read_error(&root, error))
    }

    /// Runs a read that scans the rows, and so would not notice if a compaction removed some.
    fn scan_pinned<T>(
        &self,
        scan: impl FnOnce(&View<'_>, &dyn EngineSnapshot) -> Result<T, ViewError>,
    ) -> Result<T, ReadError> {
        let mut source = self.pin_source();
        let pinned = source.pin()?;
        pinned.read(|view| scan(view, &*pinned.rows))
    }

    fn check_not_compacted(&self, revision: i64) -> Result<(), ReadError> {
        let oldest = self.oldest_event_revision();
        match revision < oldest.0 {
            true => Err(ReadError::Compacted { compact_revision: oldest }),
            false => Ok(()),
        }
    }
}

/// Converts the error of a read whose rows no compaction has removed, and records any damage.
fn to_read_error(root: &Root, error: ViewError) -> ReadError {
    let error = match error {
        ViewError::FutureRevision => {
            return ReadError::FutureRevision { current: Revision(root.revision) };
        }
        ViewError::Compacted => {
            return ReadError::Compacted { compact_revision: Revision(root.compacted) };
        }
        ViewError::Storage(error) => error,
        ViewError::Missing(at) => StorageError::Damaged(format!(
            "the index names change {at}, the engine does not have it"
        )),
    };
    root.record_damage(&error);
    ReadError::Storage(error)
}
