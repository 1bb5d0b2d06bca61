//! The client port's services for callers in the same process: the same answers without a socket.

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

/// What a member serves to clients, as a service to call. A clone is one pointer.
///
/// *Cancellation*: dropping a call ends it, as a closed connection would.
#[derive(Clone)]
pub struct ClientService {
    dispatch: Dispatch,
    user: Option<InProcessUser>,
}

/// The services of a member, for callers without a name.
pub fn client_service(member: &Arc<Member>) -> ClientService {
    ClientService { dispatch: Dispatch::new(member, PortServices::Both), user: None }
}

impl ClientService {
    /// The same services, called by this user wherever authentication asks for one.
    #[must_use]
    pub fn of_user(&self, name: &str) -> Self {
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
        let answering = self.dispatch.call(request);
        Box::pin(async move { Ok(answering.await?.map(Body::new)) })
    }
}
