//! Clients that hold leases. Some renew for the whole round; the others stop renewing and let the
//! lease expire.
//!
//! Invariant: a renewal counts only if the server responded that the lease has time left.
//!
//! Must not know: when the keys were deleted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use checkers::lease::{LeaseRecord, LeaseRenewal};
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::task::JoinHandle;
use tonic::Request;

use super::site::Site;
use crate::access::ClientChannel;
use crate::pause;
use crate::rounds::client::RoundLoad;

/// The number of leases in a round.
const LEASES: usize = 6;
/// The requested TTL. A server may grant a longer TTL.
const TTL_S: i64 = 2;
/// How long a client waits for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of renewals by a client that then lets its lease expire.
const RENEWALS_BEFORE_EXPIRY: usize = 1;

/// Starts the clients. Each client finishes soon after the load has stopped.
pub(super) fn start(sites: &[Site], load: &Arc<RoundLoad>) -> Vec<JoinHandle<Option<LeaseRecord>>> {
    (0..LEASES)
        .map(|number| {
            let sites: Vec<_> =
                sites.iter().cycle().skip(number).take(sites.len()).cloned().collect();
            let (load, key) = (Arc::clone(load), format!("{}lease{number}", load.prefix()));
            let renewals = if number % 2 == 0 { usize::MAX } else { RENEWALS_BEFORE_EXPIRY };
            tokio::spawn(async move {
                let mut client = LeaseUser { sites, load, site_index: 0 };
                // If the client got no lease, there is nothing to check.
                client.hold(key, renewals).await.ok()
            })
        })
        .collect()
}

struct LeaseUser {
    sites: Vec<Site>,
    load: Arc<RoundLoad>,
    site_index: usize,
}

impl LeaseUser {
    /// Grants a lease, puts a key with it, and renews it up to `renewals` times.
    async fn hold(&mut self, key: String, renewals: usize) -> Result<LeaseRecord> {
        let sent_ns = self.load.now_ns();
        let connection = self.next_connection()?;
        let grant = with_timeout(LeaseGrantRequest { ttl: TTL_S, id: 0 });
        let granted = LeaseClient::new(connection.clone()).lease_grant(grant).await?.into_inner();
        let (id, ttl_s) = (granted.id, u64::try_from(granted.ttl)?);
        let returned_ns = self.load.now_ns();
        let renewal = LeaseRenewal { sent_ns, returned_ns, ttl_s };
        let mut record =
            LeaseRecord { id, key: key.clone(), renewals: vec![renewal], revoked_ns: None };
        let put =
            PutRequest { key: key.into(), value: "held".into(), lease: id, ..Default::default() };
        KvClient::new(connection).put(with_timeout(put)).await?;
        let between = Duration::from_secs(ttl_s) / 3;
        let mut last = Instant::now();
        while !self.load.is_stopped() && record.renewals.len() <= renewals {
            if last.elapsed() >= between {
                last = Instant::now();
                // Ignore a failed renewal. The next attempt goes to another member, as with real
                // clients.
                record.renewals.extend(self.renew(id).await.ok().flatten());
            }
            pause::pause(between / 10).await;
        }
        if self.load.is_stopped() {
            record.revoked_ns = Some(self.load.now_ns());
            let revoke = with_timeout(LeaseRevokeRequest { id });
            // Ignore errors: the lease has either expired already or will expire.
            let _ = LeaseClient::new(self.next_connection()?).lease_revoke(revoke).await;
        }
        Ok(record)
    }

    /// Renews the lease. Returns `None` if the lease is gone.
    async fn renew(&mut self, id: i64) -> Result<Option<LeaseRenewal>> {
        let sent_ns = self.load.now_ns();
        let ttl = renew(self.next_connection()?, id).await?;
        let returned_ns = self.load.now_ns();
        let ttl_s = u64::try_from(ttl).unwrap_or(0);
        Ok((ttl_s > 0).then_some(LeaseRenewal { sent_ns, returned_ns, ttl_s }))
    }

    /// Returns a connection to the next member, in round-robin order.
    fn next_connection(&mut self) -> Result<ClientChannel> {
        self.site_index += 1;
        self.sites[self.site_index % self.sites.len()].access.connect_lazily()
    }
}

/// Renews a lease once, and returns the TTL from the response, in seconds.
pub(super) async fn renew(connection: ClientChannel, id: i64) -> Result<i64> {
    let renewal = async {
        let request = tokio_stream::once(LeaseKeepAliveRequest { id });
        let mut responses =
            LeaseClient::new(connection).lease_keep_alive(request).await?.into_inner();
        let response = responses.message().await?.context("no response to a renewal")?;
        anyhow::Ok(response.ttl)
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, renewal).await?
}

fn with_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(RESPONSE_TIMEOUT);
    request
}
