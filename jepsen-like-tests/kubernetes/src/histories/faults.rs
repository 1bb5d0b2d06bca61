//! Injects the faults of the store, the API servers and the links between them.
//!
//! Invariants: each kind of fault has its own schedule, so faults overlap. All are healed when
//! [`Faults::run`] returns.
//!
//! Must not know: the requests that are in flight.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use rig::link::Direction;

use super::cluster::{Cluster, Hold, Target};
use super::draw::{Feature, pick};
use super::gateway::Gateway;
use super::round::{Round, SERVERS};
use crate::cluster::MEMBERS;
use crate::pause::POLL;
use crate::webhook_server::{Reply, WebhookServer};

const MEMBER_FAULTS: Feature = Feature { name: "member-faults", percent: 60 };
const QUORUM_LOSS: Feature = Feature { name: "quorum-loss", percent: 35 };
const SERVER_FAULTS: Feature = Feature { name: "server-faults", percent: 75 };
const LAG: Feature = Feature { name: "lag", percent: 85 };
const RESETS: Feature = Feature { name: "resets", percent: 75 };
const ISOLATION: Feature = Feature { name: "isolation", percent: 70 };
const ROLLING_CHANGE: Feature = Feature { name: "rolling-change", percent: 60 };
const COMPACTIONS: Feature = Feature { name: "compactions", percent: 60 };
const SLOW_WEBHOOK: Feature = Feature { name: "slow-webhook", percent: 80 };

/// The faults that a seed can turn on.
pub(super) const FEATURES: &[Feature] = &[
    MEMBER_FAULTS,
    QUORUM_LOSS,
    SERVER_FAULTS,
    LAG,
    RESETS,
    ISOLATION,
    ROLLING_CHANGE,
    COMPACTIONS,
    SLOW_WEBHOOK,
];

/// The lengths of outages in seconds. They lie on both sides of the servers' timeouts, and of their
/// sums.
const OUTAGES: [u64; 6] = [3, 8, 14, 22, 26, 30];

/// The things that faults act on.
pub(super) struct Faults<'a> {
    pub(super) round: &'a Round,
    pub(super) cluster: &'a Cluster<'a>,
    pub(super) gateway: &'a Gateway,
    pub(super) webhook: &'a WebhookServer,
}

impl Faults<'_> {
    /// Injects faults until the round begins to settle.
    pub(super) async fn run(&self) -> Result<()> {
        let lagging = Cell::new(0);
        tokio::try_join!(
            self.repeat(MEMBER_FAULTS, 5_000..20_000, async |it| self.stop_member(it).await),
            self.repeat(QUORUM_LOSS, 10_000..45_000, async |it| self.stop_majority(it).await),
            self.repeat(SERVER_FAULTS, 4_000..18_000, async |it| self.stop_server(it).await),
            self.repeat(LAG, 0..3_000, async |it| self.lag(it, &lagging).await),
            self.repeat(RESETS, 1_000..5_000, async |random| {
                // A lagging server has the most requests in flight.
                let any = random.random_range(0..SERVERS);
                self.cluster.cut(pick(random, &[any, lagging.get()]));
                Ok(())
            }),
            self.repeat(ISOLATION, 5_000..25_000, async |it| self.isolate(it).await),
            self.repeat(ROLLING_CHANGE, 5_000..25_000, async |it| self.roll(it).await),
            self.repeat(COMPACTIONS, 2_000..8_000, async |it| self.compact(it).await),
            self.repeat(SLOW_WEBHOOK, 0..1_000, async |it| self.slow_webhook(it).await),
        )?;
        Ok(())
    }

    /// Repeats one kind of fault, with a gap of some milliseconds before each.
    async fn repeat(
        &self,
        feature: Feature,
        gap_ms: Range<u64>,
        inject: impl AsyncFn(&mut ChaCha8Rng) -> Result<()>,
    ) -> Result<()> {
        let mut random = self.round.draw.random(feature.name);
        while self.round.draw.is_on(feature) && self.rest(&mut random, gap_ms.clone()).await {
            self.round.counts.add(feature.name, 1);
            inject(&mut random).await?;
        }
        Ok(())
    }

    async fn rest(&self, random: &mut ChaCha8Rng, range_ms: Range<u64>) -> bool {
        self.round.rest(Duration::from_millis(random.random_range(range_ms))).await
    }

    async fn hold(&self, holds: &[(Target, Hold)], time: Duration) -> Result<()> {
        holds.iter().try_for_each(|&(target, hold)| self.cluster.hold(target, hold))?;
        self.round.rest(time).await;
        holds.iter().try_for_each(|&(target, hold)| self.cluster.release(target, hold))
    }

    async fn stop_member(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let member = Target::Member(random.random_range(0..MEMBERS));
        let hold = pick(random, &[Hold::Kill, Hold::Terminate, Hold::Pause, Hold::Pause]);
        self.hold(&[(member, hold)], Duration::from_millis(random.random_range(0..10_000))).await
    }

    async fn stop_majority(&self, random: &mut ChaCha8Rng) -> Result<()> {
        // An index beyond the members spares none.
        let spared = random.random_range(0..=MEMBERS);
        let members = (0..MEMBERS).filter(|member| *member != spared).map(Target::Member);
        let holds = members.map(|it| (it, pick(random, &[Hold::Kill, Hold::Pause, Hold::Pause])));
        let holds = Vec::from_iter(holds);
        self.hold(&holds, Duration::from_secs(pick(random, &OUTAGES))).await
    }

    async fn stop_server(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let server = random.random_range(0..SERVERS);
        let hold = pick(random, &[Hold::Kill, Hold::Kill, Hold::Terminate, Hold::Pause]);
        let longest_ms = if hold == Hold::Pause { 15_000 } else { 2_000 };
        let time = Duration::from_millis(random.random_range(0..longest_ms));
        self.hold(&[(Target::Server(server), hold)], time).await?;
        if random.random_ratio(3, 4) {
            self.wait_for_start(server).await;
        }
        Ok(())
    }

    /// Waits until a server is ready. Without this, a slow machine would rarely have two that are.
    async fn wait_for_start(&self, server: usize) {
        while self.cluster.is_starting(server) && self.round.rest(POLL).await {}
    }

    async fn lag(&self, random: &mut ChaCha8Rng, lagging: &Cell<usize>) -> Result<()> {
        let server = random.random_range(0..SERVERS);
        lagging.set(server);
        let delay = Duration::from_millis(pick(random, &[20, 100, 250, 400, 600, 1_000]));
        self.cluster.set_lag(server, delay);
        self.rest(random, 5_000..15_000).await;
        self.cluster.set_lag(server, Duration::ZERO);
        Ok(())
    }

    /// Cuts one API server off from the store, in one direction or in both.
    async fn isolate(&self, random: &mut ChaCha8Rng) -> Result<()> {
        use Direction::{Request, Response};
        let server = random.random_range(0..SERVERS);
        let choices: [&[Direction]; 4] =
            [&[Response], &[Response], &[Request], &[Request, Response]];
        self.cluster.set_drops(server, pick(random, &choices));
        self.round.rest(Duration::from_secs(pick(random, &OUTAGES))).await;
        self.cluster.set_drops(server, &[]);
        // A connection that has lost data cannot continue.
        self.cluster.cut(server);
        Ok(())
    }

    /// Restarts the API servers one by one with new settings.
    async fn roll(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let mut order = Vec::from_iter(0..SERVERS);
        order.shuffle(random);
        for server in order {
            self.cluster.change_settings(server);
            self.hold(&[(Target::Server(server), Hold::Terminate)], Duration::from_secs(1)).await?;
            self.wait_for_start(server).await;
            self.rest(random, 4_000..12_000).await;
        }
        Ok(())
    }

    async fn compact(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let known = self.round.store.borrow().last_revision();
        let revision = known.saturating_sub(pick(random, &[0, 10, 100]));
        if self.gateway.compact(random.random_range(0..MEMBERS), revision).await {
            self.round.note(&format!("compacted to {revision}"));
        }
        Ok(())
    }

    async fn slow_webhook(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let delay = Duration::from_millis(pick(random, &[200, 1_000, 2_000, 7_000]));
        self.round.note(&format!("the webhook takes {delay:?}"));
        self.webhook.set_reply("/", Reply::AllowAfter(delay));
        self.rest(random, 3_000..8_000).await;
        self.webhook.set_reply("/", Reply::AllowAfter(Duration::ZERO));
        Ok(())
    }
}
