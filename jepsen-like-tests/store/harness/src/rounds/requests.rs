//! The requests of the clients that work on single keys, and the records of their responses.
//!
//! Invariant: no request is repeated.
//!
//! Must not know: how a client chooses its requests.

use std::time::Duration;

use bytes::Bytes;
use checkers::history::{ClientAction, ReadValue, SwapOutcome};
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, TxnRequest,
};
use proto::metadata::{REQUIRE_LEADER, REQUIRE_LEADER_ON};
use services::etcdserverpb::kv_client::KvClient;
use sha2::{Digest as _, Sha256};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use crate::access::ClientChannel;

/// The maximum number of bytes of a value that are recorded.
const RECORDED_BYTES_MAX: usize = 32;

/// The revision of a response and the action that it confirms.
pub(crate) type RoundResponse = (i64, ClientAction);

/// The deadline and the metadata of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallOptions {
    pub(crate) timeout: Duration,
    /// Whether a member without a leader must fail the call.
    pub(crate) requires_leader: bool,
}

impl CallOptions {
    pub(crate) const PLAIN: Self = Self { timeout: Duration::from_secs(3), requires_leader: false };

    pub(crate) fn request<T>(self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        if self.requires_leader {
            let value = MetadataValue::from_static(REQUIRE_LEADER_ON);
            request.metadata_mut().insert(REQUIRE_LEADER, value);
        }
        request
    }
}

/// Sends requests for keys to one member.
#[derive(Debug, Clone)]
pub(crate) struct KeyCaller {
    kv: KvClient<ClientChannel>,
    pub(super) options: CallOptions,
}

impl KeyCaller {
    pub(crate) fn new(connection: ClientChannel) -> Self {
        Self { kv: KvClient::new(connection), options: CallOptions::PLAIN }
    }

    pub(crate) async fn read(&mut self, key: &str) -> Result<RoundResponse, Status> {
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let response = self.kv.range(self.options.request(request)).await?.into_inner();
        Ok((revision(response.header.as_ref()), ClientAction::Read { found: found(&response) }))
    }

    pub(crate) async fn write(
        &mut self,
        key: &str,
        value: impl Into<Bytes>,
    ) -> Result<RoundResponse, Status> {
        let request = put(key, value.into());
        let value = recorded_value(&request.value);
        let response = self.kv.put(self.options.request(request)).await?.into_inner();
        Ok((revision(response.header.as_ref()), ClientAction::Write { value }))
    }

    pub(crate) async fn delete(&mut self, key: &str) -> Result<RoundResponse, Status> {
        let request =
            DeleteRangeRequest { key: key.to_owned().into(), ..DeleteRangeRequest::default() };
        let response = self.kv.delete_range(self.options.request(request)).await?.into_inner();
        let existed = Some(response.deleted == 1);
        Ok((revision(response.header.as_ref()), ClientAction::Delete { existed }))
    }

    /// Sends two puts in one transaction, and returns its revision.
    pub(super) async fn write_pair(&mut self, puts: [PutRequest; 2]) -> Result<i64, Status> {
        let success = puts.map(|put| RequestOp { request: Some(Op::RequestPut(put)) }).into();
        let request = self.options.request(TxnRequest { success, ..TxnRequest::default() });
        Ok(revision(self.kv.txn(request).await?.get_ref().header.as_ref()))
    }

    /// Sends a transaction without operations. Returns its revision, and whether the key had this
    /// mod revision.
    pub(super) async fn compare(
        &mut self,
        key: &str,
        mod_revision: i64,
    ) -> Result<(i64, bool), Status> {
        let compare = vec![mod_revision_equals(key, mod_revision)];
        let request = self.options.request(TxnRequest { compare, ..TxnRequest::default() });
        let response = self.kv.txn(request).await?.into_inner();
        Ok((revision(response.header.as_ref()), response.succeeded))
    }

    /// Performs a Kubernetes-style update: puts the value if the key's mod revision is unchanged,
    /// and reads the key otherwise.
    pub(super) async fn swap(
        &mut self,
        key: &str,
        seen: Option<ReadValue>,
        value: Bytes,
    ) -> Result<RoundResponse, Status> {
        let mod_revision = seen.as_ref().map_or(0, |found| found.mod_revision);
        let range = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let request = TxnRequest {
            compare: vec![mod_revision_equals(key, mod_revision)],
            success: vec![RequestOp { request: Some(Op::RequestPut(put(key, value.clone()))) }],
            failure: vec![RequestOp { request: Some(Op::RequestRange(range)) }],
        };
        let response = self.kv.txn(self.options.request(request)).await?.into_inner();
        let outcome = match response.responses.first().and_then(|it| it.response.as_ref()) {
            _ if response.succeeded => SwapOutcome::Done,
            Some(OpResponse::ResponseRange(range)) => SwapOutcome::Mismatch(found(range)),
            other => {
                return Err(Status::internal(format!("expected a range response, got {other:?}")));
            }
        };
        let expected = seen.map(|found| found.value);
        let value = recorded_value(&value);
        let revision = revision(response.header.as_ref());
        Ok((revision, ClientAction::Swap { expected, value, outcome: Some(outcome) }))
    }
}

pub(crate) fn put(key: &str, value: Bytes) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value, ..PutRequest::default() }
}

pub(super) fn mod_revision_equals(key: &str, mod_revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.to_owned().into(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    }
}

/// Formats a value for a record. A long value is reduced to its beginning, its length and a hash.
pub(crate) fn recorded_value(value: &[u8]) -> String {
    if value.len() <= RECORDED_BYTES_MAX {
        return String::from_utf8_lossy(value).into_owned();
    }
    let beginning = String::from_utf8_lossy(&value[..RECORDED_BYTES_MAX]);
    let hash = Sha256::digest(value);
    let hash = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    format!("{beginning}… {} bytes, hash {hash:08x}", value.len())
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn found(range: &RangeResponse) -> Option<ReadValue> {
    let kv = range.kvs.first()?;
    Some(ReadValue { value: recorded_value(&kv.value), mod_revision: kv.mod_revision })
}

#[cfg(test)]
mod tests {
    use super::recorded_value;

    #[test]
    fn record_of_a_large_value_shows_a_changed_byte() {
        let mut value = vec![b'a'; 1000];
        let before = recorded_value(&value);
        value[500] = b'b';
        assert_ne!(recorded_value(&value), before);
        assert!(before.len() < 100, "{before}");
    }
}
