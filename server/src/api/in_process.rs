//! Exposes the client port's services to callers in the same process, with the same behavior but
//! without a socket.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tower::Service;

use super::dispatch::{Dispatch, PortServices};
use super::grpc::router::InProcessUser;
use crate::member::Member;

/// A member's client API as an in-process service. Cloning is cheap.
///
/// *Cancellation*: dropping a call ends it, as a closed connection would.
#[derive(Clone)]
pub struct ClientService {
    dispatch: Dispatch,
    user: Option<InProcessUser>,
}

/// Returns a member's client API for anonymous in-process callers.
pub fn client_service(member: &Arc<Member>) -> ClientService {
    ClientService { dispatch: Dispatch::new(member, PortServices::Both), user: None }
}

impl ClientService {
    /// Returns a copy of the service that authenticates its calls as the user `name`.
    #[must_use]
    pub fn as_user(&self, name: &str) -> Self {
        Self { dispatch: self.dispatch.clone(), user: Some(InProcessUser(Arc::from(name))) }
    }
}

impl std::fmt::Debug for ClientService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientService").finish_non_exhaustive()
    }
}

impl Service<Request<Body>> for ClientService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.dispatch.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(user) = &self.user {
            request.extensions_mut().insert(user.clone());
        }
        let response = self.dispatch.call(request);
        Box::pin(async move { Ok(response.await?.map(Body::new)) })
    }
}
