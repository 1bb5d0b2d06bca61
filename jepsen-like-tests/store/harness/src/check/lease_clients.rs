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

use crate::access::ClientChannel;
use crate::pause::pause;
use crate::rounds::load::RoundLoad;
use crate::rounds::requests::{CallOptions, put};

/// The number of leases in a round.
const LEASES: usize = 6;
/// The requested TTL. A server may grant a longer TTL.
const TTL_S: i64 = 2;
const CALL: CallOptions = CallOptions { timeout: Duration::from_secs(2), requires_leader: false };
/// The number of renewals by a client that then lets its lease expire.
const RENEWALS_BEFORE_EXPIRY: usize = 1;

/// The connections of a client, which it uses in turn.
#[derive(Clone)]
pub(super) struct RoundRobin {
    connections: Vec<ClientChannel>,
    turn: usize,
}

impl RoundRobin {
    pub(super) fn new(connections: &[ClientChannel], turn: usize) -> Self {
        Self { connections: connections.to_vec(), turn }
    }

    pub(super) fn take_turn(&mut self) -> ClientChannel {
        self.turn += 1;
        self.connections[self.turn % self.connections.len()].clone()
    }
}

/// A lease, and the responses to its grant and its renewals.
pub(super) struct LeaseSession {
    load: Arc<RoundLoad>,
    members: RoundRobin,
    ttl: Duration,
    pub(super) record: LeaseRecord,
}

impl LeaseSession {
    pub(super) async fn grant(
        load: &Arc<RoundLoad>,
        members: &mut RoundRobin,
        ttl_s: i64,
    ) -> Result<Self> {
        let sent_ns = load.now_ns();
        let grant = CALL.request(LeaseGrantRequest { ttl: ttl_s, id: 0 });
        let granted = LeaseClient::new(members.take_turn()).lease_grant(grant).await?.into_inner();
        let ttl_s = u64::try_from(granted.ttl)?;
        let renewals = vec![LeaseRenewal { sent_ns, returned_ns: load.now_ns(), ttl_s }];
        Ok(Self {
            load: Arc::clone(load),
            members: members.clone(),
            ttl: Duration::from_secs(ttl_s),
            record: LeaseRecord { id: granted.id, renewals, ..LeaseRecord::default() },
        })
    }

    /// Renews the lease until `count` renewals were acknowledged. After a failure, the next renewal
    /// goes to another member, as with real clients.
    ///
    /// *Cancellation*: the renewal in flight is not recorded.
    pub(super) async fn keep_alive(&mut self, count: usize) {
        let mut last = Instant::now();
        while self.record.renewals.len() <= count {
            pause((self.ttl / 3).saturating_sub(last.elapsed())).await;
            last = Instant::now();
            let sent_ns = self.load.now_ns();
            let ttl_s = renew(self.members.take_turn(), self.record.id).await;
            if let Ok(ttl_s @ 1..) = ttl_s.map(|ttl_s| u64::try_from(ttl_s).unwrap_or(0)) {
                let returned_ns = self.load.now_ns();
                self.record.renewals.push(LeaseRenewal { sent_ns, returned_ns, ttl_s });
            }
        }
    }

    pub(super) async fn revoke(mut self) -> LeaseRecord {
        self.record.revoked_ns = Some(self.load.now_ns());
        let revoke = CALL.request(LeaseRevokeRequest { id: self.record.id });
        // Ignore errors: the lease has either expired already or will expire.
        let _ = LeaseClient::new(self.members.take_turn()).lease_revoke(revoke).await;
        self.record
    }
}

/// Starts the clients. Each client finishes soon after the load has stopped.
pub(super) fn start(
    connections: &[ClientChannel],
    load: &Arc<RoundLoad>,
) -> Vec<JoinHandle<Option<LeaseRecord>>> {
    let start = |number| {
        let hold = hold(Arc::clone(load), RoundRobin::new(connections, number), number);
        // If the client got no lease, there is nothing to check.
        tokio::spawn(async { hold.await.ok() })
    };
    (0..LEASES).map(start).collect()
}

/// Grants a lease, puts a key with it, and renews it.
async fn hold(load: Arc<RoundLoad>, mut members: RoundRobin, number: usize) -> Result<LeaseRecord> {
    let mut session = LeaseSession::grant(&load, &mut members, TTL_S).await?;
    session.record.key = format!("{}lease{number}", load.prefix());
    let put = PutRequest { lease: session.record.id, ..put(&session.record.key, "held".into()) };
    KvClient::new(members.take_turn()).put(CALL.request(put)).await?;
    let renewals = if number.is_multiple_of(2) { usize::MAX } else { RENEWALS_BEFORE_EXPIRY };
    tokio::select! {
        () = session.keep_alive(renewals) => Ok(session.record),
        () = load.wait_until_stopped() => Ok(session.revoke().await),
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
    tokio::time::timeout(CALL.timeout, renewal).await?
}
