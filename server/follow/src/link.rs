//! A connection to one member of another cluster.
//!
//! Invariant: a link to a source has one connection, so it never changes its member. A local read
//! after a linearizable one is therefore current, and a verified link stays verified.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use proto::status::EtcdError;
use proto::{etcdserverpb as pb, metadata};
use services::codec::FittedCodec;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceExt as _};

use crate::error::{ConnectionClosed, Result, lacks_rights};

/// The API version that a link declares. It tells its calls from others in the source's metrics.
pub(crate) const CLIENT_LABEL: &str = "engram-follower";
/// The timeout of calls that read the whole store.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(300);

/// The pauses before the repetitions of a call to an overloaded member.
const OVERLOAD_DELAYS_MS: [u64; 5] = [20, 40, 80, 160, 320];

/// A connection to one member of another cluster. Clones share it.
#[derive(Clone)]
pub struct StoreLink {
    service: BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>,
    timeout: Duration,
    is_broken: Arc<AtomicBool>,
    /// Whether the member has shown that it lacks Engram's Admin service.
    pub(crate) is_etcd: Arc<AtomicBool>,
    /// The cluster that the calls name as the successor of the other cluster, or 0.
    pub(crate) successor_id: u64,
    /// Whether a call that the member rejects with `too many requests` is sent again.
    pub(crate) waits_out_overload: bool,
}

impl StoreLink {
    /// Wraps a gRPC channel that adds the credentials.
    pub fn new<S>(service: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Error: Into<BoxError>,
        S::Future: Send,
    {
        let service = service.map_err(|error| describe_failure(&*error.into()));
        Self {
            service: BoxCloneSyncService::new(service),
            timeout: SCAN_TIMEOUT,
            is_broken: Arc::default(),
            is_etcd: Arc::default(),
            successor_id: 0,
            waits_out_overload: false,
        }
    }

    /// Returns the same link with another limit on the wait for each response.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns whether a call has failed in a way that a new connection may fix.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    /// Takes the link out of use.
    pub(crate) fn close(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    /// Calls a unary method of etcd, such as `KV/Put`, or the method at an absolute path.
    pub(crate) async fn call<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + Clone + 'static,
    ) -> Result<R> {
        for delay_ms in OVERLOAD_DELAYS_MS.iter().filter(|_| self.waits_out_overload) {
            match self.call_once(method, request.clone()).await {
                Err(error) if error.is(EtcdError::TooManyRequests) => {}
                result => return result,
            }
            tokio::time::sleep(Duration::from_millis(*delay_ms)).await;
        }
        self.call_once(method, request).await
    }

    async fn call_once<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<R> {
        let mut responses = self.open(method, futures::stream::iter([request])).await?;
        let response = self.next(&mut responses).await?;
        // A stream that is dropped before its end would be reset.
        self.guard(responses.trailers()).await?;
        Ok(response)
    }

    /// Opens a stream of etcd, such as `Watch/Watch`.
    pub async fn open<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>> {
        let mut request = Request::new(requests);
        let headers = request.metadata_mut();
        headers.insert(metadata::CLIENT_API_VERSION, MetadataValue::from_static(CLIENT_LABEL));
        if self.successor_id != 0 {
            let id = format!("{:x}", self.successor_id).parse();
            headers.insert(metadata::SUCCESSOR, id.expect("digits are a valid value"));
        }
        let package = if method.starts_with('/') { "" } else { "/etcdserverpb." };
        let path = PathAndQuery::try_from(format!("{package}{method}"))
            .expect("a method name is a valid path");
        let mut client = Grpc::new(self.service.clone()).max_decoding_message_size(usize::MAX);
        let response = self.guard(async {
            client.ready().await?;
            client.streaming(request, path, FittedCodec::default()).await
        });
        Ok(response.await?.into_inner())
    }

    /// Waits for a response that a stream must still send.
    pub(crate) async fn next<R>(&self, responses: &mut Streaming<R>) -> Result<R> {
        self.guard(async {
            responses.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
        })
        .await
    }

    /// Applies the timeout to a step of a call.
    pub async fn guard<T>(&self, step: impl Future<Output = tonic::Result<T>>) -> Result<T> {
        let late = |_| Err(Status::unavailable(format!("no response within {:?}", self.timeout)));
        let result = tokio::time::timeout(self.timeout, step).await.unwrap_or_else(late);
        if let Err(status) = &result
            && (lacks_rights(status)
                || matches!(
                    status.code(),
                    Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled
                ))
        {
            self.close();
        }
        Ok(result?)
    }

    pub(crate) async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.call("KV/Range", request).await
    }

    /// Returns the header of a linearizable read.
    pub(crate) async fn header(&self) -> Result<pb::ResponseHeader> {
        Ok(self.range(probe(0)).await?.header.unwrap_or_default())
    }
}

/// Returns the cheapest read at a revision.
pub(crate) fn probe(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: vec![0].into(), revision, count_only: true, ..Default::default() }
}

/// Returns the read that counts all keys at a revision.
pub(crate) fn count_all(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { range_end: vec![0].into(), ..probe(revision) }
}

pub(crate) fn event_revision(event: &proto::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn describe_failure(error: &(dyn std::error::Error + 'static)) -> Status {
    let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
    let mut status =
        Status::unavailable(format!("the connection failed, or needs other TLS settings: {cause}"));
    if cause.is::<ConnectionClosed>() {
        status.set_source(Arc::new(ConnectionClosed));
    }
    status
}
