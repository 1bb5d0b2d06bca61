//! Describes how a command has changed leases, users, roles, records and the compacted revision.
//!
//! The description is derived from the written rows, so a new command cannot omit it.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::admin::PrefixQuota;
use proto::archive::effect::Kind;
use proto::archive::{AuthStatus, Lease, Record};

use super::EntryApplier;
use crate::controls::without_usage;
use crate::engine::{Operation, Space};
use crate::format::layout::{AuthRow, read_auth_name, read_lease_name};
use crate::format::meta_rows::{KeptRecord, MetaRow};

const VALID: &str = "the row has just been encoded";

/// The state before a command.
pub(super) struct CommandStart {
    operations: usize,
    compacted: i64,
    auth: AuthStatus,
    quotas: Arc<Vec<PrefixQuota>>,
}

impl CommandStart {
    fn describe_record(&self, name: &Bytes, row: Option<&[u8]>) -> Option<Kind> {
        let kind = MetaRow::of(name).expect("a restore has a decision for every row");
        let value = match (kind.kept_record()?, row) {
            (_, None) => return Some(Kind::DeletedRecord(name.clone())),
            (KeptRecord::Limit, Some(row)) => Bytes::copy_from_slice(row),
            (KeptRecord::Quota, Some(row)) => {
                // Every write of a key with the prefix changes the usage, which is no effect.
                let quota = without_usage(&Message::decode(row).expect(VALID));
                let before = self.quotas.iter().find(|it| it.prefix == quota.prefix);
                if before.is_some_and(|before| without_usage(before) == quota) {
                    return None;
                }
                quota.encode_to_vec().into()
            }
        };
        Some(Kind::Record(Record { name: name.clone(), value }))
    }
}

impl EntryApplier {
    pub(super) fn mark_start(&self) -> CommandStart {
        let auth =
            AuthStatus { enabled: self.root.auth.enabled, revision: self.root.auth.revision };
        let quotas = Arc::clone(&self.root.controls.quotas);
        CommandStart { operations: self.batch.len(), compacted: self.root.compacted, auth, quotas }
    }

    /// Returns the effects since `start`, other than those on keys.
    pub(super) fn effects_since(&self, start: &CommandStart) -> impl Iterator<Item = Kind> {
        let CommandStart { compacted, auth, .. } = self.mark_start();
        let rows = self.batch.operations()[start.operations..].iter();
        rows.filter_map(|operation| self.describe(start, operation))
            .chain((auth != start.auth).then_some(Kind::Auth(auth)))
            .chain((compacted != start.compacted).then_some(Kind::CompactedRevision(compacted)))
    }

    fn describe(&self, start: &CommandStart, operation: &Operation) -> Option<Kind> {
        let (space, name, row) = match operation {
            Operation::Put { space, key, value } => (space, key, Some(&value[..])),
            Operation::Delete { space, key } => (space, key, None),
            Operation::DeleteRange { .. } => return None,
        };
        Some(match space {
            Space::Leases => {
                let id = read_lease_name(name).expect(VALID);
                self.root.leases.get(id).map_or(Kind::RevokedLease(id.0), |it| {
                    Kind::Lease(Lease {
                        id: id.0,
                        ttl_s: it.granted_ttl_s,
                        remaining_ttl_s: it.remaining_ttl_s,
                    })
                })
            }
            Space::Auth => match (read_auth_name(name).expect(VALID), row) {
                ((AuthRow::User, _), Some(row)) => Kind::User(Message::decode(row).expect(VALID)),
                ((AuthRow::Role, _), Some(row)) => Kind::Role(Message::decode(row).expect(VALID)),
                ((AuthRow::User, name), None) => Kind::DeletedUser(name.to_owned()),
                ((AuthRow::Role, name), None) => Kind::DeletedRole(name.to_owned()),
            },
            Space::Meta => start.describe_record(name, row)?,
            // The events describe the keys.
            Space::KeyValues => return None,
            // A restored cluster has new members, to which no alarm applies.
            Space::Members | Space::Alarms => return None,
        })
    }
}
