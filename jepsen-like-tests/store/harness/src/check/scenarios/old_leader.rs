//! A scenario that checks that a paused former leader does not revoke leases that clients kept
//! renewing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use checkers::finding::Finding;
use checkers::lease::{self, LeaseRecord, LeaseRenewal};
use futures::future::join_all;
use proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::watch;

use super::bench::{ScenarioBench, all_keys, wait_poll_interval};
use crate::access::ClientChannel;
use crate::check::lease_clients::renew;
use crate::check::store_order::StoreOrder;
use crate::check::watches::{WatchEnd, WatchPlan};

/// The number of leases in the scenario. etcd revokes sixteen at a time.
const LEASES: usize = 64;
/// The TTL of each lease.
const TTL: Duration = Duration::from_secs(4);
/// How long the old leader stays paused after the lease TTL has passed.
const EXTRA_PAUSE: Duration = Duration::from_secs(2);
/// How long the leases are monitored after the old leader resumes, because its revoke requests may
/// be delayed.
const MONITOR_DURATION: Duration = Duration::from_secs(12);

/// Pauses the leader until the leases have expired by its own clock, while clients renew them with
/// the new leader. After resuming, the old leader must not revoke them.
pub(super) async fn leases_of_old_leader(bench: &mut ScenarioBench) -> Result<Vec<Finding>> {
    let old = bench.cluster.leader().await?;
    bench.target = (old + 1) % bench.cluster.size();
    let first = bench.put("begun", "").await? + 1;
    let site = bench.cluster.sites()[bench.target].clone();
    let line = site.access.dial().await?;
    let order = Arc::new(StoreOrder::of_some_keys(first));
    let (end, ends) = watch::channel(WatchEnd::Open);
    let plan = WatchPlan {
        site,
        clock: bench.clock,
        keys: all_keys(),
        start_revision: first,
        requests_progress: false,
        reads_slowly: false,
        order: Some(Arc::clone(&order)),
    };
    let watching = tokio::spawn(plan.follow(ends));
    let mut leases = Vec::new();
    for number in 0..LEASES {
        leases.push(grant_with_key(bench, line.clone(), format!("lease{number}")).await?);
    }
    bench.cluster.freeze(old)?;
    let away = renew_all_for(bench, &line, &mut leases, TTL + EXTRA_PAUSE).await;
    bench.cluster.thaw(old)?;
    away?;
    renew_all_for(bench, &line, &mut leases, MONITOR_DURATION).await?;
    end.send_replace(WatchEnd::AtRevision(bench.put("ended", "").await?));
    watching.await?;
    let findings = leases.iter().filter_map(|held| lease::check(held, order.delete_of(&held.key)));
    Ok(findings.collect())
}

/// Grants a lease and attaches a key to it.
async fn grant_with_key(
    bench: &ScenarioBench,
    line: ClientChannel,
    key: String,
) -> Result<LeaseRecord> {
    let sent_ns = bench.now_ns();
    let request = LeaseGrantRequest { ttl: i64::try_from(TTL.as_secs())?, id: 0 };
    let granted = LeaseClient::new(line.clone()).lease_grant(request).await?.into_inner();
    let (id, ttl_s) = (granted.id, u64::try_from(granted.ttl)?);
    let renewals = vec![LeaseRenewal { sent_ns, returned_ns: bench.now_ns(), ttl_s }];
    let put = PutRequest { key: key.clone().into(), lease: id, ..PutRequest::default() };
    KvClient::new(line).put(put).await.context("a key under a lease")?;
    Ok(LeaseRecord { id, key, renewals, revoked_ns: None })
}

/// Renews all leases repeatedly for the given time.
async fn renew_all_for(
    bench: &ScenarioBench,
    line: &ClientChannel,
    leases: &mut [LeaseRecord],
    time: Duration,
) -> Result<()> {
    let until = Instant::now() + time;
    let mut renewed = 0;
    while Instant::now() < until {
        let renewals = leases.iter().map(|held| async move {
            let sent_ns = bench.now_ns();
            let ttl = renew(line.clone(), held.id).await.ok()?;
            let ttl_s = u64::try_from(ttl).ok().filter(|ttl_s| *ttl_s > 0)?;
            Some(LeaseRenewal { sent_ns, returned_ns: bench.now_ns(), ttl_s })
        });
        let renewals = join_all(renewals).await;
        for (held, renewal) in leases.iter_mut().zip(renewals) {
            renewed += usize::from(renewal.is_some());
            held.renewals.extend(renewal);
        }
        wait_poll_interval().await;
    }
    ensure!(renewed > 0, "no lease could be renewed");
    Ok(())
}
