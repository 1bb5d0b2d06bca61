//! Runs the same scenarios on two clusters in lockstep and compares the results.

use std::cell::RefCell;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use rand::SeedableRng;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;

use super::accepted::RACES;
use super::faults::{self, FaultClock};
use super::mirror::ClusterMirror;
use super::outage::{Outage, ProxiedControllers};
use super::player::{Player, READ_INTERVAL};
use super::script::{self, Script, ScriptStep};
use super::snapshot::ClusterState;
use super::{ScenarioFlags, mask, stage};
use crate::cluster::ApiCluster;
use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};

/// How long both sides must stay equal and unchanged for a comparison to pass.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// The timeout for an event when faults are injected. It is longer than the failover of killed
/// controllers.
const EVENT_TIMEOUT: Duration = Duration::from_secs(40);
const PRINTED_LINES_MAX: usize = 40;

/// A script that verifies that the scheduler and the garbage collector are running.
const WARM_UP: &str = "== start
create configmap owned {metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, name: x, uid: x}]}}
create pod first {spec: {containers: [{name: c, image: i}]}}
wait pod first status.conditions[PodScheduled]
wait 0 configmap owned
wait 1 clustertrustbundle *
delete pod first now
";
const SHARED_NODES: &str = "define LARGE {status: {allocatable: {pods: '1000'}}}
node node-1 $LARGE
node node-2 $LARGE
node node-3 $LARGE
";

/// The two clusters under comparison: upstream first, then Engram.
struct ClusterPair<'a> {
    flags: &'a ScenarioFlags,
    /// The controllers of both sides, if the scenarios have outages.
    proxied: Vec<ProxiedControllers<'a>>,
    sides: [Side; 2],
    mirrors: [ClusterMirror; 2],
    faults: FaultClock,
}

/// Starts two clusters and runs scenarios from the end of a list until it is empty. Either all of
/// them need a cluster to themselves, or none does. Returns the number of failures.
pub(super) async fn play_all(
    programs: &Programs,
    folder: &Path,
    flags: &ScenarioFlags,
    waiting: &RefCell<Vec<Script>>,
) -> Result<u64> {
    let Some(are_alone) = waiting.borrow().last().map(|it| it.is_alone) else { return Ok(0) };
    let has_outages = waiting.borrow().iter().any(|it| it.has_outages);
    let other_api = if flags.against == "upstream" { Api::Upstream } else { Api::Engram };
    std::fs::create_dir_all(folder)?;
    let start = async |name, side_api| {
        let api = stage::API_FLAGS;
        let mut side = Side::start(programs, folder, name, Api::Engram, Store::Etcd, api).await?;
        stage::define_widgets(&side).await?;
        if has_outages {
            return Ok(side);
        }
        let settings = stage::settings(&side, side_api).await?;
        let started =
            stage::start_controllers(programs, &side, side_api, "controllers", &settings)?;
        side.processes.extend(started);
        anyhow::Ok(side)
    };
    let mut store = None;
    let other = async {
        if !flags.faults {
            return start("engram", other_api).await;
        }
        let cluster =
            ApiCluster::start(programs, folder, Api::Engram, Store::Engram, 1, stage::API_FLAGS);
        let side = store.insert(cluster.await?).sides.pop().context("no API server")?;
        stage::define_widgets(&side).await?;
        Ok(side)
    };
    let mut sides: [Side; 2] = tokio::try_join!(start("upstream", Api::Upstream), other)?.into();
    sides.iter_mut().try_for_each(|side| stage::start_nodes(programs, side, 0))?;
    let mut proxied = Vec::new();
    if has_outages {
        for (side, api) in sides.iter_mut().zip([Api::Upstream, other_api]) {
            proxied.push(ProxiedControllers::start(programs, side, api).await?);
        }
    }
    let [upstream, engram] = sides.each_ref().map(|side| ClusterMirror::discover(&side.client));
    let mirrors = tokio::try_join!(upstream, engram)?.into();
    let pair = ClusterPair { flags, proxied, sides, mirrors, faults: FaultClock::default() };
    let faults = async {
        let Some(store) = &mut store else { return std::future::pending().await };
        faults::inject_faults(programs, store, &pair.sides[1], &pair.faults, flags.seed).await
    };
    let [upstream, engram] = [0, 1].map(|at| pair.mirrors[at].follow(&pair.sides[at].client));
    let failed = tokio::select! {
        failed = pair.play_all(waiting, are_alone) => failed,
        ended = async { tokio::try_join!(upstream, engram, faults) } => ended.map(|_| 0),
    };
    failed.with_context(|| format!("{}\n{}", pair.sides[0].logs(), pair.sides[1].logs()))
}

impl ClusterPair<'_> {
    async fn play_all(&self, waiting: &RefCell<Vec<Script>>, are_alone: bool) -> Result<u64> {
        self.warm_up(are_alone).await.context("starting the clusters")?;
        let next = || waiting.borrow_mut().pop();
        let workers = (0..if are_alone { 1 } else { self.flags.side_by_side }).map(async |_| {
            let mut failed = 0;
            while let Some(script) = next() {
                let began = Instant::now();
                let players = self.players(&script, Duration::from_secs(self.flags.timeout));
                let played = self.play(&players).await.and(self.set_outage(&Outage::default()));
                let cleaned = on_both_sides(&players, async |it| it.clean_up().await).await;
                match played.and(cleaned.context("cleaning up")) {
                    Ok(()) => println!("same: {} ({} s)", script.name, began.elapsed().as_secs()),
                    Err(error) => {
                        println!("FAILED: {}\n  {error:#}", script.name);
                        failed += 1;
                    }
                }
            }
            failed
        });
        let failed = join_all(workers).await.into_iter().sum();
        if self.flags.faults {
            println!("{} faults in one cluster", self.faults.count.get());
        }
        Ok(failed)
    }

    fn set_outage(&self, outage: &Outage) -> Result<()> {
        self.proxied.iter().zip(&self.sides).try_for_each(|(it, side)| it.set_outage(side, outage))
    }

    fn players<'a>(&'a self, script: &'a Script, timeout: Duration) -> [Player<'a>; 2] {
        [(0, false), (1, self.flags.faults)].map(|(at, has_faults)| {
            Player::new(&self.sides[at].client, &self.mirrors[at], script, timeout, has_faults)
        })
    }

    async fn warm_up(&self, are_alone: bool) -> Result<()> {
        let mut scripts = Vec::new();
        script::read(
            "",
            &[WARM_UP, if are_alone { "" } else { SHARED_NODES }].concat(),
            &mut scripts,
        )?;
        scripts[0].namespace = "warm-up".to_owned();
        scripts[0].is_alone = true;
        pause::until("all objects are listed", START_TIMEOUT, async || {
            self.mirrors.iter().try_for_each(ClusterMirror::check_complete)
        })
        .await?;
        on_both_sides(&self.players(&scripts[0], START_TIMEOUT), async |player| {
            player.begin().await?;
            for (line, step) in &player.script.steps {
                player.run_step(step).await.with_context(|| line.clone())?;
            }
            Ok(())
        })
        .await
    }

    async fn play(&self, players: &[Player<'_>; 2]) -> Result<()> {
        let script = players[0].script;
        let seed =
            script.name.bytes().fold(self.flags.seed, |sum, it| sum.rotate_left(5) ^ u64::from(it));
        let is_write = |at: &usize| matches!(script.steps[*at].1, ScriptStep::Write { .. });
        let writes = (0..script.steps.len()).filter(is_write);
        let disturbed = writes.choose(&mut ChaCha8Rng::seed_from_u64(seed));
        on_both_sides(players, async |it| it.begin().await).await?;
        for (at, (line, step)) in script.steps.iter().enumerate() {
            if self.flags.faults && disturbed == Some(at) {
                self.faults.next().await;
            }
            let taken = match step {
                ScriptStep::Compare => self.faults.run_step(self.compare(players)).await,
                ScriptStep::Outage(outage) => self.set_outage(outage),
                ScriptStep::Event { .. } if self.flags.faults => {
                    // Engram's controller may have been killed before it sent the event. Wait
                    // anyway, so that the next step does not run too early.
                    let engram = tokio::time::timeout(EVENT_TIMEOUT, players[1].run_step(step));
                    tokio::join!(players[0].run_step(step), engram).0
                }
                _ => {
                    let step = on_both_sides(players, async |it| it.run_step(step).await);
                    self.faults.run_step(step).await
                }
            };
            if self.flags.show && (taken.is_err() || matches!(step, ScriptStep::Compare)) {
                println!("-- {}, step {}\n{}", script.name, at + 1, self.state(&players[0])?);
            }
            if let Err(error) = taken {
                let lines = self.state(&players[1])?.differences(&self.state(&players[0])?);
                let lines: Vec<_> = lines.into_iter().take(PRINTED_LINES_MAX).collect();
                bail!("step {}, {line}: {error:#}\n    {}", at + 1, lines.join("\n    "));
            }
        }
        if self.flags.show_ignored {
            let [upstream, engram] = players
                .each_ref()
                .map(|it| ClusterState::from_objects(it.objects(), &[], !script.is_alone));
            engram.differences(&upstream).iter().for_each(|line| println!("ignored: {line}"));
        }
        Ok(())
    }

    async fn compare(&self, players: &[Player<'_>; 2]) -> Result<()> {
        let began = Instant::now();
        let mut equal: Option<(ClusterState, Instant)> = None;
        let mut seen = None;
        loop {
            let namespaces = ["", "default", &players[0].script.namespace];
            let changes = self.mirrors.each_ref().map(|it| it.changes(&namespaces));
            if seen.replace(changes) != Some(changes) {
                let (upstream, engram) = (self.state(&players[0])?, self.state(&players[1])?);
                let since = equal.take().filter(|(before, _)| *before == upstream).map(|it| it.1);
                equal =
                    (upstream == engram).then(|| (upstream, since.unwrap_or_else(Instant::now)));
            }
            if equal.as_ref().is_some_and(|(_, since)| since.elapsed() >= SETTLE_TIME) {
                return Ok(());
            }
            ensure!(began.elapsed() < players[0].timeout, "the sides differ");
            pause::pause(if equal.is_some() { SETTLE_TIME } else { READ_INTERVAL * 5 }).await;
        }
    }

    fn state(&self, player: &Player<'_>) -> Result<ClusterState> {
        let script = player.script;
        let mut ignored: Vec<_> = RACES.iter().map(|(kind, place, _)| (*kind, *place)).collect();
        for (kind, place) in &script.ignored {
            let is_of_events = kind == "event" || kind == "message";
            ignored
                .push((if is_of_events { kind } else { &player.mirror.kind(kind)?.kind }, place));
        }
        let mut objects = player.objects();
        if self.flags.faults {
            // A killed process loses the events that it has not sent yet.
            ignored.push(("event", ""));
            objects.iter_mut().for_each(mask::remove_nomination_for_claims);
            objects.iter_mut().for_each(mask::remove_fence);
        }
        if self.flags.against == "upstream" || std::ptr::eq(player.mirror, &self.mirrors[0]) {
            objects.iter_mut().for_each(mask::sort_rival_autoscalers);
        }
        let mut state = ClusterState::from_objects(objects, &ignored, !script.is_alone);
        if script.counts_pods {
            let namespaces = player.mirror.namespaces();
            let pods = namespaces.get(&script.namespace).and_then(|it| it.history.get("Pod"));
            state.facts.insert(format!("{} pods were ever created", pods.map_or(0, |it| it.len())));
        }
        Ok(state)
    }
}

/// Runs the same action on both sides concurrently.
async fn on_both_sides(
    players: &[Player<'_>; 2],
    act: impl AsyncFn(&Player<'_>) -> Result<()>,
) -> Result<()> {
    match tokio::join!(act(&players[0]), act(&players[1])) {
        (Err(upstream), Err(engram)) => {
            bail!("on both sides: upstream: {upstream:#}; engram: {engram:#}")
        }
        (upstream, engram) => upstream.context("upstream").and(engram.context("engram")),
    }
}
