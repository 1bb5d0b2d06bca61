//! One service for everything on the client port: gRPC by path, the rest by HTTP.
//!
//! gRPC calls go to the gRPC router. Other requests go to the HTTP router, or are rejected as
//! grpc-go rejects them (see `grpc_go`).

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tower::Service as _;

use super::connection_info::ConnectionInfo;
use super::grpc::grpc_go::{self, ServerFlavor};
use super::grpc::response::{DispatchFuture, MeteredBody};
use super::grpc::router::GrpcRouter;
use super::http::{Access, not_found};
use crate::member::Member;

/// The protocols that a client port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PortServices {
    /// gRPC and HTTP.
    Both,
    /// Only gRPC, because HTTP is served on separate ports.
    Grpc,
    /// Only HTTP.
    Http,
}

/// The client port's service. The server clones it for each connection and request, so it is a
/// single pointer.
#[derive(Clone)]
pub(crate) struct Dispatch(Arc<DispatchTargets>);

struct DispatchTargets {
    grpc: GrpcRouter,
    http: axum::Router,
    access: Access,
    serves: PortServices,
}

impl Dispatch {
    /// Creates the dispatcher for a member's gRPC services and HTTP pages.
    pub(crate) fn new(member: &Arc<Member>, serves: PortServices) -> Self {
        let grpc = GrpcRouter::new(Arc::clone(member));
        let http = crate::api::http::client_pages(Arc::clone(member), grpc.clone());
        let access = Access::new(member.config());
        Dispatch(Arc::new(DispatchTargets { grpc, http, access, serves }))
    }

    /// Serves only the pages of a metrics listener.
    pub(crate) fn for_metrics(member: &Arc<Member>) -> Self {
        let grpc = GrpcRouter::new(Arc::clone(member));
        let http = crate::api::http::metrics_pages(Arc::clone(member));
        let access = Access::new(member.config());
        Dispatch(Arc::new(DispatchTargets { grpc, http, access, serves: PortServices::Http }))
    }

    /// Returns whether the ping rate limit applies to a connection. Compat: it does not apply where
    /// etcd uses Go's HTTP server, which includes a TLS port shared by gRPC and HTTP.
    pub(crate) fn limits_pings(&self, connection: &ConnectionInfo) -> bool {
        match self.0.serves {
            PortServices::Both => !connection.secure,
            PortServices::Grpc => true,
            PortServices::Http => false,
        }
    }
}

/// Returns whether a request is a gRPC call: an HTTP/2 POST with a gRPC content type.
fn is_call<B>(request: &Request<B>) -> bool {
    request.version() == http::Version::HTTP_2
        && request.method() == http::Method::POST
        && grpc_go::is_grpc_type(request.headers())
}

impl DispatchTargets {
    /// Returns the way in which etcd would reject an invalid gRPC request on this connection.
    fn server_flavor<B>(&self, request: &Request<B>) -> ServerFlavor {
        let info = request.extensions().get::<ConnectionInfo>();
        match self.serves == PortServices::Both && info.is_some_and(|info| info.secure) {
            true => ServerFlavor::Page,
            false => ServerFlavor::Status,
        }
    }

    /// Returns whether etcd would treat this non-gRPC HTTP/2 request as gRPC. Unlike etcd, Engram
    /// also serves pages over HTTP/2 without TLS.
    fn expects_call<B>(&self, request: &Request<B>) -> bool {
        match self.server_flavor(request) {
            _ if self.serves == PortServices::Http => false,
            ServerFlavor::Page => {
                let is_preflight = request.method() == http::Method::OPTIONS;
                grpc_go::has_grpc_type(request.headers()) && !is_preflight
            }
            ServerFlavor::Status => {
                self.serves == PortServices::Grpc
                    || grpc_go::is_call_path(request.uri().path())
                    || grpc_go::is_grpc_type(request.headers())
            }
        }
    }

    /// Handles a request that is not gRPC.
    fn serve_page(&self, request: Request<Body>) -> DispatchFuture {
        if request.version() == http::Version::HTTP_2 && self.expects_call(&request) {
            let rejection = grpc_go::reject_non_grpc(self.server_flavor(&request), &request);
            return DispatchFuture::Rejected(Some(rejection));
        }
        if self.serves == PortServices::Grpc {
            return DispatchFuture::Http(Box::pin(async { Ok(not_found().await.map(Body::new)) }));
        }
        let response_future = self.http.clone().call(request.map(axum::body::Body::new));
        DispatchFuture::Http(Box::pin(async move { Ok(response_future.await?.map(Body::new)) }))
    }
}

impl tower::Service<Request<Body>> for Dispatch {
    type Response = Response<MeteredBody>;
    type Error = Infallible;
    type Future = DispatchFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let targets = &*self.0;
        if targets.serves == PortServices::Http || !is_call(&request) {
            return targets.serve_page(request);
        }
        if let Err(rejection) = targets.access.check_call(&request) {
            return DispatchFuture::rejected(rejection, None);
        }
        match grpc_go::timeout(request.headers()) {
            Ok(timeout) => targets.grpc.route(request, timeout),
            Err(error) => {
                let malformed =
                    grpc_go::malformed(targets.server_flavor(&request), &error.to_string());
                DispatchFuture::Rejected(Some(malformed))
            }
        }
    }
}
