//! The client side of the peer transport, with one lazily opened connection per peer and lane.
//!
//! Invariants: a connection is opened on first use; the next call reopens a broken connection;
//! lanes never share a connection, so a snapshot cannot delay a heartbeat. Must not know: the
//! meaning of a call.

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{BoxStream, Stream, StreamExt as _};
use parking_lot::Mutex;
use peer_service::peer_client::PeerClient;
use raft::{Lane, PeerAddress, PeerFuture, PeerHandler, PeerResponseStream, PeerUrl, Transport};
use raft_proto::peer;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use crate::connect::{self, Address, PeerDialer};
use crate::limits;
use crate::status::from_status;

/// The shortest time between two checks of a lane for new certificates.
const TLS_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The peer transport that uses gRPC over HTTP/2.
#[derive(Default)]
pub struct TonicTransport {
    peers: Mutex<HashMap<Key, Arc<PeerLane>>>,
    dialer: PeerDialer,
    follows_certificates: bool,
}

type Key = (u64, Vec<String>, Lane);

impl TonicTransport {
    /// Creates a transport that connects to peers without TLS.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a transport that opens its connections with the given dialer.
    pub fn with_dialer(dialer: PeerDialer) -> Self {
        Self { dialer, ..Self::default() }
    }

    /// Sets whether calls use a new connection after the certificates have changed. This is needed
    /// if peers close the connections of an expired certificate.
    #[must_use]
    pub fn following_certificates(self, follows_certificates: bool) -> Self {
        Self { follows_certificates, ..self }
    }
}

impl Transport for TonicTransport {
    /// Must be called on a tokio runtime, which then drives the connection.
    fn peer(&self, address: &PeerAddress, lane: Lane) -> Arc<dyn PeerHandler> {
        let key = (address.member_id.0, address.peer_urls.clone(), lane);
        let mut peers = self.peers.lock();
        let peer = peers
            .entry(key)
            .or_insert_with(|| Arc::new(PeerLane::new(&address.peer_urls, lane, self)));
        Arc::clone(peer) as Arc<dyn PeerHandler>
    }

    fn resolve<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, Vec<IpAddr>> {
        connect::resolve(url).boxed()
    }
}

/// The gRPC client for one peer on one lane.
struct PeerLane {
    addresses: Arc<[Address]>,
    lane: Lane,
    dialer: PeerDialer,
    /// The runtime that drives the lane's connections.
    runtime: tokio::runtime::Handle,
    channel: Mutex<LaneChannel>,
}

struct LaneChannel {
    client: PeerClient<Channel>,
    /// If the lane follows certificates: those of `client`, and when they were last checked.
    tls: Option<(Arc<rustls::ClientConfig>, Instant)>,
}

impl PeerLane {
    fn new(peer_urls: &[String], lane: Lane, transport: &TonicTransport) -> Self {
        let addresses: Arc<[Address]> =
            peer_urls.iter().filter_map(|url| connect::address_of(url)).collect();
        let dialer = transport.dialer.clone();
        let tls = dialer.tls.as_ref().filter(|_| transport.follows_certificates);
        let channel = Mutex::new(LaneChannel {
            client: Self::open(Arc::clone(&addresses), lane, &dialer),
            tls: tls.map(|load| (load(), Instant::now())),
        });
        Self { addresses, lane, dialer, runtime: tokio::runtime::Handle::current(), channel }
    }

    /// Returns the client for a new call. Calls in flight finish on a connection that is replaced.
    fn client(&self) -> PeerClient<Channel> {
        let LaneChannel { client, tls } = &mut *self.channel.lock();
        if let (Some((used, checked_at)), Some(load)) = (tls, &self.dialer.tls)
            && checked_at.elapsed() >= TLS_CHECK_INTERVAL
        {
            let current = load();
            if !Arc::ptr_eq(used, &current) {
                let _runtime = self.runtime.enter();
                *client = Self::open(Arc::clone(&self.addresses), self.lane, &self.dialer);
            }
            (*used, *checked_at) = (current, Instant::now());
        }
        client.clone()
    }

    fn open(addresses: Arc<[Address]>, lane: Lane, dialer: &PeerDialer) -> PeerClient<Channel> {
        let ping_timeout = match lane {
            Lane::Heartbeat => limits::PING_TIMEOUT,
            Lane::Log | Lane::Snapshot | Lane::Requests => limits::BULK_PING_TIMEOUT,
        };
        // This URI only sets the request's authority. The connector chooses the actual address.
        let endpoint = Endpoint::from_static("http://peer")
            .http2_keep_alive_interval(limits::PING_INTERVAL)
            .keep_alive_timeout(ping_timeout)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(limits::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
            .max_frame_size(limits::FRAME_BYTES_MAX)
            // Heartbeats that time out under load get late responses. By default, about a thousand
            // of those would close the connection and fail every call on it.
            .http2_max_local_error_reset_streams(None);
        let dialer = dialer.clone();
        let connector = tower::service_fn(move |_: http::Uri| {
            connect::connect(addresses.clone(), dialer.clone())
        });
        PeerClient::new(endpoint.connect_with_connector_lazy(connector))
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
    }
}

/// A named wrapper for a boxed stream. Without it, the compiler cannot prove that the stream is
/// `Send` inside tonic's generic calls.
struct Messages<T>(BoxStream<'static, T>);

impl<T> Stream for Messages<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(context)
    }
}

macro_rules! call {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(
            &self,
            request: peer::$request,
        ) -> PeerFuture<'_, peer::$response> {
            let mut client = self.client();
            async move {
                let response = client.$name(request).await;
                response.map(tonic::Response::into_inner).map_err(|status| from_status(&status))
            }
            .boxed()
        }
    )*};
}

impl PeerHandler for PeerLane {
    call! {
        heartbeat: AppendRequest => AppendResponse;
        vote: VoteRequest => VoteResponse;
        pre_vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
        hello: HelloRequest => HelloResponse;
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let mut client = self.client();
        async move {
            let response =
                client.append(Messages(requests)).await.map_err(|status| from_status(&status))?;
            let responses = response.into_inner();
            Ok(responses.map(|item| item.map_err(|status| from_status(&status))).boxed())
        }
        .boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        let mut client = self.client();
        async move {
            let response = client.snapshot(Messages(chunks)).await;
            response.map(tonic::Response::into_inner).map_err(|status| from_status(&status))
        }
        .boxed()
    }
}
