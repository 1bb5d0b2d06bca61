//! Keeps the source's leases alive in the target for as long as they live in the source.
//!
//! Invariant: a lease has the same ID and TTL in both clusters, and it ends in the target only
//! after it has ended in the source. After the migration, clients renew the lease themselves by its
//! ID.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use proto::etcdserverpb as pb;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};

use super::POLL_INTERVAL;
use super::side::MigrationSide;
use crate::ToolError;

/// The TTL in the target for a lease that has already ended in the source, while the deletion of
/// its keys is still to be replayed. *Units*: seconds.
const ORPHAN_TTL_S: i64 = 60;

/// The leases that the migration keeps alive in the target, and the time of their last renewal.
#[derive(Default)]
pub(super) struct MigratedLeases {
    known: BTreeSet<i64>,
    renewed: Option<Instant>,
}

impl MigratedLeases {
    /// Tracks the leases that already exist in the target, so that none of them expires there on
    /// its own.
    pub(super) async fn adopt(&mut self, to: &MigrationSide) -> Result<(), ToolError> {
        let leases = to.lease().lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
        self.known.extend(leases.leases.iter().map(|lease| lease.id));
        Ok(())
    }

    /// Grants a lease in the target unless it was granted already. ID 0 means no lease.
    pub(super) async fn ensure(
        &mut self,
        id: i64,
        from: &MigrationSide,
        to: &MigrationSide,
    ) -> Result<(), ToolError> {
        if id == 0 || self.known.contains(&id) {
            return Ok(());
        }
        let granted_s = time_to_live(from, id, false).await?.granted_ttl;
        let ttl = if granted_s > 0 { granted_s } else { ORPHAN_TTL_S };
        match to.lease().lease_grant(pb::LeaseGrantRequest { id, ttl }).await {
            Ok(_) => {}
            // The lease already exists, from an import or an earlier run.
            Err(status) if status.code() == Code::FailedPrecondition => {}
            Err(status) => return Err(status.into()),
        }
        self.known.insert(id);
        Ok(())
    }

    /// Renews the leases unless they were renewed within the last poll interval.
    pub(super) async fn renew_when_due(
        &mut self,
        from: &MigrationSide,
        to: &MigrationSide,
    ) -> Result<(), ToolError> {
        match self.renewed {
            Some(at) if at.elapsed() < POLL_INTERVAL => Ok(()),
            _ => self.renew(from, to).await,
        }
    }

    /// Renews the target's leases that are alive in the source, and revokes the leases that have
    /// ended there.
    async fn renew(&mut self, from: &MigrationSide, to: &MigrationSide) -> Result<(), ToolError> {
        self.renewed = Some(Instant::now());
        let mut liveness: BTreeMap<i64, bool> = BTreeMap::new();
        for id in &self.known {
            liveness.insert(*id, time_to_live(from, *id, false).await?.ttl > 0);
        }
        let ended = liveness.iter().filter(|(_, is_alive)| !**is_alive).map(|(id, _)| *id);
        for id in ended.collect::<Vec<_>>() {
            // If the lease still has keys, their deletion has not been replayed yet, so the lease
            // is revoked in a later round.
            if time_to_live(to, id, true).await?.keys.is_empty() {
                let _ = to.lease().lease_revoke(pb::LeaseRevokeRequest { id }).await;
                self.known.remove(&id);
            }
        }
        let alive: Vec<_> = liveness.into_iter().filter(|(_, is_alive)| *is_alive).collect();
        if alive.is_empty() {
            return Ok(());
        }
        let requests = alive.into_iter().map(|(id, _)| pb::LeaseKeepAliveRequest { id });
        let requests: Vec<_> = requests.collect();
        Ok(to.channel().call_with_retry(async || keep_alive(to, requests.clone()).await).await?)
    }
}

async fn keep_alive(
    to: &MigrationSide,
    requests: Vec<pb::LeaseKeepAliveRequest>,
) -> Result<(), Status> {
    let requests = tokio_stream::iter(requests);
    let mut responses = to.lease().lease_keep_alive(requests).await?.into_inner();
    while let Some(response) = responses.next().await {
        response?;
    }
    Ok(())
}

async fn time_to_live(
    side: &MigrationSide,
    id: i64,
    keys: bool,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let request = pb::LeaseTimeToLiveRequest { id, keys };
    Ok(side.lease().lease_time_to_live(request).await?.into_inner())
}
