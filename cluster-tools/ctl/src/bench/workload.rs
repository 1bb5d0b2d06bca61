//! The requests of each workload.
//!
//! Must not know: how many clients there are, or how time is measured.

use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use proto::key_range::prefix_end;
use services::etcdserverpb::kv_client::KvClient;

use super::connection::Connection;
use super::renewals::Renewals;
use super::{LoadOptions, Workload, large_response};

/// The maximum number of puts in one transaction of `fill`. etcd allows 128.
const FILL_BATCH_KEYS: u64 = 100;

/// The maximum total size of the values in one transaction of `fill`. etcd allows requests of 1.5
/// MiB.
const FILL_BATCH_BYTES: usize = 1 << 20;

/// The number of keys per page, which is the page size that kube-apiserver's clients request.
const PAGE_KEYS: i64 = 500;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// One benchmark client, which sends its requests one at a time.
pub(crate) struct Worker {
    client: KvClient<Connection>,
    connection: Connection,
    renewals: Option<Renewals>,
    workload: Workload,
    prefix: String,
    fill_batch: u64,
    keys: u64,
    key_bytes: usize,
    value_bytes: usize,
    random_bytes: usize,
    random: u64,
    next_fill: u64,
    fill_end: u64,
    /// The last mod revision that a `cas` client saw for its own key, or 0 before its first
    /// request.
    mod_revision: i64,
    own_key: u64,
}

impl Worker {
    /// Creates the worker with index `number` out of `load.clients` workers.
    pub(crate) fn new(
        connection: Connection,
        load: &LoadOptions,
        workload: Workload,
        number: usize,
    ) -> Self {
        let clients = load.clients as u64;
        let share = load.keys.div_ceil(clients);
        let number = number as u64;
        let fill_batch = (FILL_BATCH_BYTES / load.value_bytes.max(1)) as u64;
        Self {
            client: KvClient::with_origin(connection.clone(), connection.origin())
                .max_decoding_message_size(usize::MAX),
            connection,
            renewals: None,
            workload,
            prefix: load.prefix.clone(),
            fill_batch: fill_batch.clamp(1, FILL_BATCH_KEYS),
            keys: load.keys,
            key_bytes: load.key_bytes,
            value_bytes: load.value_bytes,
            random_bytes: load.value_bytes.saturating_mul(load.random_percent.into()) / 100,
            random: number.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15),
            next_fill: (number * share).min(load.keys),
            fill_end: ((number + 1) * share).min(load.keys),
            mod_revision: 0,
            own_key: number % load.keys,
        }
    }

    /// Returns whether `fill` has written all keys assigned to this client.
    pub(crate) fn is_done(&self) -> bool {
        self.workload == Workload::Fill && self.next_fill >= self.fill_end
    }

    /// Sends one request, waits for the response, and returns how many operations it counts as.
    pub(crate) async fn step(&mut self) -> Result<u64, tonic::Status> {
        match self.workload {
            Workload::Fill => self.fill().await,
            Workload::Put => self.put().await,
            Workload::Cas => self.cas().await,
            Workload::Get => self.get(false).await,
            Workload::GetSerializable => self.get(true).await,
            Workload::Page => self.page().await,
            Workload::List => self.list().await,
            Workload::Renew => self.renew().await,
        }
    }

    async fn fill(&mut self) -> Result<u64, tonic::Status> {
        let end = (self.next_fill + self.fill_batch).min(self.fill_end);
        let success: Vec<_> = (self.next_fill..end)
            .map(|number| RequestOp {
                request: Some(Request::RequestPut(self.put_request(number))),
            })
            .collect();
        let written = success.len() as u64;
        self.client.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
        self.next_fill = end;
        Ok(written)
    }

    async fn put(&mut self) -> Result<u64, tonic::Status> {
        let number = self.next_key_number();
        let request = self.put_request(number);
        self.client.put(request).await?;
        Ok(1)
    }

    async fn cas(&mut self) -> Result<u64, tonic::Status> {
        let key = self.key(self.own_key);
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let request = TxnRequest {
            compare: vec![Compare {
                result: CompareResult::Equal as i32,
                target: CompareTarget::Mod as i32,
                key,
                target_union: Some(TargetUnion::ModRevision(self.mod_revision)),
                ..Compare::default()
            }],
            success: vec![RequestOp {
                request: Some(Request::RequestPut(self.put_request(self.own_key))),
            }],
            failure: vec![RequestOp { request: Some(Request::RequestRange(range)) }],
        };
        let response = self.client.txn(request).await?.into_inner();
        self.mod_revision = mod_revision_after_cas(&response);
        Ok(1)
    }

    async fn get(&mut self, serializable: bool) -> Result<u64, tonic::Status> {
        let key = self.key(self.random % self.keys);
        self.next_key_number();
        self.client.range(RangeRequest { key, serializable, ..RangeRequest::default() }).await?;
        Ok(1)
    }

    async fn page(&mut self) -> Result<u64, tonic::Status> {
        let number = self.next_key_number();
        let request = RangeRequest {
            key: self.key(number),
            range_end: Bytes::from_static(b"\0"),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        large_response::response_length(&self.connection, RANGE, &request).await?;
        Ok(1)
    }

    async fn list(&mut self) -> Result<u64, tonic::Status> {
        let request = RangeRequest {
            key: Bytes::from(self.prefix.clone()),
            range_end: prefix_end(self.prefix.as_bytes()).into(),
            ..RangeRequest::default()
        };
        large_response::response_length(&self.connection, RANGE, &request).await?;
        Ok(1)
    }

    async fn renew(&mut self) -> Result<u64, tonic::Status> {
        let mut renewals = match self.renewals.take() {
            Some(renewals) => renewals,
            None => Renewals::open(self.connection.clone()).await?,
        };
        renewals.renew().await?;
        self.renewals = Some(renewals);
        Ok(1)
    }

    fn put_request(&mut self, number: u64) -> PutRequest {
        let mut value = vec![b'v'; self.value_bytes];
        for part in value[..self.random_bytes].chunks_mut(8) {
            part.copy_from_slice(&self.next_random().to_le_bytes()[..part.len()]);
        }
        PutRequest { key: self.key(number), value: value.into(), ..PutRequest::default() }
    }

    /// Returns the key for a number: the prefix, then the number zero-padded to the key length.
    fn key(&self, number: u64) -> Bytes {
        let digits = self.key_bytes.saturating_sub(self.prefix.len());
        Bytes::from(format!("{}{number:0digits$}", self.prefix))
    }

    fn next_key_number(&mut self) -> u64 {
        self.next_random() % self.keys
    }

    /// Returns the next pseudo-random number. Uses xorshift64*, so that a run is repeatable.
    fn next_random(&mut self) -> u64 {
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        self.random.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }
}

/// Returns the key's mod revision after a `cas`: the transaction's revision if it wrote the key,
/// otherwise the mod revision that it read.
fn mod_revision_after_cas(txn_response: &proto::etcdserverpb::TxnResponse) -> i64 {
    use proto::etcdserverpb::response_op::Response;
    if txn_response.succeeded {
        return txn_response.header.as_ref().map_or(0, |header| header.revision);
    }
    match txn_response.responses.first().and_then(|response| response.response.as_ref()) {
        Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.mod_revision),
        _ => 0,
    }
}
