//! The requests that active alarms forbid.
//!
//! Must not know: who sent a request.

use proto::etcdserverpb::request_op::Request as Operation;
use proto::etcdserverpb::{AlarmType, RequestOp, TxnRequest};
use proto::status::EtcdError;
use raft_proto::log::command;

use crate::root::Root;

impl Root {
    /// Rejects a request that an active alarm forbids. Compat: as in etcd, NOSPACE rejects requests
    /// that add data, and CORRUPT rejects all requests that change data.
    pub(crate) fn check_alarms(&self, request: &command::Request) -> Result<(), EtcdError> {
        use command::Request;
        if self.alarms.is_empty() {
            return Ok(());
        }
        if self.has_alarm(AlarmType::Corrupt.into()) {
            return match request {
                Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::Replay(_)
                | Request::Compaction(_)
                | Request::LeaseGrant(_)
                | Request::LeaseRevoke(_) => Err(EtcdError::Corrupt),
                _ => Ok(()),
            };
        }
        let adds = match request {
            Request::Put(_) | Request::LeaseGrant(_) | Request::Replay(_) => true,
            Request::Txn(txn) => contains_put(txn),
            _ => false,
        };
        match adds && self.has_alarm(AlarmType::Nospace.into()) {
            true => Err(EtcdError::NoSpace),
            false => Ok(()),
        }
    }
}

/// Returns whether either branch of a transaction contains a put, at any nesting depth.
fn contains_put(txn: &TxnRequest) -> bool {
    let puts = |operation: &RequestOp| match &operation.request {
        Some(Operation::RequestPut(_)) => true,
        Some(Operation::RequestTxn(txn)) => contains_put(txn),
        _ => false,
    };
    txn.success.iter().any(puts) || txn.failure.iter().any(puts)
}
