//! Exports the whole state as of one moment, for a copy in another store's format.
//!
//! Invariant: the rows of the history and the head are of one root, although the writer goes on.
//! The only rows that may be missing are those that the root's own compaction removes.

use std::ops::ControlFlow;

use arc_swap::ArcSwap;
use proto::etcdserverpb::AlarmMember;
use proto::log::MemberAttributes;

use crate::auth::AuthState;
use crate::engine::{EngineSnapshot, Space};
use crate::error::StorageError;
use crate::format::layout::first_name;
use crate::leases::LeaseInfo;
use crate::limits::READ_ATTEMPTS_MAX;
use crate::root::Root;
use crate::types::{LogId, MemberId, Revision};

/// Everything but the history of keys.
#[derive(Clone, Debug)]
pub struct ExportedHead {
    /// The last applied entry.
    pub applied: LogId,
    /// The current revision.
    pub revision: Revision,
    /// The compacted revision; -1: never.
    pub compacted: Revision,
    /// The compacted revision whose superseded rows are gone; -1: none yet.
    pub finished: Revision,
    /// By rising id.
    pub leases: Vec<LeaseInfo>,
    /// The active alarms.
    pub alarms: Vec<AlarmMember>,
    /// The members' attributes.
    pub members: Vec<MemberAttributes>,
    /// Removed members, by rising id.
    pub removed_members: Vec<MemberId>,
    /// Users, roles and the switch.
    pub auth: AuthState,
}

/// Takes name and value of a change, or ends the export.
pub type VisitChange<'a, E> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), E>;

/// The state at one moment. It can be read several times, with the same result.
pub struct Export<'a> {
    root: &'a Root,
    rows: Box<dyn EngineSnapshot + 'a>,
}

impl Export<'_> {
    /// Visits every kept change in order, then returns the rest of the state.
    ///
    /// *Errors*: the visitor's, and storage errors.
    pub fn read<E: From<StorageError>>(
        &self,
        visit: VisitChange<'_, E>,
    ) -> Result<ExportedHead, E> {
        let mut visited = Ok(());
        let end = first_name(self.root.revision.saturating_add(1));
        let scanned = self.rows.scan(Space::KeyValues, &end, &mut |name, row| {
            visited = visit(name, row);
            if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.inspect_err(|error| self.root.record_damage(error))?;
        visited.map(|()| head(self.root))
    }
}

/// Calls `read` with the current state.
///
/// *Errors*: those of `read`; `Engine` if compactions follow each other so fast that no consistent
/// state is found.
pub(crate) fn with_export<T, E: From<StorageError>>(
    published: &ArcSwap<Root>,
    read: impl FnOnce(&Export<'_>) -> Result<T, E>,
) -> Result<T, E> {
    for _ in 0..READ_ATTEMPTS_MAX {
        let root = published.load_full();
        let rows = root.engine.snapshot();
        // Order: rows are removed only after a root with their compacted revision is published.
        if published.load().compacted <= root.compacted {
            return read(&Export { root: &root, rows });
        }
    }
    Err(StorageError::Engine("the history is compacted too often to be copied".into()).into())
}

fn head(root: &Root) -> ExportedHead {
    ExportedHead {
        applied: root.applied.unwrap_or_default(),
        revision: Revision(root.revision),
        compacted: Revision(root.compacted),
        finished: Revision(root.finished),
        leases: root.leases.all(),
        alarms: root.alarms_of(0),
        members: root.members.values().cloned().collect(),
        removed_members: root.removed.iter().copied().collect(),
        auth: root.auth.clone(),
    }
}
