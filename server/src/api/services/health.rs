//! The standard gRPC health service. It reports only on the server as a whole; any service name is
//! unknown.
//!
//! Compat: as in etcd, a member without a leader still reports SERVING. A member with a storage
//! fault does not.

use std::pin::Pin;
use std::sync::Arc;

use futures::stream::{self, Stream, StreamExt as _};
use proto::status::EtcdError;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::status::status;
use crate::member::Member;

/// The gRPC health service of one member.
pub(crate) struct HealthService(pub(crate) Arc<Member>);

type Statuses = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

fn health_response(serves: bool) -> HealthCheckResponse {
    let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status as i32 }
}

#[tonic::async_trait]
#[outline::bodies]
impl Health for HealthService {
    /// Compat: etcd reports only overall health, not that of single services.
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if !request.get_ref().service.is_empty() {
            return Err(Status::not_found("unknown service"));
        }
        Ok(Response::new(health_response(*self.0.serves_grpc.borrow())))
    }

    type WatchStream = Statuses;

    /// Compat: for an unknown service name, reports SERVICE_UNKNOWN and keeps the stream open.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Statuses>, Status> {
        if !request.get_ref().service.is_empty() {
            let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown as i32 };
            let statuses = stream::iter([Ok(unknown)]).chain(stream::pending());
            return Ok(Response::new(Box::pin(until_stopped(&self.0, statuses))));
        }
        let mut serves = self.0.serves_grpc.subscribe();
        serves.mark_changed();
        let statuses = stream::unfold(serves, |mut serves| async move {
            serves.changed().await.ok()?;
            let status = health_response(*serves.borrow_and_update());
            Some((Ok(status), serves))
        });
        Ok(Response::new(Box::pin(until_stopped(&self.0, statuses))))
    }
}

/// Ends a stream with an error when the member stops, so that it does not delay the stop.
fn until_stopped<T, S>(member: &Member, stream: S) -> impl Stream<Item = S::Item> + use<T, S>
where
    S: Stream<Item = Result<T, Status>>,
{
    futures::stream::unfold(Some((Box::pin(stream), member.stopped())), |open| async {
        let (mut stream, mut stopped) = open?;
        let item = tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => {
                return Some((Err(status(EtcdError::Stopped)), None));
            }
            item = stream.next() => item?,
        };
        Some((item, Some((stream, stopped))))
    })
}
