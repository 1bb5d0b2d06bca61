//! A connection to one member of another cluster.
//!
//! Invariant: a link never changes its member, so a local read after a linearizable one is current.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use proto::etcdserverpb as pb;
use services::codec::FittedCodec;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceExt as _};

use crate::error::{Result, lacks_rights};

/// The API version that a link declares. It tells its calls from others in the source's metrics.
pub(crate) const CLIENT_LABEL: &str = "engram-follower";
/// The timeout of calls that read the whole store.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(300);

/// A connection to one member of another cluster. Clones share it.
#[derive(Clone)]
pub struct StoreLink {
    service: BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>,
    timeout: Duration,
    is_broken: Arc<AtomicBool>,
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

    /// Calls a unary method of etcd, such as `KV/Put`.
    pub(crate) async fn call<R: Message + Default + 'static>(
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
        request
            .metadata_mut()
            .insert(proto::metadata::CLIENT_API_VERSION, MetadataValue::from_static(CLIENT_LABEL));
        let path = PathAndQuery::try_from(format!("/etcdserverpb.{method}"))
            .expect("a method name is a valid path");
        let mut client = Grpc::new(self.service.clone()).max_decoding_message_size(usize::MAX);
        client.ready().await?;
        Ok(self.guard(client.streaming(request, path, FittedCodec::default())).await?.into_inner())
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
            self.is_broken.store(true, Ordering::Relaxed);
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

pub(crate) fn event_revision(event: &proto::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn describe_failure(error: &(dyn std::error::Error + 'static)) -> Status {
    let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
    Status::unavailable(format!("the connection failed, or needs other TLS settings: {cause}"))
}
