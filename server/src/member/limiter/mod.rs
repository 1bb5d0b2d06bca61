//! Enforces the replicated client limits on this member.
//!
//! Invariants: a user with the root role is never limited or blocked. A rejected call has had no
//! effect. Must not know: gRPC, and which calls are subject to limits.

mod bucket;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ipnet::IpNet;
use parking_lot::Mutex;
use proto::admin::{ClientLimit, LimitStatus};
use proto::status::EtcdError;
use store::Reader;
use store::auth::ROOT;

use super::Member;
use super::auth::Caller;
use crate::metrics::call_record::{CallOrigin, CallRecord};
pub(crate) use bucket::Deposit;
use bucket::LimitBucket;

/// A bucket for each limit in the state.
#[derive(Default)]
pub(crate) struct Limiter(Mutex<LimitBuckets>);

#[derive(Default)]
struct LimitBuckets {
    limits: Arc<Vec<ClientLimit>>,
    buckets: Arc<[Arc<LimitBucket>]>,
    /// The exceeded and the rejected calls of limits that were changed or removed.
    former_totals: [u64; 2],
}

impl Limiter {
    pub(crate) fn statuses(&self, reader: &Reader) -> Vec<LimitStatus> {
        self.buckets(reader).iter().map(|bucket| bucket.status()).collect()
    }

    /// Returns the numbers of exceeded and of rejected calls since the member started.
    pub(crate) fn totals(&self) -> [u64; 2] {
        let known = self.0.lock();
        known.buckets.iter().fold(known.former_totals, add_counts)
    }

    /// Returns the current buckets. A limit keeps its bucket when other limits change.
    fn buckets(&self, reader: &Reader) -> Arc<[Arc<LimitBucket>]> {
        let (mut known, limits) = (self.0.lock(), reader.client_limits());
        if !Arc::ptr_eq(&known.limits, &limits) {
            let buckets = limits.iter().map(|limit| {
                let kept = known.buckets.iter().find(|bucket| bucket.limit == *limit);
                kept.cloned().unwrap_or_else(|| LimitBucket::new(limit.clone()))
            });
            let removed = known.buckets.iter().filter(|bucket| !limits.contains(&bucket.limit));
            let former_totals = removed.fold(known.former_totals, add_counts);
            *known = LimitBuckets { buckets: buckets.collect(), limits, former_totals };
        }
        Arc::clone(&known.buckets)
    }
}

fn add_counts([exceeded, rejected]: [u64; 2], bucket: &Arc<LimitBucket>) -> [u64; 2] {
    let status = bucket.status();
    [exceeded + status.exceeded, rejected + status.rejected]
}

/// The limits that apply to one client.
#[derive(Debug, Default)]
pub(crate) struct ClientLimits(Vec<Arc<LimitBucket>>);

impl ClientLimits {
    /// Waits until all limits allow one more call.
    pub(crate) async fn admit(&self) -> Result<Vec<Deposit>, EtcdError> {
        let (mut deposits, is_blocked) = (Vec::new(), self.is_blocked());
        for bucket in self.0.iter().filter(|bucket| bucket.blocks() == is_blocked) {
            deposits.extend(bucket.admit().await?);
        }
        Ok(deposits)
    }

    /// Rejects a call that is exempt from rates, if its client is blocked.
    pub(crate) async fn check_blocks(&self) -> Result<(), EtcdError> {
        if self.is_blocked() { self.admit().await.map(drop) } else { Ok(()) }
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.0.iter().any(|bucket| bucket.blocks())
    }

    /// Counts the bytes of a call that has paid no deposit.
    pub(crate) fn charge(&self, bytes: u64) {
        self.0.iter().for_each(|bucket| bucket.charge(bytes));
    }

    /// Returns how long a stream has to pause before it sends more.
    pub(crate) fn debt(&self) -> Duration {
        self.0.iter().map(|bucket| bucket.debt()).max().unwrap_or_default()
    }
}

impl Member {
    pub(crate) fn has_client_limits(&self) -> bool {
        !self.reader.client_limits().is_empty()
    }

    pub(crate) fn is_administrator(&self, user: &str) -> bool {
        let auth = self.reader.auth();
        auth.enabled() && auth.user(user).is_some_and(|it| it.roles.iter().any(|role| role == ROOT))
    }

    /// Returns the limits on the client of a call.
    pub(crate) fn limits_on(&self, record: &CallRecord) -> ClientLimits {
        if !self.has_client_limits() {
            return ClientLimits::default();
        }
        let user = record.user_name();
        self.find_limits(user.as_deref(), &record.origin)
    }

    /// Rejects the login of a blocked client. Rates do not apply, because Go's client logs in
    /// before it opens the stream that renews its leases.
    pub(crate) async fn admit_login(&self, caller: &Caller, name: &str) -> Result<(), EtcdError> {
        let limits = caller.record().map(|record| self.find_limits(Some(name), &record.origin));
        limits.unwrap_or_default().check_blocks().await
    }

    /// Waits for as long as the rates require, because clients do not repeat a rejected watch. A
    /// block ends the whole stream.
    pub(crate) async fn admit_watch(&self, record: &CallRecord) {
        let mut changes = self.auth_changes();
        loop {
            let limits = self.limits_on(record);
            tokio::select! {
                biased;
                _ = join_all(limits.0.iter().map(LimitBucket::reserve)) => return,
                Ok(()) = changes.changed() => {}
            }
        }
    }

    fn find_limits(&self, user: Option<&str>, origin: &CallOrigin) -> ClientLimits {
        let address = origin.remote.map(|remote| remote.ip().to_canonical());
        let applies = |bucket: &&Arc<LimitBucket>| match (bucket.range, &bucket.limit.client) {
            (Some(range), _) => address.is_some_and(|address| range.contains(&address)),
            (None, Some(client)) => {
                [user, origin.certificate.as_deref()].contains(&Some(&client.user))
            }
            (None, None) => false,
        };
        let mut found =
            Vec::from_iter(self.limiter.buckets(&self.reader).iter().filter(applies).cloned());
        if !found.is_empty() && user.is_some_and(|user| self.is_administrator(user)) {
            found.clear();
        }
        ClientLimits(found)
    }
}

/// Parses an IP address or a range of addresses.
pub(crate) fn parse_range(text: &str) -> Option<IpNet> {
    if let Ok(address) = text.trim().trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(address.to_canonical().into());
    }
    // Clients' addresses are compared in their canonical form, in which IPv4 is not mapped to IPv6.
    let range = text.trim().parse::<IpNet>().ok()?.trunc();
    let (first, host_bits) =
        (IpNet::from(range.addr().to_canonical()), range.max_prefix_len() - range.prefix_len());
    IpNet::new(first.addr(), first.max_prefix_len().checked_sub(host_bits)?).ok()
}
