//! Sends a call to the store: applies the deadline, fails over to the next endpoint and classifies
//! errors.
//!
//! Invariants: reads are retried until the deadline; a write is retried only when it certainly was
//! not applied.
//!
//! Must not know: the contents of the messages.

use std::error::Error as _;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, LeaseGrantRequest, LeaseGrantResponse, RangeRequest,
    RangeResponse, TxnRequest, TxnResponse,
};
use proto::metadata::{AUTHOR, AUTHOR_BYTES_MAX};
use proto::status::EtcdError;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Code, Response, Status};

use super::endpoints::{Endpoints, GrpcService, PickedEndpoint};
use super::monitor::EndpointState;
use crate::storage::{Revision, StorageError, WriteCertainty, WriteProgress};

/// The delay before the next attempt, once all endpoints have been tried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The minimum interval between two warnings about an unreachable store.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum size of a response. It is high because etcd returns as much data as was requested.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The error message of a call or watch that abandons an unresponsive endpoint.
pub(super) const SILENT: &str = "the endpoint does not respond";

/// The future response of a gRPC call.
type PendingResponse<T> = BoxFuture<'static, Result<Response<T>, Status>>;

/// The kind of a call, which decides whether it may be retried after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RetryClass {
    /// The call changes nothing, so a retry is always safe.
    Read,
    /// The call changes the store, so it is retried only if it certainly was not applied.
    Write,
}

/// A client that sends calls to the store, with retries and failover.
pub(super) struct Calls {
    endpoints: Endpoints,
    deadline: Duration,
    last_warning: Mutex<Option<Instant>>,
}

impl Calls {
    pub(super) fn new(endpoints: Endpoints, deadline: Duration) -> Self {
        Calls { endpoints, deadline, last_warning: Mutex::new(None) }
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, StorageError> {
        let send = move |service| -> PendingResponse<_> {
            let request = request.clone();
            async move { kv(service).range(request).await }.boxed()
        };
        self.call(RetryClass::Read, send).await
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, StorageError> {
        let progress = WriteProgress::current();
        let author =
            progress.as_ref().and_then(WriteProgress::author).unwrap_or("system:apiserver");
        let author =
            MetadataValue::from_bytes(&author.as_bytes()[..author.len().min(AUTHOR_BYTES_MAX)]);
        let send = move |service| -> PendingResponse<_> {
            let mut request = tonic::Request::new(request.clone());
            request.metadata_mut().insert_bin(AUTHOR, author.clone());
            async move { kv(service).txn(request).await }.boxed()
        };
        self.call(RetryClass::Write, send).await
    }

    pub(super) async fn compact(
        &self,
        request: CompactionRequest,
    ) -> Result<CompactionResponse, StorageError> {
        let send = move |service| -> PendingResponse<_> {
            async move { kv(service).compact(request).await }.boxed()
        };
        self.call(RetryClass::Write, send).await
    }

    /// Grants a lease. The call is retried like a read, because a surplus lease simply expires.
    pub(super) async fn grant(
        &self,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, StorageError> {
        let send = move |service| -> PendingResponse<_> {
            async move { LeaseClient::new(service).lease_grant(request).await }.boxed()
        };
        self.call(RetryClass::Read, send).await
    }

    /// Returns the endpoint on which to open a watch, and the timeout for opening it.
    pub(super) fn pick(&self) -> (PickedEndpoint, Duration) {
        (self.endpoints.pick(), self.deadline)
    }

    pub(super) fn report_failure(&self, picked: &PickedEndpoint) {
        self.endpoints.report_failure(picked);
    }

    /// Logs a rate-limited warning that the store is unreachable. Callers often give up before the
    /// last attempt, and would otherwise never learn of a rejected certificate.
    fn warn(&self, reason: &str) {
        let (now, mut last) = (Instant::now(), self.last_warning.lock());
        if last.is_none_or(|last| now >= last + WARNING_INTERVAL) {
            *last = Some(now);
            tracing::warn!(error = reason, "cannot reach the store");
        }
    }

    async fn call<T>(
        &self,
        retry_class: RetryClass,
        send: impl Fn(GrpcService) -> PendingResponse<T> + Send + Sync,
    ) -> Result<T, StorageError> {
        let end = Instant::now() + self.deadline;
        let mut tries = 0;
        loop {
            let mut picked = self.endpoints.pick();
            let sent =
                tokio::time::timeout_at(end, self.attempt(retry_class, &mut picked, &send)).await;
            let status = match sent {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => {
                    self.endpoints.report_failure(&picked);
                    return Err(timed_out(retry_class));
                }
            };
            let error = error(&status, retry_class);
            if let StorageError::Unavailable { reason, .. } = &error {
                self.warn(reason);
                self.endpoints.report_failure(&picked);
            }
            if !error.may_retry() || Instant::now() + RETRY_DELAY >= end {
                return Err(error);
            }
            tries += 1;
            if tries % self.endpoints.len() == 0 {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Sends a request and waits for as long as its endpoint is alive.
    ///
    /// If the endpoint falls silent, a read is also sent to one other endpoint, which `picked` then
    /// names. The first read keeps running, because it may be what keeps its endpoint busy.
    async fn attempt<T>(
        &self,
        retry_class: RetryClass,
        picked: &mut PickedEndpoint,
        send: &(impl Fn(GrpcService) -> PendingResponse<T> + Sync),
    ) -> Result<Response<T>, Status> {
        let first = send(picked.service.clone());
        let fallback = async {
            if retry_class == RetryClass::Write {
                picked.wait_until_degraded(EndpointState::Dead).await;
                return Err(Status::unavailable(SILENT));
            }
            picked.wait_until_degraded(EndpointState::Silent).await;
            *picked = self.endpoints.pick();
            send(picked.service.clone()).await
        };
        tokio::select! {
            biased;
            response = first => response,
            response = fallback => response,
        }
    }
}

fn kv(service: GrpcService) -> KvClient<GrpcService> {
    KvClient::new(service).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn timed_out(retry_class: RetryClass) -> StorageError {
    let outcome = match retry_class {
        RetryClass::Read => WriteCertainty::NotApplied,
        RetryClass::Write => WriteCertainty::Unknown,
    };
    StorageError::Unavailable { reason: "the request timed out".to_owned(), outcome }
}

/// Converts the gRPC status of a watch or read to a storage error.
pub(super) fn read_error(status: &Status) -> StorageError {
    error(status, RetryClass::Read)
}

/// Translates a gRPC status. etcd's errors differ only in their text, which no other function of
/// the API server examines. A write whose status is not recognized has an unknown outcome.
fn error(status: &Status, retry_class: RetryClass) -> StorageError {
    let reason = status.message().to_owned();
    match EtcdError::from_message(status.message()) {
        Some(EtcdError::Compacted) => return StorageError::Compacted { compacted: Revision::NONE },
        Some(EtcdError::FutureRevision) => return StorageError::FutureRevision,
        Some(EtcdError::NoSpace) => return StorageError::NoSpace,
        Some(EtcdError::LeaseNotFound) => return StorageError::LeaseNotFound,
        Some(EtcdError::RequestTooLarge) => return StorageError::TooLarge { reason },
        Some(EtcdError::TooManyRequests) => return StorageError::Overloaded { reason },
        // A learner rejects a request before it processes it, so a retry is safe.
        Some(EtcdError::NotSupportedForLearner) => return StorageError::unavailable(reason),
        _ => {}
    }
    let outcome = match retry_class {
        RetryClass::Read => WriteCertainty::NotApplied,
        RetryClass::Write if was_not_sent(status) => WriteCertainty::NotApplied,
        RetryClass::Write => WriteCertainty::Unknown,
    };
    match status.code() {
        // grpc-go rejects a message above its size limit with this code. A connection that is
        // closed with `ENHANCE_YOUR_CALM` has the same code.
        Code::ResourceExhausted if reason.contains("larger than max") => {
            StorageError::TooLarge { reason }
        }
        // A status with a source describes a failure of the transport, not a response.
        Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::NotFound
        | Code::OutOfRange
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented
            if status.source().is_none() =>
        {
            StorageError::Rejected { reason }
        }
        _ => StorageError::Unavailable { reason: full_message(status), outcome },
    }
}

/// Returns whether connecting failed, so that the request cannot have reached a server.
fn was_not_sent(status: &Status) -> bool {
    std::iter::successors(status.source(), |error| (*error).source())
        .any(|error| error.downcast_ref::<tonic::ConnectError>().is_some())
}

/// Returns the status message followed by the messages of its causes, because tonic's own is only
/// "transport error".
fn full_message(status: &Status) -> String {
    let mut message = status.message().to_owned();
    let causes = std::iter::successors(status.source(), |error| (*error).source());
    for cause in causes.map(ToString::to_string) {
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etcd_errors_map_to_storage_errors() {
        let etcd = |error: EtcdError| Status::new(Code::from(error.code() as i32), error.message());
        let unknown = |status: Status| error(&status, RetryClass::Write);
        assert!(matches!(unknown(etcd(EtcdError::Compacted)), StorageError::Compacted { .. }));
        assert_eq!(unknown(etcd(EtcdError::NoSpace)), StorageError::NoSpace);
        assert!(matches!(unknown(etcd(EtcdError::RequestTooLarge)), StorageError::TooLarge { .. }));
        assert!(unknown(etcd(EtcdError::TooManyRequests)).may_retry());
        assert!(matches!(
            unknown(etcd(EtcdError::PermissionDenied)),
            StorageError::Rejected { .. }
        ));
    }

    #[test]
    fn a_write_with_an_unrecognized_status_has_an_unknown_outcome() {
        let mut closed = Status::permission_denied("h2 protocol error");
        closed.set_source(std::sync::Arc::new(std::io::Error::other("closed")));
        for status in [closed, Status::resource_exhausted("too_many_pings")] {
            let found = error(&status, RetryClass::Write);
            let StorageError::Unavailable { outcome, .. } = found else { panic!("{found}") };
            assert_eq!(outcome, WriteCertainty::Unknown);
        }
        let large = Status::resource_exhausted("grpc: received message larger than max (9 vs. 8)");
        assert!(matches!(error(&large, RetryClass::Write), StorageError::TooLarge { .. }));
    }

    #[test]
    fn a_write_on_a_broken_connection_is_not_retryable() {
        let broken = Status::unavailable("connection reset");
        assert!(!error(&broken, RetryClass::Write).may_retry());
        assert!(error(&broken, RetryClass::Read).may_retry());
        let mut refused = Status::unavailable("transport error");
        refused.set_source(std::sync::Arc::new(tonic::ConnectError("refused".into())));
        assert!(error(&refused, RetryClass::Write).may_retry());
    }
}
