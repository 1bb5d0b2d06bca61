//! Sends requests to the KV service, and checks each response against the model.
//!
//! Invariants checked: a response names only a revision that its member has published to watchers.
//! A read fails as compacted, or as too new, only if it names such a revision. A linearizable
//! request succeeds only after the leader has reached another member.
//!
//! Must not know: which faults are active.

use std::time::Duration;

use anyhow::{Result, ensure};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{self as pb, RangeRequest, RangeResponse};
use proto::status::EtcdError;

use super::kv_model;
use super::rpc::{Retry, RpcClient, RpcReply, once};
use crate::cluster::ROOT;
use crate::features::Feature;
use crate::rare::RareState;

impl RpcClient {
    /// Sends a range, put, deletion or transaction.
    pub(super) async fn execute(&mut self, request: &Request, retry: Retry) -> RpcReply<Response> {
        let reply = match request {
            Request::RequestRange(range) => {
                self.call("Kv/Range", range, Retry::Always).await.map(Response::ResponseRange)
            }
            Request::RequestPut(put) => {
                self.call("Kv/Put", put, retry).await.map(Response::ResponsePut)
            }
            Request::RequestDeleteRange(delete) => {
                self.call("Kv/DeleteRange", delete, retry).await.map(Response::ResponseDeleteRange)
            }
            Request::RequestTxn(txn) => {
                self.call("Kv/Txn", txn, retry).await.map(Response::ResponseTxn)
            }
        };
        self.check_kv(request, &reply);
        reply
    }

    /// Reads a range as a stream, with pauses between the chunks.
    pub(super) async fn stream_range(&mut self, request: RangeRequest) {
        let mut reply = self.open("Kv/RangeStream", once(&request)).await;
        let mut merged = RangeResponse::default();
        while reply.result.is_ok() && merged.header.is_none() {
            let longest_ms = *self.dice.pick(&[0, 100, 2_000]);
            self.pause(longest_ms).await;
            let chunk = self.receive::<pb::RangeStreamResponse>(&mut reply, Duration::from_secs(5));
            match chunk.await.and_then(|chunk| chunk.range_response) {
                Some(chunk) => {
                    merged = RangeResponse { kvs: [merged.kvs, chunk.kvs].concat(), ..chunk }
                }
                None if reply.result.is_ok() => return,
                None => {}
            }
        }
        let compacted = reply.process.reader().compacted_revision().0;
        if merged.header.is_some_and(|header| header.revision < compacted) {
            self.world().reach(RareState::CompactionDuringRangeStream);
        }
        let reply = reply.map(|_| Response::ResponseRange(merged));
        self.check_kv(&Request::RequestRange(request), &reply);
    }

    fn check_kv(&self, request: &Request, reply: &RpcReply<Response>) {
        let floor = if is_serializable(request) { reply.local_floor } else { reply.floor };
        if let Request::RequestRange(RangeRequest { revision, .. }) = request {
            if reply.is_rejected_with(EtcdError::Compacted.message()) {
                let compacted = reply.process.reader().compacted_revision().0;
                return self.check_rejection(reply, (1..compacted).contains(revision));
            }
            if reply.is_rejected_with(EtcdError::FutureRevision.message()) {
                return self.check_rejection(reply, *revision > floor);
            }
        }
        self.check(reply, |response| {
            reply.process.observer.check_published(kv_model::revision_of(response));
            kv_model::check(&self.world().ledger.lock(), floor, request, response)?;
            if is_serializable(request) { Ok(()) } else { self.check_confirmation(reply) }
        });
    }

    /// Checks that the leader has reached another member during a linearizable request. Without
    /// that, the response is right only by luck, and few schedules would show that it can be stale.
    fn check_confirmation(&self, reply: &RpcReply<Response>) -> Result<()> {
        let may_be_alone = self.world().has(Feature::Joins) || reply.process.observer.voters() < 3;
        let may_use_source = self.world().has(Feature::Moves);
        ensure!(
            may_be_alone || may_use_source || self.cluster.network.has_delivered_since(reply.sent),
            "it succeeded, but no message that the leader sent during the call has arrived"
        );
        Ok(())
    }

    /// Compacts a recent revision, and checks that no member serves an older one afterwards.
    pub(super) async fn compact(&mut self) {
        let mut root = self.fork();
        ROOT.clone_into(&mut root.user);
        let back = *self.dice.pick(&[0, 1, 5, 15, 30]);
        let revision = self.world().ledger.lock().newest() - back;
        if revision < 2 {
            return;
        }
        let request = pb::CompactionRequest { revision, physical: self.dice.chance(200) };
        let reply = root.call("Kv/Compact", &request, Retry::IfNotAccepted).await;
        if let Ok(pb::CompactionResponse { header }) = &reply.result {
            reply.process.observer.check_published(header.unwrap_or_default().revision);
        }
        if reply.result.is_err() && !reply.is_rejected_with(EtcdError::Compacted.message()) {
            return self.check_rejection(&reply, false);
        }
        // A source reports its own compactions, which its copy may not have repeated.
        if reply.result.is_err() && self.world().has(Feature::Moves) {
            return;
        }
        let older = RangeRequest { key: "k0".into(), revision: revision - 1, ..Default::default() };
        let read = self.execute(&Request::RequestRange(older), Retry::Always).await;
        if read.result.is_ok() || read.is_rejected_with(EtcdError::Compacted.message()) {
            let outcome = read.result.map_or(Ok(()), |_| {
                Err(anyhow::anyhow!("a revision below the compacted {revision} was read"))
            });
            self.world().check_response(reply.rpc, outcome);
        }
    }
}

/// Returns whether a request has ranges, and nothing but serializable ones.
fn is_serializable(request: &Request) -> bool {
    match request {
        Request::RequestRange(range) => range.serializable,
        Request::RequestTxn(txn) => {
            let mut parts = txn.success.iter().chain(&txn.failure).peekable();
            parts.peek().is_some()
                && parts.all(|it| it.request.as_ref().is_some_and(is_serializable))
        }
        _ => false,
    }
}
