//! Runs the checkers across a move from etcd to Engram and back.
//!
//! The first round has no faults, and no call may fail in it. The other rounds have a kill or a
//! partition in every phase. A fault after the switch can outlast the clients' leases of two
//! seconds, which then expire in etcd. Such a round must raise the alarm instead of switching back.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rig::partitions::Cut;

use super::judge;
use super::known_faults::old_etcd;
use super::lock_clients::LockPlan;
use super::move_rig::{ENGRAM, ETCD, MoveRig, command};
use super::traffic::{Traffic, TrafficPlan};
use crate::pause::{pause, until};
use crate::process::Programs;
use crate::rounds::wait_for_acknowledged;

const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const WRITES_PER_PHASE: u64 = 30;

/// Runs some moves from each release of etcd.
pub async fn run(programs: &Programs, releases: &[String], seed: u64, rounds: u64) -> Result<()> {
    let (mut passed, mut failed, mut random) = (0, 0, ChaCha8Rng::seed_from_u64(seed));
    for release in releases {
        let etcd = match release.as_str() {
            "3.4" => old_etcd()?,
            "3.7" => programs.peer("etcd"),
            other => programs.peer(&format!("etcd-{other}")),
        };
        ensure!(
            etcd.is_file(),
            "{} is missing: run `make fetch WHAT=earlier-etcds`",
            etcd.display()
        );
        for round in 0..rounds {
            println!("etcd {release}, round {round}");
            let folder = tempfile::tempdir()?;
            match run_round(programs, &etcd, folder.path(), random.random(), round > 0).await {
                Ok(()) => passed += 1,
                Err(error) => {
                    println!("FAILED: {error:#}\nthe logs are kept in {}", folder.keep().display());
                    failed += 1;
                }
            }
        }
    }
    println!("suite moves: {passed} passed, {failed} failed");
    ensure!(
        failed == 0,
        "repeat with `engram-harness moves --from {} --seed {seed} --rounds {rounds}`",
        releases.join(",")
    );
    Ok(())
}

async fn run_round(
    programs: &Programs,
    etcd: &Path,
    folder: &Path,
    seed: u64,
    has_faults: bool,
) -> Result<()> {
    let rig = MoveRig::start(&programs.engram, etcd, folder).await?;
    let sites = rig.sites.clone();
    let is_old = sites[ETCD.start].status().await?.version.as_str() < "3.6";
    let mut round = MoveRound { rig, is_old, random: ChaCha8Rng::seed_from_u64(seed), has_faults };
    round.inject_in(Phase::Seeding).await?;
    let traffic = Traffic::start(TrafficPlan {
        sites: sites[ENGRAM].to_vec(),
        clock: Instant::now(),
        prefix: String::new(),
        seed,
        round: 0,
        clients: (6, Duration::from_millis(50)),
        is_exclusive: true,
        compacts: false,
        has_crowd: false,
        locks: LockPlan::NONE,
    })
    .await?;
    let load = traffic.load.clone();
    let mut has_returned = false;
    if is_old && !has_faults {
        let rejection = command(&sites[0], Action::Switch, false).await;
        ensure!(format!("{rejection:?}").contains("can change its users"), "{rejection:?}");
    }
    for (steady, action, passing) in [
        (Phase::Following, Action::Switch, Phase::Switching),
        (Phase::Primary, Action::SwitchBack, Phase::Returning),
    ] {
        wait_for_acknowledged(&load, load.acknowledged() + WRITES_PER_PHASE, "before a switch")
            .await?;
        round.inject_in(steady).await?;
        has_returned = round.switch(action, passing).await?;
    }
    wait_for_acknowledged(&load, load.acknowledged() + WRITES_PER_PHASE, "at the end").await?;
    let (evidence, errors) = (traffic.finish().await?, load.take_errors());
    println!("  {} operations, {} failed calls", evidence.keys.operations.len(), errors.len());
    ensure!(has_faults || errors.is_empty(), "calls have failed: {errors:?}");
    let equal = if has_returned { &sites[..] } else { &sites[ENGRAM] };
    let difference = judge::check_agreement(equal, evidence.last_revision).await?;
    let findings = Vec::from_iter(judge::findings(evidence).into_iter().chain(difference));
    ensure!(findings.is_empty(), "{findings:#?}");
    Ok(())
}

struct MoveRound {
    rig: MoveRig,
    /// Whether the release of etcd needs a forced switch, because it has users.
    is_old: bool,
    random: ChaCha8Rng,
    has_faults: bool,
}

impl MoveRound {
    /// Switches despite a fault in the middle. Returns false if etcd has diverged.
    async fn switch(&mut self, action: Action, passing: Phase) -> Result<bool> {
        let site = self.rig.sites[self.random.random_range(ENGRAM)].clone();
        let force = self.is_old;
        let is_up =
            async || command(&site, Action::Status, false).await.map_err(|error| error.to_string());
        until("the member", STEP_TIMEOUT, is_up).await?;
        let (first, injected) =
            tokio::join!(command(&site, action, force), self.inject_in(passing));
        injected?;
        match first {
            Ok(response) => println!("  {action:?}: writes waited {} ms", response.pause_us / 1000),
            Err(error) if self.has_faults => println!("  {error}"),
            Err(error) => return Err(error),
        }
        until("the switch", STEP_TIMEOUT, async || match command(&site, action, force).await {
            Ok(_) => Ok(true),
            Err(error)
                if action == Action::SwitchBack && error.to_string().contains("have diverged") =>
            {
                println!("  no way back: {error}");
                Ok(false)
            }
            Err(error) => Err(error.to_string()),
        })
        .await
    }

    /// Injects a fault as soon as the cluster is in a phase, or after some seconds, and heals it.
    async fn inject_in(&mut self, phase: Phase) -> Result<()> {
        if !self.has_faults {
            return Ok(());
        }
        let reached = tokio::time::timeout(Duration::from_secs(8), async {
            let read_phase = async || {
                Some(command(&self.rig.sites[0], Action::Status, false).await.ok()?.state?.phase())
            };
            while read_phase().await != Some(phase) {
                pause(Duration::from_millis(2)).await;
            }
        });
        let when = if reached.await.is_ok() { "in" } else { "around" };
        let (own, theirs) = (self.random.random_range(ENGRAM), self.random.random_range(ETCD));
        let (killed, cut) = match self.random.random_range(0..6) {
            0 | 1 => (Some(own), None),
            2 => (Some(theirs), None),
            3 | 4 => (None, Some(Cut::Silent(own))),
            _ => (None, Some(Cut::PortSilent(theirs))),
        };
        println!("  {when} {phase:?}: kill {killed:?}, partition {cut:?}");
        killed.map(|at| self.rig.members[at].kill()).transpose()?;
        self.rig.proxies.cut_off(cut);
        pause(Duration::from_millis(self.random.random_range(500..4000))).await;
        self.rig.proxies.cut_off(None);
        killed.map_or(Ok(()), |at| self.rig.start_member(at))
    }
}
