//! Puts the handlers of a process under its schedule. Without sockets, they run on the tasks of
//! their callers, and would otherwise respond while the process is paused.

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http_body_util::{BodyStream, StreamBody};
use raft::tasks::ThreadStep;
use raft::{PeerFuture, PeerHandler, PeerResponseStream};
use raft_proto::peer;
use server::ConnectionInfo;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::Service;

use super::Schedule;
use crate::rare::RareState;

/// The ports from which calls arrive. Connections take turns, so the others overtake the busy one.
const CLIENT_PORTS: [u16; 6] = [1, 1, 1, 2, 3, 4];

/// The client API of a process.
#[derive(Clone)]
pub(crate) struct SimService {
    inner: server::ClientService,
    schedule: Arc<Schedule>,
}

impl SimService {
    /// Returns a copy of the service that authenticates its calls as the user `name`.
    pub(crate) fn as_user(&self, name: &str) -> Self {
        self.schedule.serve_clients(self.inner.as_user(name))
    }
}

impl Service<Request<Body>> for SimService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let port = *self.schedule.state.lock().connections.pick(&CLIENT_PORTS);
        let mut connection = ConnectionInfo::default();
        connection.remote = Some((Ipv4Addr::LOCALHOST, port).into());
        request.extensions_mut().insert(connection);
        let Self { mut inner, schedule } = self.clone();
        self.schedule.run(Box::pin(async move {
            let Ok(response) = inner.call(request).await;
            Ok(response.map(|body| schedule.run_body(body)))
        }))
    }
}

impl Schedule {
    pub(crate) fn serve_clients(self: &Arc<Self>, inner: server::ClientService) -> SimService {
        SimService { inner, schedule: Arc::clone(self) }
    }

    pub(crate) fn serve_peers(
        self: &Arc<Self>,
        inner: Arc<dyn PeerHandler>,
    ) -> Arc<dyn PeerHandler> {
        Arc::new(ScheduledPeer { inner, schedule: Arc::clone(self) })
    }

    fn run_body(self: &Arc<Self>, body: Body) -> Body {
        Body::new(StreamBody::new(self.run_stream(Box::pin(BodyStream::new(body)))))
    }
}

struct ScheduledPeer {
    inner: Arc<dyn PeerHandler>,
    schedule: Arc<Schedule>,
}

macro_rules! scheduled_calls {
    ($($name:ident($request:ty) -> $response:ident;)*) => {$(
        fn $name(&self, request: $request) -> PeerFuture<'_, peer::$response> {
            self.schedule.run(self.inner.$name(request))
        }
    )*};
}

impl PeerHandler for ScheduledPeer {
    scheduled_calls! {
        vote(peer::VoteRequest) -> VoteResponse;
        pre_vote(peer::VoteRequest) -> VoteResponse;
        snapshot(BoxStream<'static, peer::SnapshotChunk>) -> SnapshotResponse;
        transfer_leader(peer::TransferLeaderRequest) -> TransferLeaderResponse;
        propose(peer::ProposeRequest) -> ProposeResponse;
        read_index(peer::ReadIndexRequest) -> ReadIndexResponse;
        ask_leader(peer::AskLeaderRequest) -> AskLeaderResponse;
        hello(peer::HelloRequest) -> HelloResponse;
    }

    fn heartbeat(&self, request: peer::AppendRequest) -> PeerFuture<'_, peer::AppendResponse> {
        let response = self.schedule.run(self.inner.heartbeat(request));
        let step = self.schedule.state.lock().log_step;
        Box::pin(async move {
            let response = response.await?;
            if step.0 == ThreadStep::Sync && self.schedule.state.lock().log_step == step {
                self.schedule.world.reach(RareState::HeartbeatDuringSync);
            }
            Ok(response)
        })
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let responses = self.schedule.run(self.inner.append(requests));
        Box::pin(async move { Ok(self.schedule.run_stream(responses.await?)) })
    }
}
