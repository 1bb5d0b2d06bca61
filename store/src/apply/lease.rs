//! Applies lease grants, revocations and checkpoints. All times come from the commands; this module
//! reads no clock.
//!
//! A client may revoke a lease and grant its ID again while the leader's expiry or checkpoint of
//! the old lease is on its way. Those commands therefore have a fence index, and leave a lease
//! alone that was granted after it.

use proto::etcdserverpb::{LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest};
use proto::status::EtcdError;

use super::{CommandFailure, EntryApplier};
use crate::counters::OperationCounts;
use crate::engine::Space;
use crate::format::layout::lease_name;
use crate::format::records::LeaseRecord;
use crate::limits::{LEASE_FENCE_VERSION, LEASE_TTL_MAX_S};
use crate::outcome::Response;
use crate::types::LeaseId;

impl EntryApplier {
    /// Grants a lease. Before proposing, the gRPC service replaces ID 0 with a generated ID and
    /// raises the TTL to the minimum. Any other ID is valid, including a negative one.
    pub(super) fn lease_grant(
        &mut self,
        grant: &LeaseGrantRequest,
    ) -> Result<Response, CommandFailure> {
        let id = LeaseId(grant.id);
        if id == LeaseId(0) {
            return Err(EtcdError::LeaseNotFound.into());
        }
        if grant.ttl > LEASE_TTL_MAX_S {
            return Err(EtcdError::LeaseTtlTooLarge.into());
        }
        if self.root.leases.contains(id) {
            return Err(EtcdError::LeaseExists.into());
        }
        let records_index = self.root.state_machine_version >= LEASE_FENCE_VERSION;
        let granted_index = if records_index { self.log_id.index } else { 0 };
        self.set_lease(id, LeaseRecord { granted_index, ..LeaseRecord::new(grant.ttl, 0) });
        Ok(Response::LeaseGrant { id, ttl: grant.ttl })
    }

    /// Revokes a lease and deletes its keys in sorted order, in one revision. A lease without keys
    /// creates no revision.
    pub(super) fn lease_revoke(
        &mut self,
        revoke: &LeaseRevokeRequest,
        fence_index: u64,
    ) -> Result<Response, CommandFailure> {
        let id = LeaseId(revoke.id);
        if self.root.leases.record_as_of(id, fence_index).is_none() {
            return Err(EtcdError::LeaseNotFound.into());
        }
        let keys = self.root.leases.keys(id);
        let deletes = keys.len() as u64;
        self.root.counters.add(OperationCounts { deletes, ..OperationCounts::default() });
        for key in keys {
            self.write_tombstone(&key)?;
        }
        self.root.leases.remove(id);
        self.delete_row(Space::Leases, &lease_name(id));
        Ok(Response::LeaseRevoke)
    }

    /// Records the remaining TTL of each lease; 0 means the full TTL. Skips leases that have been
    /// revoked in the meantime.
    pub(super) fn lease_checkpoint(
        &mut self,
        checkpoint: &LeaseCheckpointRequest,
        fence_index: u64,
    ) -> Result<Response, CommandFailure> {
        for checkpoint in &checkpoint.checkpoints {
            let id = LeaseId(checkpoint.id);
            if let Some(lease) = self.root.leases.record_as_of(id, fence_index) {
                let remaining_ttl_s = checkpoint.remaining_ttl.min(lease.granted_ttl_s).max(0);
                self.set_lease(id, LeaseRecord { remaining_ttl_s, ..lease });
            }
        }
        Ok(Response::LeaseCheckpoint)
    }

    pub(super) fn set_lease(&mut self, id: LeaseId, record: LeaseRecord) {
        self.root.leases.set(id, record);
        self.write_row(Space::Leases, &lease_name(id), record.encode());
    }
}
