//! Exports the whole state as of one point in time, so that it can be written in another store's
//! format.
//!
//! Invariant: the history rows and the head come from the same root, even while writes continue.
//! The only rows that may be missing are rows that the root's own compaction removes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use proto::archive::Position;
use proto::etcdserverpb::AlarmMember;
use raft_proto::log::MemberAttributes;

use super::pinned::PinnedReader;
use crate::auth::AuthState;
use crate::engine::{EngineSnapshot, Space};
use crate::error::StorageError;
use crate::format::layout::first_name;
use crate::format::summary::{RowSummary, summary_name};
use crate::leases::LeaseInfo;
use crate::root::Root;
use crate::types::{LogId, MemberId, Revision};

/// All exported state other than the key history.
#[derive(Clone, Debug)]
pub struct ExportedHead {
    /// The last applied entry.
    pub applied: LogId,
    /// The current revision.
    pub revision: Revision,
    /// The compacted revision, or -1 if the store was never compacted.
    pub compacted: Revision,
    /// The revision of the last finished physical compaction, or -1 if none has finished.
    pub finished: Revision,
    /// The leases, sorted by ID.
    pub leases: Vec<LeaseInfo>,
    /// The active alarms.
    pub alarms: Vec<AlarmMember>,
    /// The members' attributes.
    pub members: Vec<MemberAttributes>,
    /// The IDs of removed members, sorted.
    pub removed_members: Vec<MemberId>,
    /// Users, roles and whether authentication is enabled.
    pub auth: AuthState,
    /// The state that etcd does not have, in the form that [`crate::Import::record`] takes.
    pub records: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// A callback that receives the row name and value of each change. Returning an error aborts the
/// export.
pub type VisitChange<'a, E> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), E>;

/// A point-in-time view of the state. It can be read several times, with the same result.
pub struct Export<'a> {
    root: &'a Root,
    rows: Box<dyn EngineSnapshot + 'a>,
}

impl<'a> Export<'a> {
    /// Creates the export of a pinned state. *Errors*: the state is an incomplete copy.
    pub(super) fn new(pinned: PinnedReader<'a>) -> Result<Self, StorageError> {
        if pinned.root.controls.is_seeding() {
            return Err(StorageError::Engine("the copy of the source is incomplete".into()));
        }
        Ok(Self { root: pinned.root, rows: pinned.rows })
    }

    /// Returns the position of the state in a backup archive, without a time.
    pub fn position(&self) -> Position {
        self.root.position()
    }

    /// Visits every retained change in order, then returns the rest of the state.
    ///
    /// *Errors*: the visitor's errors, and storage errors.
    pub fn read<E: From<StorageError>>(
        &self,
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        self.scan(Space::KeyValues, &self.end(), visit)
    }

    /// Does the same as [`Export::read`], except that each row may be replaced by as many zeros.
    /// This is much faster for a caller that needs only the lengths.
    pub fn read_lengths<E: From<StorageError>>(
        &self,
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        // An earlier release may have removed rows of an unfinished compaction, but no summaries.
        if !self.root.is_summarized || self.root.finished < self.root.compacted {
            return self.read(visit);
        }
        let mut zeros = Vec::new();
        self.scan(Space::Meta, &summary_name(&self.end()), &mut |name, summary| {
            let length = RowSummary::decode(summary)?.length;
            zeros.resize(zeros.len().max(length), 0);
            visit(name.get(1..).unwrap_or_default(), &zeros[..length])
        })
    }

    /// Returns the smallest row name after the exported revision.
    fn end(&self) -> Vec<u8> {
        first_name(self.root.revision.saturating_add(1)).to_vec()
    }

    fn scan<E: From<StorageError>>(
        &self,
        space: Space,
        end: &[u8],
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        let mut visited = Ok(());
        let scanned = self.rows.scan(space, end, &mut |name, row| {
            visited = visit(name, row);
            if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.inspect_err(|error| self.root.record_damage(error))?;
        visited.map(|()| head(self.root))
    }
}

fn head(root: &Root) -> ExportedHead {
    ExportedHead {
        applied: root.applied.unwrap_or_default(),
        revision: Revision(root.revision),
        compacted: Revision(root.compacted),
        finished: Revision(root.finished),
        leases: root.leases.all(),
        alarms: root.alarms_of_type(0),
        members: root.members.values().cloned().collect(),
        removed_members: root.removed.iter().copied().collect(),
        auth: root.auth.clone(),
        records: root.controls.kept_rows(),
    }
}
