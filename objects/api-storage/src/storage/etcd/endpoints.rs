//! The endpoints of a store, and which of them is used.
//!
//! Must not know: what is sent.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use services::gathered::GatheredWrites;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::dial::{EtcdTls, StoreDialer};
use super::monitor::{self, EndpointState, ProbedEndpoint};
use crate::storage::StorageError;

/// A gRPC service: either a channel to a remote server or the services of an in-process server.
pub type GrpcService = BoxCloneSyncService<Request<Body>, Response<Body>, ServiceError>;

/// A failure of a [`GrpcService`] itself, below gRPC.
#[derive(Debug, thiserror::Error)]
#[error("the connection failed")]
pub struct ServiceError(#[source] Box<dyn std::error::Error + Send + Sync>);

impl ServiceError {
    /// Wraps the underlying transport error.
    pub fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        ServiceError(error.into())
    }
}

/// The interval and timeout of keepalive pings on a connection with open calls. A silently
/// disconnected store is abandoned after their sum. Idle connections are not pinged, because etcd
/// closes connections that ping without open calls.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes in flight on one stream. This bounds the memory, as in grpc-go.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The flow-control window of a connection. It is large because h2 closes a connection whose small
/// unread frames cost more than half of this window.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The maximum number of connections for the calls to one endpoint. There is one for each core,
/// because a single thread serves a connection at each of its ends. *Source*: a member has at most
/// eight client threads.
const CONNECTIONS_MAX: usize = 8;

/// The endpoints, one of which is preferred until it fails.
pub(super) struct Endpoints {
    /// The connections and the state of each endpoint.
    all: Vec<(Vec<GrpcService>, watch::Sender<EndpointState>)>,
    preferred: AtomicUsize,
    /// The number of picks so far, by which the connections of an endpoint take turns.
    picks: AtomicUsize,
    /// Owns the task that probes the endpoints, if there are several.
    _monitor: JoinSet<()>,
}

/// One endpoint, picked for one call.
pub(super) struct PickedEndpoint {
    pub(super) service: GrpcService,
    state: watch::Receiver<EndpointState>,
    index: usize,
}

impl PickedEndpoint {
    /// Completes when the endpoint is in this state or a worse one.
    pub(super) fn wait_until_degraded(&self, state: EndpointState) -> BoxFuture<'static, ()> {
        let mut states = self.state.clone();
        Box::pin(async move {
            // A watch may outlive the storage that opened it.
            if states.wait_for(|now| *now >= state).await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

impl Endpoints {
    pub(super) fn single(service: GrpcService) -> Self {
        Self::with_probes(vec![vec![service]], Vec::new())
    }

    pub(super) fn remote(endpoints: &[String], tls: &EtcdTls) -> Result<Self, StorageError> {
        let (mut services, mut probes) = (Vec::new(), Vec::new());
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for url in endpoints.iter().map(|url| url.trim()) {
            let (dialer, uri) = StoreDialer::parse(url, tls).map_err(|reason| {
                rejection(format!("the endpoint {url:?} cannot be used: {reason}"))
            })?;
            if tls.has_files() && matches!(dialer, StoreDialer::Tcp) {
                let endpoint = url;
                tracing::warn!(endpoint, "not using TLS for the store: its URL scheme is http");
            }
            if endpoints.len() > 1 {
                probes.push((url.to_owned(), connect(dialer.clone(), uri.clone())));
            }
            let connections = std::iter::repeat_with(|| connect(dialer.clone(), uri.clone()));
            services.push(connections.take(cores.min(CONNECTIONS_MAX)).collect());
        }
        if services.is_empty() {
            return Err(rejection("no endpoint of the store was given".to_owned()));
        }
        Ok(Self::with_probes(services, probes))
    }

    /// *Shape*: `services` has at least one connection for each endpoint. `probes` is empty, or has
    /// the URL and a separate connection for each endpoint.
    pub(super) fn with_probes(
        services: Vec<Vec<GrpcService>>,
        probes: Vec<(String, GrpcService)>,
    ) -> Self {
        let serving = |service| (service, watch::Sender::new(EndpointState::Serving));
        let all: Vec<_> = services.into_iter().map(serving).collect();
        let mut task = JoinSet::new();
        if !probes.is_empty() {
            let probed = probes.into_iter().zip(&all).map(|((url, service), (_, state))| {
                ProbedEndpoint { url, service, state: state.clone() }
            });
            task.spawn(monitor::run(probed.collect()));
        }
        Endpoints {
            all,
            preferred: AtomicUsize::new(0),
            picks: AtomicUsize::new(0),
            _monitor: task,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the preferred endpoint, or the next one that is in a better state.
    pub(super) fn pick(&self) -> PickedEndpoint {
        let relaxed = Ordering::Relaxed;
        let preferred = self.preferred.load(relaxed);
        let in_turn = (0..self.all.len()).map(|step| (preferred + step) % self.all.len());
        let index = in_turn.min_by_key(|index| *self.all[*index].1.borrow()).unwrap_or(preferred);
        if index != preferred {
            let _ = self.preferred.compare_exchange(preferred, index, relaxed, relaxed);
        }
        let (connections, state) = &self.all[index];
        let service = &connections[self.picks.fetch_add(1, relaxed) % connections.len()];
        PickedEndpoint { service: service.clone(), state: state.subscribe(), index }
    }

    /// Prefers the next endpoint, unless another caller has already moved on from this one.
    pub(super) fn report_failure(&self, picked: &PickedEndpoint) {
        let next = (picked.index + 1) % self.all.len();
        let relaxed = Ordering::Relaxed;
        let _ = self.preferred.compare_exchange(picked.index, next, relaxed, relaxed);
    }
}

fn rejection(reason: String) -> StorageError {
    StorageError::Rejected { reason }
}

fn connect(dialer: StoreDialer, uri: Uri) -> GrpcService {
    let connector = tower::service_fn(move |uri: Uri| {
        let dialling = dialer.clone().dial(uri).boxed();
        async move { dialling.await.map(GatheredWrites::requests).map(TokioIo::new) }
    });
    let channel: Channel = Endpoint::from(uri)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        // Late responses to cancelled calls must not close the connection.
        .http2_max_local_error_reset_streams(None)
        .connect_with_connector_lazy(connector);
    BoxCloneSyncService::new(channel.map_err(ServiceError::new))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(texts: &[String]) -> Result<Endpoints, StorageError> {
        Endpoints::remote(texts, &EtcdTls::default())
    }

    #[tokio::test]
    async fn invalid_endpoints_are_rejected_with_a_reason() {
        let cases = [
            ("https://a", "it has no port"),
            ("unix://", "it has no path"),
            ("ftp://a:1", "must be http, https or unix"),
            ("http://", "cannot be used"),
            ("http://a b", "cannot be used"),
        ];
        for (text, reason) in cases {
            let error = remote(&[text.to_owned()]).err().expect("rejected");
            assert!(error.to_string().contains(reason), "{text}: {error}");
        }
        assert!(remote(&[]).is_err());
        let two = remote(&["127.0.0.1:1".to_owned(), "http://b:2".to_owned()]);
        assert_eq!(two.expect("both are fine").len(), 2);
    }

    #[tokio::test]
    async fn several_failures_on_one_endpoint_cause_only_one_failover() {
        let texts = ["http://a:1".to_owned(), "http://b:1".to_owned()];
        let endpoints = remote(&texts).expect("fine");
        let (first, second) = (endpoints.pick(), endpoints.pick());
        endpoints.report_failure(&first);
        endpoints.report_failure(&second);
        assert_eq!(endpoints.pick().index, 1);
        endpoints.report_failure(&endpoints.pick());
        assert_eq!(endpoints.pick().index, 0);
    }
}
