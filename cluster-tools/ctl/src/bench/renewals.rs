//! Renews one lease repeatedly on one keep-alive stream.
//!
//! Must not know: how often the lease needs to be renewed.

use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::connection::Connection;

/// The TTL of the lease in seconds, which is how long the lease outlives the benchmark.
const TTL_S: i64 = 60;

/// A lease and the stream that renews it.
pub(crate) struct Renewals {
    id: i64,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl Renewals {
    /// Grants a lease, opens the keep-alive stream and renews the lease once. The renewal is needed
    /// because etcd sends nothing on a stream until it responds to the first request.
    pub(crate) async fn open(connection: Connection) -> Result<Self, Status> {
        let mut client = LeaseClient::with_origin(connection.clone(), connection.origin());
        let request = LeaseGrantRequest { ttl: TTL_S, ..LeaseGrantRequest::default() };
        let id = client.lease_grant(request).await?.into_inner().id;
        let (requests, receiver) = mpsc::channel(1);
        requests.try_send(LeaseKeepAliveRequest { id }).expect("the channel has capacity for one");
        let responses = client.lease_keep_alive(ReceiverStream::new(receiver)).await?.into_inner();
        let mut renewals = Self { id, requests, responses };
        renewals.receive_response().await?;
        Ok(renewals)
    }

    /// Renews the lease and waits for the response.
    ///
    /// *Errors*: the stream ended, or the lease no longer exists.
    pub(crate) async fn renew(&mut self) -> Result<(), Status> {
        let request = LeaseKeepAliveRequest { id: self.id };
        self.requests.send(request).await.map_err(|_| stream_closed_error())?;
        self.receive_response().await
    }

    async fn receive_response(&mut self) -> Result<(), Status> {
        match self.responses.message().await?.ok_or_else(stream_closed_error)?.ttl {
            ..=0 => Err(Status::not_found("the lease is gone")),
            _ => Ok(()),
        }
    }
}

fn stream_closed_error() -> Status {
    Status::unavailable("the server closed the keep-alive stream")
}
