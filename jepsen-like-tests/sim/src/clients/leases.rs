//! Leases that outlive the run unless they are revoked, and the check that a healthy cluster
//! answers their renewals.
//!
//! Must not know: which faults were injected.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use proto::etcdserverpb as pb;
use proto::status::EtcdError;

use super::rpc::{self, Retry, RpcClient, expect_equal};
use crate::cluster::{SimCluster, SimProcess, WORKER};

const LONG_TTL_S: i64 = 3_600;
/// The time within which a healthy cluster answers a renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of leases that are renewed on each member.
const RENEWED_LEASES_MAX: usize = 6;

impl RpcClient {
    /// Obtains a lease that does not expire during the run.
    pub(super) async fn grant(&mut self) -> Option<i64> {
        let request = pb::LeaseGrantRequest { id: 0, ttl: LONG_TTL_S };
        let reply = self.call("Lease/LeaseGrant", &request, Retry::Always).await;
        self.check(&reply, |granted: &pb::LeaseGrantResponse| {
            reply.process.observer.check_published(granted.header.unwrap_or_default().revision);
            let exists = self.world().leases.lock().exists(granted.id);
            ensure!(exists != Some(false), "the granted lease {} does not exist", granted.id);
            expect_equal(granted.ttl, LONG_TTL_S)
        });
        reply.result.ok().map(|granted| granted.id)
    }

    /// Revokes a lease, and returns whether it is certainly gone.
    pub(super) async fn revoke(&mut self, id: i64) -> bool {
        let request = pb::LeaseRevokeRequest { id };
        let reply = self
            .call::<pb::LeaseRevokeResponse>("Lease/LeaseRevoke", &request, Retry::Always)
            .await;
        let exists = self.world().leases.lock().exists(id) == Some(true);
        if reply.is_rejected_with(EtcdError::LeaseNotFound.message()) {
            self.check_rejection(&reply, !exists);
            return true;
        }
        self.check(&reply, |revoked| {
            reply.process.observer.check_published(revoked.header.unwrap_or_default().revision);
            let ledger = self.world().ledger.lock();
            let has_keys =
                ledger.range(&[0], &[0], ledger.newest()).iter().any(|kv| kv.lease == id);
            ensure!(!exists && !has_keys, "the revoked lease {id}, or a key of it, still exists");
            Ok(())
        });
        reply.result.is_ok()
    }
}

/// Renews the leases that have lived through the faults, on every member of a settled cluster.
pub(crate) async fn check_renewals_are_answered(cluster: &SimCluster) {
    for member in cluster.running() {
        let Some(process) = cluster.process(member) else { continue };
        let leases = process.reader().leases();
        let long = leases.iter().filter(|lease| lease.granted_ttl_s == LONG_TTL_S);
        for lease in long.take(RENEWED_LEASES_MAX) {
            let renewed =
                process.await_response(RENEWAL_TIMEOUT, renew(&process, lease.id.0)).await;
            let outcome = renewed.context("it got no response").and_then(|outcome| outcome);
            cluster
                .world
                .check(format_args!("a renewal on m{member} in a healthy cluster"), outcome);
        }
    }
}

async fn renew(process: &SimProcess, id: i64) -> Result<()> {
    let response = renew_once(process, id).await?;
    expect_equal((response.id, response.ttl), (id, LONG_TTL_S))
}

/// Renews a lease on a stream of its own.
pub(crate) async fn renew_once(
    process: &SimProcess,
    id: i64,
) -> Result<pb::LeaseKeepAliveResponse> {
    let request = rpc::once(&pb::LeaseKeepAliveRequest { id });
    let mut responses =
        rpc::send(process, WORKER, "Lease/LeaseKeepAlive", request, false, 0).await?;
    Ok(rpc::decode(responses.message().await?.context("the stream ended")?))
}
