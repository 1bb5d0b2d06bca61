//! The client traffic of a round: concurrent reads, writes, transactions, watches, leases, locks
//! and compactions, and the responses that the clients received.
//!
//! Invariants: each record is complete when [`Traffic::finish`] returns; a compaction never goes
//! beyond the revisions that the watches have received.
//!
//! Must not know: which fault is active, and which results are correct.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use checkers::lease::LeaseRecord;
use checkers::list_append::ListTransaction;
use checkers::lock::LockHold;
use checkers::watch_record::{KeyRange, WatchRecord};
use proto::etcdserverpb::CompactionRequest;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::lease_clients;
use super::lock_clients::{self, LockPlan};
use super::site::Site;
use super::store_order::StoreOrder;
use super::watch_stream::prefix_range;
use super::watches::{self, WatchEnd, WatchGroup, WatchPlan};
use crate::access::ClientAccess;
use crate::pause;
use crate::rounds::client::{KeyClients, KeyHistory};
use crate::rounds::lists::{ListClients, ListIsolation};
use crate::rounds::load::RoundLoad;
use crate::rounds::requests::KeyCaller;

/// Time between two compactions.
const BETWEEN_COMPACTIONS: Duration = Duration::from_millis(150);
/// The maximum number of revisions by which a compaction trails the latest revision.
const COMPACTED_BEHIND_MAX: i64 = 100;
/// How long a member may take to accept a write when a round is over.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The configuration of a round's traffic.
pub(super) struct TrafficPlan {
    pub(super) sites: Vec<Site>,
    /// The instant from which all recorded times are measured.
    pub(super) clock: Instant,
    /// The prefix of all keys.
    pub(super) prefix: String,
    pub(super) seed: u64,
    pub(super) round: u64,
    /// The number of clients that read and write, and the pause of each between two operations.
    pub(super) clients: (usize, Duration),
    /// Whether the harness is the cluster's only user, so that all keys are watched and history is
    /// compacted.
    pub(super) is_exclusive: bool,
    pub(super) compacts: bool,
    /// Whether the crowd of clients is added. Only a test cluster gets this load.
    pub(super) has_crowd: bool,
    pub(super) locks: LockPlan,
}

/// The responses that the clients of a round received.
pub(super) struct Evidence {
    pub(super) keys: KeyHistory,
    /// The greatest number of requests for single keys that were in flight at once.
    pub(super) in_flight_max: u64,
    pub(super) transactions: Vec<ListTransaction>,
    pub(super) watches: Vec<WatchRecord>,
    pub(super) leases: Vec<LeaseRecord>,
    pub(super) holds: Vec<LockHold>,
    pub(super) order: Arc<StoreOrder>,
    /// The last revision, which every watch had to receive.
    pub(super) last_revision: i64,
    pub(super) compactions: u64,
}

/// A guard that stops the load's clients when dropped, however the round ends.
struct StopsLoad(Arc<RoundLoad>);

impl Drop for StopsLoad {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The running clients of a round.
pub(super) struct Traffic {
    pub(super) load: Arc<RoundLoad>,
    _stops: StopsLoad,
    sites: Vec<Site>,
    order: Arc<StoreOrder>,
    clients: KeyClients,
    list_clients: ListClients,
    observers: WatchGroup,
    opener: JoinHandle<Vec<JoinHandle<Vec<WatchRecord>>>>,
    leases: Vec<JoinHandle<Option<LeaseRecord>>>,
    locks: Vec<JoinHandle<Vec<LockHold>>>,
    compactor: Option<JoinHandle<u64>>,
    end: watch::Sender<WatchEnd>,
}

impl Traffic {
    /// Starts all clients on an idle cluster.
    pub(super) async fn start(plan: TrafficPlan) -> Result<Self> {
        let TrafficPlan { sites, clock, prefix, seed, round, .. } = plan;
        let (count, between) = plan.clients;
        let load = RoundLoad::with_prefix(&prefix, seed, round, clock).with_pauses(between);
        let load = Arc::new(load);
        let settled = format!("{}begun", load.prefix());
        let first = write_through_all(&sites, &settled).await? + 1;
        let (keys, order) = if plan.is_exclusive {
            (KeyRange { from: String::new(), to: None }, StoreOrder::of_all_keys(first))
        } else {
            (prefix_range(load.prefix()), StoreOrder::of_some_keys(first))
        };
        let order = Arc::new(order);
        let (end, ends) = watch::channel(WatchEnd::Open);
        let observer = |site: &Site| WatchPlan {
            site: site.clone(),
            clock,
            keys: keys.clone(),
            start_revision: first,
            requests_progress: true,
            reads_slowly: false,
            order: Some(Arc::clone(&order)),
        };
        let observers = WatchGroup::start(sites.iter().map(observer));
        let random = (clock, seed ^ (round << 8));
        let opener =
            watches::open_many(sites.clone(), Arc::clone(&load), Arc::clone(&order), random, ends);
        let compactor = compact_often(sites.clone(), Arc::clone(&load), Arc::clone(&order), seed);
        let endpoints: Vec<_> = sites.iter().map(|site| site.access.clone()).collect();
        let connections = endpoints.iter().map(ClientAccess::connect_lazily);
        let connections = connections.collect::<Result<Vec<_>>>()?;
        let mut clients = KeyClients::start(&load, &endpoints, count)?;
        if plan.has_crowd {
            clients.add_crowd(&load, &endpoints)?;
        }
        Ok(Self {
            clients,
            list_clients: ListClients::start(&load, &endpoints, ListIsolation::Strict)?,
            observers,
            opener: tokio::spawn(opener),
            leases: lease_clients::start(&connections, &load),
            locks: lock_clients::start(&connections, &load, plan.locks),
            compactor: plan.compacts.then(|| tokio::spawn(compactor)),
            _stops: StopsLoad(Arc::clone(&load)),
            load,
            sites,
            order,
            end,
        })
    }

    /// Stops all clients, and returns the operations on single keys. It needs no working cluster.
    pub(super) async fn stop(&mut self) -> Result<KeyHistory> {
        self.load.stop();
        self.clients.finish().await
    }

    /// Stops the clients and waits until the watches have received everything, or are overdue.
    pub(super) async fn finish(mut self) -> Result<Evidence> {
        let keys = self.stop().await?;
        let transactions = self.list_clients.finish(&self.sites[0].access).await?;
        let mut leases = Vec::new();
        for lease in self.leases {
            leases.extend(lease.await?);
        }
        let mut holds = Vec::new();
        for client in self.locks {
            holds.extend(client.await?);
        }
        let compactions = match self.compactor {
            Some(compactor) => compactor.await?,
            None => 0,
        };
        let opened = WatchGroup { tasks: self.opener.await?, end: self.end };
        let settled = format!("{}settled", self.load.prefix());
        let last_revision = write_through_all(&self.sites, &settled).await?;
        let watches = watches::finish(self.observers, opened, last_revision).await?;
        let order = self.order;
        Ok(Evidence {
            keys,
            in_flight_max: self.load.in_flight_max(),
            transactions,
            watches,
            leases,
            holds,
            order,
            last_revision,
            compactions,
        })
    }
}

/// Puts a key once through each member, and returns the last revision.
pub(super) async fn write_through_all(sites: &[Site], key: &str) -> Result<i64> {
    let mut last = 0;
    for site in sites {
        let what = format!("a write through {}", site.name);
        let (revision, _) = pause::until(&what, WRITE_TIMEOUT, async || {
            let line = site.access.dial().await.map_err(|error| format!("{error:#}"))?;
            let written = KeyCaller::new(line).write(key, site.name.clone()).await;
            written.map_err(|status| status.to_string())
        })
        .await?;
        last = last.max(revision);
    }
    Ok(last)
}

/// Compacts repeatedly, mostly at a delete revision, and returns the number of compactions.
async fn compact_often(
    sites: Vec<Site>,
    load: Arc<RoundLoad>,
    order: Arc<StoreOrder>,
    seed: u64,
) -> u64 {
    let mut random = ChaCha8Rng::seed_from_u64(!seed);
    let mut done = 0;
    while !load.is_stopped() {
        pause::pause(BETWEEN_COMPACTIONS).await;
        let newest = order.complete_to();
        let revision = match order.newest_delete() {
            Some(delete) if random.random_bool(0.7) => delete,
            _ => newest - random.random_range(0..COMPACTED_BEHIND_MAX),
        };
        let site = &sites[random.random_range(0..sites.len())];
        let physical = random.random_bool(0.3);
        if revision > order.compacted() && compact(site, revision, physical).await.is_ok() {
            order.note_compaction(revision);
            done += 1;
        }
    }
    done
}

/// Compacts at a revision. With `physical`, waits until the compacted data has been removed.
pub(super) async fn compact(site: &Site, revision: i64, physical: bool) -> Result<()> {
    let mut request = tonic::Request::new(CompactionRequest { revision, physical });
    request.set_timeout(Duration::from_secs(5));
    let mut kv = KvClient::new(site.access.dial().await?);
    kv.compact(request).await.with_context(|| format!("compaction at revision {revision}"))?;
    Ok(())
}
