//! Copies leases in both directions, and keeps them from expiring in a cluster that is only a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use proto::admin::FollowState;
use proto::archive::Lease;
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft_proto::log::MirroredLeases;
use raft_proto::log::mirror::Part;
use store::LeaseId;
use tokio::time::Instant;

use crate::error::{Result, reject, tolerate};
use crate::follower::Follower;
use crate::link::StoreLink;

const CONCURRENT_CALLS: usize = 32;
const RENEWALS_PER_STREAM: usize = 64;
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(10);

async fn for_each_lease<I, T, F: Future<Output = Result<T>>>(
    ids: Vec<I>,
    call: impl FnMut(I) -> F,
) -> Result<Vec<T>> {
    stream::iter(ids).map(call).buffered(CONCURRENT_CALLS).try_collect().await
}

/// The source raises a TTL to its own minimum, which is taken to be at most ten seconds.
pub(crate) fn is_same_ttl(own_s: i64, source_s: i64) -> bool {
    (own_s..=own_s.max(10)).contains(&source_s)
}

impl StoreLink {
    pub(crate) async fn granted_ttls(&self, ids: Vec<i64>) -> Result<Vec<(i64, i64)>> {
        for_each_lease(ids, |id| async move { Ok((id, self.lease(id, false).await?.granted_ttl)) })
            .await
    }

    /// Returns the leases that the member knows.
    pub async fn leases(&self) -> Result<BTreeSet<i64>> {
        let response: pb::LeaseLeasesResponse = self.call("Lease/LeaseLeases", ()).await?;
        Ok(response.leases.iter().map(|lease| lease.id).collect())
    }

    /// Describes a lease. Its granted TTL is 0 if it does not exist.
    pub async fn lease(&self, id: i64, keys: bool) -> Result<pb::LeaseTimeToLiveResponse> {
        self.call("Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id, keys }).await
    }

    /// Grants a lease unless it exists. `ttl_s` is 0 for a lease that has ended in the primary, but
    /// that an old revision refers to.
    pub async fn grant(&self, id: i64, ttl_s: i64) -> Result {
        let request = pb::LeaseGrantRequest { id, ttl: if ttl_s > 0 { ttl_s } else { 60 } };
        tolerate::<()>(EtcdError::LeaseExists, self.call("Lease/LeaseGrant", request).await)
            .map(drop)
    }

    /// Revokes a lease unless that would delete keys, and returns whether it is gone.
    pub async fn revoke_unused(&self, id: i64) -> Result<bool> {
        if !self.lease(id, true).await?.keys.is_empty() {
            return Ok(false);
        }
        let revoked = self.call::<()>("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id }).await;
        tolerate(EtcdError::LeaseNotFound, revoked).map(|_| true)
    }

    async fn renew(&self, ids: Vec<i64>) -> Result<Vec<pb::LeaseKeepAliveResponse>> {
        let requests = Vec::from_iter(ids.iter().map(|&id| pb::LeaseKeepAliveRequest { id }));
        let mut responses = self.open("Lease/LeaseKeepAlive", stream::iter(requests)).await?;
        let mut renewed = Vec::new();
        while renewed.len() < ids.len() {
            renewed.push(self.next(&mut responses).await?);
        }
        self.guard(responses.trailers()).await.map(|_| renewed)
    }
}

/// Keeps all leases of another cluster alive.
#[derive(Default)]
pub struct LeaseRenewer {
    due: BTreeMap<i64, Instant>,
}

impl LeaseRenewer {
    /// The time between two calls of [`LeaseRenewer::renew`].
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Renews the leases that are new or due, and returns their TTLs.
    pub async fn renew(&mut self, link: &StoreLink) -> Result<Vec<pb::LeaseKeepAliveResponse>> {
        self.renew_among(link, link.leases().await?).await
    }

    /// Does the same as [`LeaseRenewer::renew`], but only for the given leases.
    pub async fn renew_among(
        &mut self,
        link: &StoreLink,
        all: BTreeSet<i64>,
    ) -> Result<Vec<pb::LeaseKeepAliveResponse>> {
        let now = Instant::now();
        self.due.retain(|id, due| *due > now && all.contains(id));
        let ids = Vec::from_iter(all.into_iter().filter(|id| !self.due.contains_key(id)));
        let streams = ids.chunks(RENEWALS_PER_STREAM).map(<[i64]>::to_vec).collect();
        let renewed = for_each_lease(streams, |ids| link.renew(ids)).await?.concat();
        for lease in &renewed {
            let interval = Duration::from_secs(lease.ttl.unsigned_abs()) / 8;
            self.due.insert(lease.id, now + interval.min(RENEWAL_INTERVAL_MAX));
        }
        Ok(renewed)
    }
}

impl Follower {
    /// Copies the source's leases. A client can reuse an ID with another TTL, which only
    /// `rereads_all` finds.
    pub(crate) async fn copy_leases(
        &self,
        link: &StoreLink,
        state: &FollowState,
        rereads_all: bool,
    ) -> Result {
        let (own, theirs) = (self.reader.leases(), link.leases().await?);
        let ended = Vec::from_iter(own.iter().map(|it| it.id.0).filter(|id| !theirs.contains(id)));
        let copied_ttl = |id| {
            self.reader
                .lease(LeaseId(id))
                .filter(|it| it.remaining_ttl_s == 0)
                .map(|it| it.granted_ttl_s)
        };
        let unknown =
            theirs.into_iter().filter(|id| rereads_all || copied_ttl(*id).is_none()).collect();
        let mut found = link.granted_ttls(unknown).await?;
        found.retain(|&(id, ttl_s)| ttl_s > 0 && copied_ttl(id) != Some(ttl_s));
        let granted = Vec::from_iter(found.into_iter().map(|(id, ttl_s)| Lease {
            id,
            ttl_s,
            remaining_ttl_s: 0,
        }));
        if granted.is_empty() && ended.is_empty() {
            return Ok(());
        }
        self.mirror(state, Part::Leases(MirroredLeases { granted, ended })).await
    }

    /// Grants this cluster's leases in the source, and revokes the others unless they have keys.
    pub(crate) async fn push_leases(&self, link: &StoreLink, state: &FollowState) -> Result {
        let theirs = link.leases().await?;
        // Order: after a switch back, the list can have new leases of clients.
        if self.current_state().await?.epoch != state.epoch {
            return Err(EtcdError::FollowStateChanged.into());
        }
        let mut missing = self.reader.leases();
        missing.retain(|it| !theirs.contains(&it.id.0));
        for_each_lease(missing, |it| link.grant(it.id.0, it.granted_ttl_s)).await?;
        let ended =
            theirs.into_iter().filter(|id| self.reader.lease(LeaseId(*id)).is_none()).collect();
        for_each_lease(ended, |id| link.revoke_unused(id)).await.map(drop)
    }

    /// Gives every lease in the source at least the time that this cluster has promised.
    pub(crate) async fn hand_leases_back(&self, link: &StoreLink, state: &FollowState) -> Result {
        self.push_leases(link, state).await?;
        let renewed = LeaseRenewer::default().renew(link).await?;
        let ttls = BTreeMap::from_iter(renewed.iter().map(|it| (it.id, it.ttl)));
        match self
            .reader
            .leases()
            .iter()
            .find(|it| !is_same_ttl(it.granted_ttl_s, *ttls.get(&it.id.0).unwrap_or(&0)))
        {
            Some(lease) => {
                reject(format!("the lease {:x} has another TTL in the source", lease.id.0))
            }
            None => Ok(()),
        }
    }
}
