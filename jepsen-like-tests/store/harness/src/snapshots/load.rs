//! A write load that runs until the server is killed: puts, transactions, deletions, lease grants
//! and revocations, and compactions.
//!
//! Invariant: a write is counted only after it is acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request as Op;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::task::JoinHandle;
use tonic::Request;
use tonic::transport::Channel;

use crate::process::{POLL, dial};

/// The timeout for reaching a given number of acknowledged writes.
const DEADLINE: Duration = Duration::from_secs(60);

/// The concurrent writers that load one server.
pub(super) struct WriteLoad {
    writers: Vec<JoinHandle<()>>,
    seen: Arc<AcknowledgedWrites>,
}

/// The count and the highest revision of the acknowledged writes.
#[derive(Default)]
struct AcknowledgedWrites {
    writes: AtomicU64,
    revision: AtomicI64,
    /// Whether the writers have stopped requesting compactions.
    skip_compaction: AtomicBool,
}

/// Authenticates as a user and returns the token.
pub(super) async fn token(url: &str, name: &str, password: &str) -> Result<String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let response = AuthClient::new(dial(url).await?).authenticate(request).await?;
    Ok(response.into_inner().token)
}

impl WriteLoad {
    /// Starts the writers. `token` is required if the server has authentication enabled.
    pub(super) async fn begin(url: &str, token: Option<&str>, seed: u64) -> Result<Self> {
        let seen = Arc::new(AcknowledgedWrites::default());
        let channel = dial(url).await?;
        let writer = |number: u64| {
            let writer = LoadWriter {
                kv: KvClient::new(channel.clone()),
                leases: LeaseClient::new(channel.clone()),
                token: token.map(str::to_owned),
                rng: ChaCha8Rng::seed_from_u64(seed + number),
                number,
                seen: Arc::clone(&seen),
            };
            tokio::spawn(writer.write())
        };
        Ok(Self { writers: (0..4).map(writer).collect(), seen })
    }

    /// Waits until `writes` writes have been acknowledged.
    pub(super) async fn wait_for_writes(&self, writes: u64) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        while self.seen.writes.load(Ordering::Acquire) < writes {
            ensure!(Instant::now() < deadline, "the server acknowledged too few writes");
            ensure!(!self.writers.iter().all(JoinHandle::is_finished), "all writers have stopped");
            crate::pause::pause(POLL).await;
        }
        Ok(())
    }

    /// Stops compacting, because a compaction makes etcd commit its database, and then waits for
    /// `writes` more writes that are only in its WAL.
    pub(super) async fn write_to_wal_only(&self, writes: u64) -> Result<()> {
        self.seen.skip_compaction.store(true, Ordering::Release);
        self.wait_for_writes(self.seen.writes.load(Ordering::Acquire) + writes).await
    }

    /// Waits for the writers to finish after their server was killed, and returns the highest
    /// acknowledged revision.
    pub(super) async fn end(self) -> Result<i64> {
        for writer in self.writers {
            writer.await.context("a writer task failed")?;
        }
        Ok(self.seen.revision.load(Ordering::Acquire))
    }
}

struct LoadWriter {
    kv: KvClient<Channel>,
    leases: LeaseClient<Channel>,
    token: Option<String>,
    rng: ChaCha8Rng,
    number: u64,
    seen: Arc<AcknowledgedWrites>,
}

impl LoadWriter {
    async fn write(mut self) {
        let mut count = 0;
        while let Some(revision) = self.step(count).await {
            self.seen.revision.fetch_max(revision, Ordering::AcqRel);
            self.seen.writes.fetch_add(1, Ordering::AcqRel);
            count += 1;
        }
    }

    fn build_request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let token = token.parse().expect("a token is plain text");
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Performs one random write and returns its revision, or `None` if the server is gone.
    async fn step(&mut self, count: i64) -> Option<i64> {
        let key = format!("key/{}", self.rng.random_range(0..50));
        let header = match self.rng.random_range(0..20_u8) {
            17..19 => return self.lease(&key, count).await,
            19 if !self.seen.skip_compaction.load(Ordering::Acquire) => {
                return self.compact().await;
            }
            0..10 | 19.. => {
                let put = self.build_request(self.put(&key, 0));
                self.kv.put(put).await.ok()?.into_inner().header
            }
            10..13 => {
                let delete = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
                let delete = self.build_request(delete);
                self.kv.delete_range(delete).await.ok()?.into_inner().header
            }
            13..17 => {
                let txn = self.build_request(self.txn(&key));
                self.kv.txn(txn).await.ok()?.into_inner().header
            }
        };
        Some(header.unwrap_or_default().revision)
    }

    fn put(&self, key: &str, lease: i64) -> pb::PutRequest {
        let value = format!("{} of writer {}", key, self.number);
        pb::PutRequest {
            key: key.to_owned().into(),
            value: value.into(),
            lease,
            ..Default::default()
        }
    }

    fn txn(&self, key: &str) -> pb::TxnRequest {
        let op = |request| pb::RequestOp { request: Some(request) };
        let compare = pb::Compare {
            result: pb::compare::CompareResult::Greater.into(),
            target: pb::compare::CompareTarget::Version.into(),
            key: key.to_owned().into(),
            target_union: Some(pb::compare::TargetUnion::Version(0)),
            ..Default::default()
        };
        let delete = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
        pb::TxnRequest {
            compare: vec![compare],
            success: vec![
                op(Op::RequestDeleteRange(delete)),
                op(Op::RequestPut(self.put("txn/taken", 0))),
            ],
            failure: vec![
                op(Op::RequestPut(self.put(key, 0))),
                op(Op::RequestPut(self.put("txn/given", 0))),
            ],
        }
    }

    /// Grants a lease and attaches a key to it. Every second lease is then revoked, which deletes
    /// its key.
    async fn lease(&mut self, key: &str, count: i64) -> Option<i64> {
        let id = 1_000_000 * (1 + self.number.cast_signed()) + count;
        let grant = self.build_request(pb::LeaseGrantRequest { id, ttl: 3600 });
        self.leases.lease_grant(grant).await.ok()?;
        let put = self.build_request(self.put(key, id));
        let header = self.kv.put(put).await.ok()?.into_inner().header;
        if count % 2 == 0 {
            let revoke = self.build_request(pb::LeaseRevokeRequest { id });
            return Some(
                self.leases.lease_revoke(revoke).await.ok()?.into_inner().header?.revision,
            );
        }
        Some(header?.revision)
    }

    /// Compacts slightly below the current revision. If another writer has already compacted
    /// further, the rejection still counts as a write.
    async fn compact(&mut self) -> Option<i64> {
        let revision = self.seen.revision.load(Ordering::Acquire) - 40;
        let request = self.build_request(pb::CompactionRequest { revision, physical: false });
        match self.kv.compact(request).await {
            Ok(response) => Some(response.into_inner().header?.revision),
            Err(status) if status.code() == tonic::Code::OutOfRange => Some(revision),
            Err(_) => None,
        }
    }
}
