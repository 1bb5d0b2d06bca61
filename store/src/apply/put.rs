//! Applies Put requests, on their own or as part of a transaction.

use proto::etcdserverpb::PutRequest;
use proto::spliced;
use proto::spliced::EncodedKeyValue;

use super::{CommandFailure, EntryApplier};
use crate::counters::OperationCounts;
use crate::format::key_value;
use crate::outcome::{Response, ResponseMode};
use crate::plan;
use crate::range;
use crate::types::LeaseId;

impl EntryApplier {
    pub(super) fn put(&mut self, put: &PutRequest) -> Result<Response, CommandFailure> {
        plan::check_put(&self.view(), put)?;
        self.check_quotas(&[put])?;
        self.root.counters.add(OperationCounts::default().and_put(put));
        Ok(Response::Put(self.checked_put(put)?))
    }

    /// Applies a put that has already been validated.
    ///
    /// If the put keeps the existing value or lease but the key was deleted earlier in the same
    /// transaction, it gets an empty value or no lease. The gRPC service rejects such transactions,
    /// and failing here would leave a transaction half applied.
    pub(super) fn checked_put(
        &mut self,
        put: &PutRequest,
    ) -> Result<spliced::PutResponse, CommandFailure> {
        let wants_previous = put.prev_kv && self.response_mode == ResponseMode::Materialise;
        let previous = match put.ignore_value || wants_previous {
            true => self.view().current(&put.key)?,
            false => None,
        };
        let lease = match put.ignore_lease {
            true => self.root.leases.lease_for_key(&put.key),
            false => LeaseId(put.lease),
        };
        match &previous {
            Some(row) if put.ignore_value => {
                self.write_put(&put.key, key_value::read(row)?.value, lease)?;
            }
            _ if put.ignore_value => self.write_put(&put.key, b"", lease)?,
            _ => self.write_put(&put.key, &put.value, lease)?,
        }
        Ok(spliced::PutResponse {
            header: Some(range::header(self.visible_revision())),
            prev_kv: previous.filter(|_| wants_previous).map(EncodedKeyValue),
        })
    }
}
