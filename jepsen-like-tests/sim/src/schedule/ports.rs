//! Puts the handlers of a process under its schedule. Without sockets, they run on the tasks of
//! their callers, and would otherwise respond while the process is paused.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http_body_util::{BodyStream, StreamBody};
use raft::{PeerFuture, PeerHandler, PeerResponseStream};
use raft_proto::peer;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::Service;

use super::Schedule;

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

    fn call(&mut self, request: Request<Body>) -> Self::Future {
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
        heartbeat(peer::AppendRequest) -> AppendResponse;
        vote(peer::VoteRequest) -> VoteResponse;
        pre_vote(peer::VoteRequest) -> VoteResponse;
        snapshot(BoxStream<'static, peer::SnapshotChunk>) -> SnapshotResponse;
        transfer_leader(peer::TransferLeaderRequest) -> TransferLeaderResponse;
        propose(peer::ProposeRequest) -> ProposeResponse;
        read_index(peer::ReadIndexRequest) -> ReadIndexResponse;
        ask_leader(peer::AskLeaderRequest) -> AskLeaderResponse;
        hello(peer::HelloRequest) -> HelloResponse;
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let responses = self.schedule.run(self.inner.append(requests));
        Box::pin(async move { Ok(self.schedule.run_stream(responses.await?)) })
    }
}
