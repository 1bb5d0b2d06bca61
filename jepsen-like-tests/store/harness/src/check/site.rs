//! A cluster endpoint with a human-readable name.

use anyhow::{Context as _, Result};
use proto::etcdserverpb::StatusRequest;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::access::ClientAccess;

/// A member as seen by its clients: a name and a way to connect.
#[derive(Debug, Clone)]
pub(super) struct Site {
    /// The member's display name: `m1`, or the endpoint as it was given.
    pub(super) name: String,
    /// The settings for connecting to the member.
    pub(super) access: ClientAccess,
}

/// The status that a member reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SiteStatus {
    pub(super) version: String,
    pub(super) id: u64,
    /// The leader's id; 0 while there is no leader.
    pub(super) leader: u64,
}

impl Site {
    /// Requests the member's version, its ID and the leader's ID.
    pub(super) async fn status(&self) -> Result<SiteStatus> {
        let mut client = MaintenanceClient::new(self.access.dial().await?);
        let mut request = tonic::Request::new(StatusRequest {});
        request.set_timeout(std::time::Duration::from_secs(2));
        let status = client.status(request).await?.into_inner();
        let id = status.header.context("a status without a header")?.member_id;
        Ok(SiteStatus { version: status.version, id, leader: status.leader })
    }
}
