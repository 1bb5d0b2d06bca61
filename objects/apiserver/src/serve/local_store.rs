//! Connects the API server to a store in the same process.

use std::convert::Infallible;

use api_storage::storage::{GrpcService, ServiceError};
use http::{Request, Response};
use tonic::body::Body;
use tower::ServiceExt as _;

/// Wraps the gRPC services of an in-process store in the type that the storage layer expects.
pub fn in_process<S>(service: S) -> GrpcService
where
    S: tower::Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
{
    GrpcService::new(service.map_err(|never: Infallible| -> ServiceError { match never {} }))
}
