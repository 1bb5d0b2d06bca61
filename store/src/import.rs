//! Imports external state into an empty engine. This is the counterpart of an export.
//!
//! Invariants: the imported state must pass the checks that a store runs on open, or it cannot be
//! opened; the state row is written last. The digest covers all imported data, so members restored
//! from different files are detected.
//!
//! Must not know: files, or the format that the rows come from.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use proto::admin::{ClientLimit, PrefixQuota};
use proto::authpb::{Role, User};
use proto::etcdserverpb::AlarmMember;

use crate::controls::{limit_name, quota_name, without_usage};
use crate::digest::DigestChain;
use crate::engine::{Direction, Engine, Space, WriteBatch};
use crate::error::StorageError;
use crate::format::layout::{alarm_name, lease_name, read_name, role_name, user_name};
use crate::format::meta_rows::{KeptRecord, MetaRow};
use crate::format::records::{
    COMPACTION_NAME, CompactionRecord, LeaseRecord, MEMBERSHIP_NAME, MembershipRecord, STATE_NAME,
};
use crate::format::{codec, key_value};
use crate::leases::LeaseInfo;
use crate::limits::CONTROLS_VERSION;
use crate::open;
use crate::root::Root;
use crate::store::{Store, StoreOptions};
use crate::types::{Digest, LogId, MemberId, Revision};

/// The amount of row data written per engine batch. *Units*: bytes.
const BATCH_BYTES: usize = 4 << 20;

/// The compaction and authentication state of an imported history.
#[derive(Clone, Copy, Debug, Default)]
pub struct ImportedHead {
    /// The compacted revision, below which reads are rejected, or `None` if the history was never
    /// compacted.
    pub compacted: Option<Revision>,
    /// The revision of the last finished physical compaction, if any.
    pub finished: Option<Revision>,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
    /// The auth revision. 0 selects the initial revision of a new store.
    pub auth_revision: u64,
}

/// An import in progress. If it is not finished, the engine lacks the state row, and
/// [`Store::open`] rejects it.
pub struct Import {
    engine: Arc<dyn Engine>,
    root: Root,
    batch: WriteBatch,
    digest: DigestChain,
    newest: i64,
    /// The quotas by row name. They are written when their usage is known.
    quotas: BTreeMap<Vec<u8>, PrefixQuota>,
}

impl Import {
    /// Starts an import into an empty engine. The log entries up to `applied` count as already
    /// applied, and `membership` is the membership that resulted from them.
    ///
    /// *Errors*: the engine is not empty, or fails.
    pub fn new(
        engine: Arc<dyn Engine>,
        applied: LogId,
        membership: Bytes,
    ) -> Result<Self, StorageError> {
        let mut root = Root::empty(Arc::clone(&engine));
        if !open::is_empty(&*engine)? {
            return Err(StorageError::Engine("a state already exists".to_owned()));
        }
        root.applied = Some(applied);
        let mut digest = DigestChain::new(Digest::default(), applied);
        digest.membership(&membership);
        let (batch, quotas) = (WriteBatch::new(), BTreeMap::new());
        let mut import = Self { engine, root, batch, digest, newest: 0, quotas };
        let LogId { term, index } = applied;
        let record = MembershipRecord { term, index, bytes: membership.to_vec() };
        import.batch.put(Space::Meta, MEMBERSHIP_NAME, codec::encode(&record));
        // Order: make one row durable first, so that an unfinished import never looks like a new
        // store.
        import.write()?;
        import.engine.flush()?;
        Ok(import)
    }

    /// Imports one change, given as its row name and value. Changes must be added in name order.
    ///
    /// *Errors*: `Damaged` if the name is invalid, or the value is not in the encoding that etcd
    /// and this store use.
    pub fn change(&mut self, name: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let (at, tombstone) = read_name(name)?;
        let kv = key_value::read(value)?;
        let damaged = |what: &str| Err(StorageError::Damaged(format!("change {at} {what}")));
        if kv.encode().0 != value {
            return damaged("is not in the canonical form");
        }
        // A row with an empty value is a placeholder that etcd's restore writes to raise the
        // revision.
        if !tombstone && !value.is_empty() && kv.mod_revision != at.main.0 {
            return damaged("holds a different revision");
        }
        if !value.is_empty() && kv.key.is_empty() {
            return damaged("has no key");
        }
        self.newest = self.newest.max(at.main.0);
        self.put(Space::KeyValues, name, Bytes::copy_from_slice(value))
    }

    /// Imports a lease.
    pub fn lease(&mut self, lease: LeaseInfo) -> Result<(), StorageError> {
        let LeaseInfo { id, granted_ttl_s, remaining_ttl_s } = lease;
        let record = LeaseRecord::new(granted_ttl_s, remaining_ttl_s);
        self.put(Space::Leases, &lease_name(id), record.encode())
    }

    /// Imports an active alarm.
    pub fn alarm(&mut self, alarm: &AlarmMember) -> Result<(), StorageError> {
        let name = alarm_name(MemberId(alarm.member_id), alarm.alarm);
        self.put(Space::Alarms, &name, Bytes::new())
    }

    /// Imports a user, including its password hash.
    pub fn user(&mut self, user: &User) -> Result<(), StorageError> {
        check_name("a user", &user.name)?;
        self.put(Space::Auth, &user_name(&user.name), user.encode_to_vec().into())
    }

    /// Imports a role.
    pub fn role(&mut self, role: &Role) -> Result<(), StorageError> {
        check_name("a role", &role.name)?;
        self.put(Space::Auth, &role_name(&role.name), role.encode_to_vec().into())
    }

    /// Imports one of the [records](crate::ExportedHead::records) of an export.
    ///
    /// *Errors*: `Unsupported` for a record of a later release, and `Damaged` for a wrong value.
    pub fn record(&mut self, name: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let problem = |what| format!("the record {} {what}", name.escape_ascii());
        let damaged = || StorageError::Damaged(problem("is malformed"));
        // A release without limits must not run beside a member that enforces them.
        self.root.state_machine_version = self.root.state_machine_version.max(CONTROLS_VERSION);
        match MetaRow::of(name).and_then(MetaRow::kept_record) {
            Some(KeptRecord::Limit) => {
                let limit = ClientLimit::decode(value).ok();
                let limit = limit.filter(|it| limit_name(it.client.as_ref()) == name);
                self.put(Space::Meta, name, limit.ok_or_else(damaged)?.encode_to_vec().into())
            }
            Some(KeptRecord::Quota) => {
                let quota = PrefixQuota::decode(value).ok();
                let quota = quota.filter(|it| quota_name(&it.prefix) == name);
                self.quotas.insert(name.to_vec(), without_usage(&quota.ok_or_else(damaged)?));
                Ok(())
            }
            None => Err(StorageError::Unsupported(problem("is unknown to this release"))),
        }
    }

    /// Writes the state row, flushes the engine, and opens the store to validate the import.
    ///
    /// *Errors*: the rows contradict each other or `head`.
    pub fn finish(mut self, head: ImportedHead) -> Result<Store, StorageError> {
        self.write_quotas()?;
        let compacted = head.compacted.max(head.finished);
        if let Some(compacted) = compacted {
            self.root.compacted = compacted.0;
        }
        // Compat: etcd's current revision is the revision of the newest row, or the compacted
        // revision if a compaction removed the newest rows.
        self.root.revision = self.root.revision.max(self.newest).max(self.root.compacted);
        self.root.auth.enabled = head.auth_enabled;
        self.root.auth.revision = self.root.auth.revision.max(head.auth_revision);
        if let Some(finished) = head.finished {
            let record = CompactionRecord { finished: finished.0 };
            self.batch.put(Space::Meta, COMPACTION_NAME, codec::encode(&record));
        }
        let record = self.root.record();
        let numbers = [
            record.revision.cast_unsigned(),
            record.compacted.cast_unsigned(),
            u64::from(record.auth_enabled),
            record.auth_revision,
        ];
        self.root.digest = self.digest.finish(&numbers);
        self.batch.put(Space::Meta, STATE_NAME, codec::encode(&self.root.record()));
        self.engine.write(self.batch)?;
        self.engine.flush()?;
        Store::open(self.engine, StoreOptions::default())
    }

    /// Writes the quotas, with the usage of the imported keys.
    fn write_quotas(&mut self) -> Result<(), StorageError> {
        let quotas = std::mem::take(&mut self.quotas);
        if quotas.is_empty() {
            return Ok(());
        }
        self.write()?;
        let mut sizes = BTreeMap::new();
        self.engine.scan(Space::KeyValues, &[], None, Direction::Ascending, &mut |name, row| {
            // Opening the store reports a row that cannot be read.
            if let (Ok((_, tombstone)), Ok(kv)) = (read_name(name), key_value::read(row))
                && quotas.values().any(|quota| kv.key.starts_with(&quota.prefix))
            {
                let bytes = if tombstone { 0 } else { kv.key.len() + kv.value.len() };
                sizes.insert(kv.key.to_vec(), bytes as u64);
            }
            ControlFlow::Continue(())
        })?;
        quotas.into_iter().try_for_each(|(name, quota)| {
            let keys = sizes.range(quota.prefix.to_vec()..);
            let keys = keys.take_while(|(key, _)| key.starts_with(&quota.prefix));
            let used_bytes = keys.map(|(_, bytes)| bytes).sum();
            self.put(Space::Meta, &name, PrefixQuota { used_bytes, ..quota }.encode_to_vec().into())
        })
    }

    fn put(&mut self, space: Space, name: &[u8], value: Bytes) -> Result<(), StorageError> {
        self.digest.put(space, name, &value);
        self.batch.put(space, Bytes::copy_from_slice(name), value);
        if self.batch.bytes() >= BATCH_BYTES {
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), StorageError> {
        self.engine.write(std::mem::take(&mut self.batch))
    }
}

fn check_name(what: &str, name: &[u8]) -> Result<(), StorageError> {
    let damaged = |_| StorageError::Damaged(format!("the name of {what} is not UTF-8"));
    std::str::from_utf8(name).map(drop).map_err(damaged)
}
