//! The clients of a round. They send random operations on random collections to random servers.
//!
//! Invariant: operations start at a steady rate, whether or not earlier operations have ended, so
//! every fault meets requests in flight.
//!
//! Must not know: which faults are active, except that a server is starting.

mod parents;
mod reads;
mod writes;

use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::caller::{Caller, LONG_TIMEOUT};
use super::cluster::Cluster;
use super::collection::Collection;
use super::draw::{Feature, pick};
use super::round::{Round, SERVERS};

const EQUAL_UPDATES: Feature = Feature { name: "equal-updates", percent: 85 };
const PATCHES: Feature = Feature { name: "patches", percent: 85 };
const GENERATED_NAMES: Feature = Feature { name: "generated-names", percent: 85 };
const LISTS: Feature = Feature { name: "lists", percent: 85 };
const WATCHES: Feature = Feature { name: "watches", percent: 85 };
const FINALIZERS: Feature = Feature { name: "finalizers", percent: 85 };
const OWNERS: Feature = Feature { name: "owners", percent: 75 };
const SECRETS: Feature = Feature { name: "secrets", percent: 85 };
const SERVICES: Feature = Feature { name: "services", percent: 60 };
const QUOTAS: Feature = Feature { name: "quotas", percent: 50 };
const LARGE_OBJECTS: Feature = Feature { name: "large-objects", percent: 30 };
const REUSED_NAMESPACES: Feature = Feature { name: "reused-namespaces", percent: 75 };
const REUSED_DEFINITIONS: Feature = Feature { name: "reused-definitions", percent: 80 };
const EARLY_READS: Feature = Feature { name: "early-reads", percent: 85 };

/// The workloads that a seed can turn on.
pub(super) const FEATURES: &[Feature] = &[
    EQUAL_UPDATES,
    PATCHES,
    GENERATED_NAMES,
    LISTS,
    WATCHES,
    FINALIZERS,
    OWNERS,
    SECRETS,
    SERVICES,
    QUOTAS,
    LARGE_OBJECTS,
    REUSED_NAMESPACES,
    REUSED_DEFINITIONS,
    EARLY_READS,
];

const MAPS: Collection = Collection::core("ConfigMap", "h-main");
const WIDGETS: Collection = Collection::custom("Widget", "h-main");
const LIMITED_MAPS: Collection = Collection::core("ConfigMap", "h-quota");
const LARGE_MAPS: Collection = Collection::core("ConfigMap", "h-large");

/// The collections that exist throughout a round, each with the feature that it needs.
const LASTING: [(Option<Feature>, Collection); 6] = [
    (None, MAPS),
    (None, WIDGETS),
    (Some(SECRETS), Collection::core("Secret", "h-main")),
    (Some(SERVICES), Collection::core("Service", "h-main")),
    (Some(QUOTAS), LIMITED_MAPS),
    (Some(LARGE_OBJECTS), LARGE_MAPS),
];

/// The collections whose namespace or definition is deleted and created again and again.
const PASSING: [(Option<Feature>, Collection); 7] = [
    (Some(REUSED_NAMESPACES), Collection::core("ConfigMap", "h-tenant-0")),
    (Some(REUSED_NAMESPACES), Collection::custom("Widget", "h-tenant-1")),
    (Some(REUSED_DEFINITIONS), Collection::custom("Gadget", "h-main")),
    (Some(REUSED_DEFINITIONS), Collection::custom("Gizmo", "h-main")),
    (Some(REUSED_DEFINITIONS), Collection::custom("Gear", "h-main")),
    (Some(REUSED_DEFINITIONS), Collection::custom("Lever", "h-main")),
    (Some(REUSED_DEFINITIONS), Collection::custom("Spring", "h-main")),
];

/// The mean interval between two operations.
const INTERVAL: Duration = Duration::from_millis(60);
const EARLY_READ_INTERVAL: Duration = Duration::from_millis(40);
/// The number of operations in flight at which a server gets no more.
const IN_FLIGHT_MAX: usize = 24;
/// The timeout of a client that gives up early.
const SHORT_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy)]
enum Operation {
    Get,
    List,
    CreateOrDelete,
    Patch,
    CompeteForUpdate,
    CreateFamily,
}

const OPERATIONS: [(Option<Feature>, Operation); 11] = [
    (None, Operation::Get),
    (Some(LISTS), Operation::List),
    (Some(LISTS), Operation::List),
    (None, Operation::CreateOrDelete),
    (None, Operation::CreateOrDelete),
    (None, Operation::CreateOrDelete),
    (Some(PATCHES), Operation::Patch),
    (Some(PATCHES), Operation::Patch),
    (Some(EQUAL_UPDATES), Operation::CompeteForUpdate),
    (Some(EQUAL_UPDATES), Operation::CompeteForUpdate),
    (Some(OWNERS), Operation::CreateFamily),
];

/// The clients of a round.
pub(super) struct Traffic<'a> {
    round: &'a Round,
    cluster: &'a Cluster<'a>,
    pub(super) caller: Caller<'a>,
    lasting: Vec<Collection>,
    passing: Vec<Collection>,
    last_tag: Cell<u64>,
}

/// One client, which sends its requests to one server.
struct Actor<'a> {
    traffic: &'a Traffic<'a>,
    round: &'a Round,
    random: ChaCha8Rng,
    server: usize,
    timeout: Duration,
}

impl<'a> Traffic<'a> {
    /// Chooses the collections of the round.
    pub(super) fn new(round: &'a Round, cluster: &'a Cluster<'a>) -> Self {
        Self {
            round,
            cluster,
            caller: Caller::new(round, cluster),
            lasting: select(round, &LASTING),
            passing: select(round, &PASSING),
            last_tag: Cell::new(0),
        }
    }

    /// Runs all clients until the faults end, and waits for their last requests.
    pub(super) async fn run(&self) -> Result<()> {
        let watched = self.lasting.iter().chain(&self.passing);
        let watchers = watched.filter(|_| self.round.draw.is_on(WATCHES)).map(|&collection| {
            self.actor(&format!("watch {}", collection.key(""))).keep_watching(collection)
        });
        let parents = self.passing.iter().map(|&collection| {
            self.actor(&format!("parent {}", collection.key(""))).keep_replacing_parent(collection)
        });
        tokio::join!(self.operate(), self.read_early(), join_all(watchers), join_all(parents));
        Ok(())
    }

    async fn operate(&self) {
        let operations = select(self.round, &OPERATIONS);
        let collections = [&self.lasting[..], &self.lasting, &self.lasting, &self.passing].concat();
        let in_flight: &[Cell<usize>; SERVERS] = &Default::default();
        self.start_steadily("operations", INTERVAL, |mut actor| {
            let operation = pick(&mut actor.random, &operations);
            let collection = pick(&mut actor.random, &collections);
            actor.timeout =
                pick(&mut actor.random, &[SHORT_TIMEOUT, LONG_TIMEOUT, LONG_TIMEOUT, LONG_TIMEOUT]);
            let count = &in_flight[actor.server];
            async move {
                if count.get() < IN_FLIGHT_MAX {
                    count.update(|count| count + 1);
                    actor.perform(operation, collection).await;
                    count.update(|count| count - 1);
                }
            }
        })
        .await;
    }

    /// Reads from starting servers, like the clients that reconnect without asking `/readyz`.
    async fn read_early(&self) {
        let interval = EARLY_READ_INTERVAL / SERVERS as u32;
        self.start_steadily("early reads", interval, |mut actor| async move {
            if self.round.draw.is_on(EARLY_READS) && self.cluster.is_starting(actor.server) {
                let any = pick(&mut actor.random, &self.lasting);
                let collection = pick(&mut actor.random, &[any, WIDGETS]);
                actor.timeout = Duration::from_secs(1);
                actor.get(collection).await;
            }
        })
        .await;
    }

    /// Starts a client at random intervals until the faults end, and waits for all of them.
    async fn start_steadily<'s, F: Future<Output = ()>>(
        &'s self,
        name: &str,
        mean_interval: Duration,
        start: impl Fn(Actor<'s>) -> F,
    ) {
        let mut random = self.round.draw.random(name);
        let mut running = FuturesUnordered::new();
        loop {
            let rest = self.round.rest(random.random_range(Duration::ZERO..mean_interval * 2));
            let drive = async {
                while running.next().await.is_some() {}
                std::future::pending().await
            };
            let is_active = tokio::select! {
                is_active = rest => is_active,
                never = drive => never,
            };
            if !is_active {
                return running.collect().await;
            }
            running.push(start(self.actor_with(ChaCha8Rng::seed_from_u64(random.random()))));
        }
    }

    fn actor(&self, name: &str) -> Actor<'_> {
        self.actor_with(self.round.draw.random(name))
    }

    fn actor_with(&self, mut random: ChaCha8Rng) -> Actor<'_> {
        let server = random.random_range(0..SERVERS);
        Actor { traffic: self, round: self.round, random, server, timeout: SHORT_TIMEOUT }
    }

    fn next_tag(&self) -> String {
        self.last_tag.update(|tag| tag + 1);
        format!("t{}", self.last_tag.get())
    }
}

impl Actor<'_> {
    async fn perform(&mut self, operation: Operation, collection: Collection) {
        match operation {
            Operation::Get => drop(self.get(collection).await),
            Operation::List => self.list_at_random(collection).await,
            Operation::CreateOrDelete => self.create_or_delete(collection).await,
            Operation::Patch => self.patch(collection).await,
            Operation::CompeteForUpdate => self.compete_for_update(collection).await,
            Operation::CreateFamily => self.create_family().await,
        }
    }

    fn switch_server(&mut self) {
        self.server = self.random.random_range(0..SERVERS);
    }

    /// Returns true with a probability of one in `odds`, if the round has the feature.
    fn chooses(&mut self, feature: Feature, odds: u32) -> bool {
        self.random.random_ratio(1, odds) && self.round.draw.is_on(feature)
    }

    /// Pauses for up to `longest_ms`. Returns false once the faults have ended.
    async fn rest(&mut self, longest_ms: u64) -> bool {
        self.round.rest(Duration::from_millis(self.random.random_range(0..longest_ms))).await
    }
}

/// Returns the entries of a table whose features the round has.
fn select<T: Copy>(round: &Round, table: &[(Option<Feature>, T)]) -> Vec<T> {
    let drawn = table.iter().filter(|(feature, _)| feature.is_none_or(|it| round.draw.is_on(it)));
    drawn.map(|(_, entry)| *entry).collect()
}
