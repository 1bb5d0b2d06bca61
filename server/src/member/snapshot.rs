//! Converts one view of the state to a snapshot in etcd's format.

use std::io::{self, Write};

use bbolt::BboltError;
use bbolt::etcd::{Contents, EtcdLease, EtcdMember as StoredMember, SnapshotLayout};
use store::{Export, ExportedHead, StorageError};

use super::Member;
use crate::version::{CLUSTER_VERSION, STORAGE_VERSION};

/// The reason why a snapshot was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    File(#[from] BboltError),
    #[error(transparent)]
    Send(#[from] io::Error),
}

impl Member {
    /// Writes a database to the output that `open` returns for its length. Returns that output, and
    /// the checksum that must follow.
    pub(crate) fn write_snapshot<W: Write>(
        &self,
        export: &Export<'_>,
        is_cancelled: &dyn Fn() -> bool,
        open: impl FnOnce(u64) -> W,
    ) -> Result<(W, [u8; 32]), SnapshotError> {
        let (members, downgrade) = (members(self), self.reader().downgrade_target());
        let check =
            || if is_cancelled() { Err(io::Error::other("cancelled").into()) } else { Ok(()) };
        let layout = SnapshotLayout::measure::<SnapshotError>(|add| {
            let head =
                export.read_lengths(&mut |name, row| check().and_then(|()| add(name, row)))?;
            Ok(contents(head, members.clone(), downgrade.as_deref()))
        })?;
        let mut output = open(layout.total_bytes);
        let checksum = layout.write(&mut output, |add| {
            let head = export.read(&mut |name, row| check().and_then(|()| add(name, row)))?;
            Ok(contents(head, members, downgrade.as_deref()))
        })?;
        Ok((output, checksum))
    }
}

/// Converts everything except the key history to the form in which etcd stores it.
fn contents(head: ExportedHead, members: Vec<StoredMember>, downgrade: Option<&str>) -> Contents {
    let revision = |revision: store::Revision| Some(revision.0).filter(|number| *number >= 0);
    let leases = head.leases.iter().map(|lease| EtcdLease {
        id: lease.id.0,
        ttl_s: lease.granted_ttl_s,
        remaining_ttl_s: lease.remaining_ttl_s,
    });
    Contents {
        consistent_index: head.applied.index,
        term: head.applied.term,
        scheduled_compaction: revision(head.compacted),
        finished_compaction: revision(head.finished),
        storage_version: downgrade.unwrap_or(STORAGE_VERSION).to_owned(),
        cluster_version: downgrade.unwrap_or(CLUSTER_VERSION).to_owned(),
        leases: leases.collect(),
        alarms: head.alarms,
        auth_enabled: head.auth.enabled(),
        auth_revision: head.auth.revision(),
        users: head.auth.users().cloned().collect(),
        roles: head.auth.roles().cloned().collect(),
        members,
        removed_members: head.removed_members.iter().map(|id| id.0).collect(),
        records: head.records,
    }
}

fn members(member: &Member) -> Vec<StoredMember> {
    let attributes = member.reader().members();
    let stored = member.consensus().members().into_iter().map(|known| {
        let attributes = attributes.iter().find(|attributes| attributes.member_id == known.id.0);
        StoredMember {
            id: known.id.0,
            name: attributes.map_or_else(String::new, |attributes| attributes.name.clone()),
            client_urls: attributes
                .map_or_else(Vec::new, |attributes| attributes.client_urls.clone()),
            peer_urls: known.peer_urls,
            is_learner: known.is_learner,
        }
    });
    stored.collect()
}
