//! Power cuts on three members with real file systems, timed to interrupt each activity that writes
//! files.
//!
//! Every cut is followed by the checks of a drill. A cut that misses its activity is repeated with
//! another delay. Finally, syncs are deliberately skipped, and the same cuts must detect each
//! missing sync.
//!
//! Must not know: how a disk loses data.

mod activity;
mod commands;
mod cut;
mod evidence;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::cluster::{ClusterSetup, DrillCluster};
use super::{DrillRun, run_under_load};
use crate::process::{Member, Programs, ServerKind};
use crate::rounds::load::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, Summary};
pub use activity::Activity;
use cut::{Aim, NotRecovered, PowerCut, Victim};

/// The number of power cuts that may miss an activity before the case is reported as not run.
const ATTEMPTS_MAX: u32 = 8;
/// The pause of each client between two operations, which leaves the members some CPU time.
const CLIENT_PAUSE: Duration = Duration::from_millis(5);

/// The options of the power-loss suite.
#[derive(Debug, clap::Args)]
pub struct PowerLossArguments {
    /// The seed of the delays and the load.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How often each case is repeated.
    #[arg(long, default_value_t = 1)]
    rounds: u64,
    /// Run only these activities, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Activity>,
    /// Test etcd instead of Engram.
    #[arg(long)]
    etcd: bool,
}

impl PowerLossArguments {
    /// Returns the flags that repeat the run, without the seed.
    #[must_use]
    pub fn flags(&self) -> String {
        let only = self.only.iter().filter_map(clap::ValueEnum::to_possible_value);
        let mut flags = vec![format!("--rounds {}", self.rounds)];
        flags.extend(only.map(|activity| format!("--only {}", activity.get_name())));
        flags.extend(self.etcd.then(|| "--etcd".to_owned()));
        flags.join(" ")
    }

    fn selects(&self, activity: Activity) -> bool {
        // etcd 3.7.3 can panic with "member unknown" after a cut during its first start.
        let is_default = !(self.etcd && activity == Activity::Join);
        self.only.contains(&activity) || (self.only.is_empty() && is_default)
    }
}

/// A sync that is deliberately skipped, and the activity after which a power cut must detect the
/// loss.
struct MissingSync {
    name: &'static str,
    kind: ServerKind,
    plant: fn(&mut Member) -> Result<()>,
    activity: Activity,
}

const MISSING_SYNCS: [MissingSync; 4] = [
    MissingSync {
        name: "the log is not synced",
        kind: ServerKind::Engram,
        plant: |member| member.skip_syncs("SKIP_FDATASYNC", "/member/raft/"),
        activity: Activity::Writes,
    },
    MissingSync {
        name: "flushed tables are not synced",
        kind: ServerKind::Engram,
        plant: |member| member.skip_syncs("SKIP_FDATASYNC", ".sst"),
        activity: Activity::Flush,
    },
    MissingSync {
        name: "a received snapshot is not synced",
        kind: ServerKind::Engram,
        plant: |member| member.skip_syncs("SKIP_FSYNC", "/state/receiving/"),
        activity: Activity::SnapshotInstall,
    },
    MissingSync {
        name: "etcd runs with --unsafe-no-fsync",
        kind: ServerKind::Etcd,
        plant: |member| {
            member.add_argument("--unsafe-no-fsync".to_owned());
            Ok(())
        },
        activity: Activity::Writes,
    },
];

/// Runs the suite, with its files below `folder`.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    arguments: &PowerLossArguments,
) -> Result<Summary> {
    let kind = if arguments.etcd { ServerKind::Etcd } else { ServerKind::Engram };
    let (seed, random) = (arguments.seed, ChaCha8Rng::seed_from_u64(arguments.seed));
    let mut clusters = ClusterSource { programs, folder, kind, started: 0 };
    let drills = DrillRun::new(clusters.start(|_| Ok(())).await?, seed);
    let mut run = PowerLossRun { clusters, drills, random };
    run.drills.client_pause = CLIENT_PAUSE;
    let activities = <Activity as clap::ValueEnum>::value_variants();
    for &activity in (0..arguments.rounds).flat_map(|_| activities) {
        if arguments.selects(activity) {
            for &victim in activity.victims() {
                run.cut_during(activity, victim).await?;
            }
            run.drill(PowerCut { activity, victim: Victim::All, delay: None }).await?;
            // A fresh cluster for each activity bounds the memory that the disks take.
            run.drills.cluster = run.clusters.start(|_| Ok(())).await?;
        }
    }
    for missing in &MISSING_SYNCS {
        if missing.kind == kind && arguments.selects(missing.activity) {
            let finding = run.expose(missing).await?.context("no check noticed it");
            run.record(&format!("planted: {}", missing.name), finding);
        }
    }
    if kind == ServerKind::Engram && arguments.selects(Activity::Writes) {
        for (name, result) in commands::run(programs, &folder.join("commands")).await? {
            run.record(&name, result.map(|()| "nothing was lost".to_owned()));
        }
    }
    Ok(run.drills.summary)
}

/// Starts clusters in which each member has its own simulated disk.
struct ClusterSource<'a> {
    programs: &'a Programs,
    folder: &'a Path,
    kind: ServerKind,
    started: u32,
}

impl ClusterSource<'_> {
    async fn start(&mut self, plant: fn(&mut Member) -> Result<()>) -> Result<DrillCluster> {
        let kind = self.kind;
        let prepare = move |member: &mut Member| {
            // The cluster must accept a voter that never starts, also right after a restart.
            member.add_argument("--strict-reconfig-check=false".to_owned());
            if kind == ServerKind::Etcd {
                member.add_argument("--snapshot-catchup-entries=50".to_owned());
            }
            member.attach_disk()?;
            plant(member)
        };
        let program = match kind {
            ServerKind::Etcd => self.programs.peer("etcd"),
            ServerKind::Engram => self.programs.engram.clone(),
        };
        self.started += 1;
        let folder = self.folder.join(format!("cluster-{}", self.started));
        let setup = ClusterSetup { program, kind, prepare: Box::new(prepare) };
        DrillCluster::start_with(setup, &folder).await
    }
}

/// The state that the power-loss suite keeps from one power cut to the next.
struct PowerLossRun<'a> {
    clusters: ClusterSource<'a>,
    drills: DrillRun,
    random: ChaCha8Rng,
}

impl PowerLossRun<'_> {
    /// Repeats power cuts with adjusted delays until one interrupts the activity.
    async fn cut_during(&mut self, activity: Activity, victim: Victim) -> Result<()> {
        let mut delay = activity.typical_duration().mul_f64(self.random.random());
        if (activity, self.clusters.kind) == (Activity::Flush, ServerKind::Etcd) {
            // Cut immediately, because etcd's database commit, which runs every 100 ms, takes only
            // about a millisecond.
            delay = Duration::ZERO;
        }
        for _ in 0..ATTEMPTS_MAX {
            delay = match self.drill(PowerCut { activity, victim, delay: Some(delay) }).await? {
                Aim::Hit => return Ok(()),
                Aim::Early => delay * 2 + Duration::from_millis(1),
                Aim::Late => delay / 3,
            };
        }
        println!("NOT RUN: power cut of {victim} during {activity}: every cut missed it");
        Ok(())
    }

    /// Runs one power cut as a drill and returns whether it hit the activity.
    async fn drill(&mut self, cut: PowerCut) -> Result<Aim> {
        if self.clusters.kind == ServerKind::Etcd && cut.activity.needs_follower() {
            // Use a fresh cluster, because after sending a snapshot etcd keeps its whole log for 30
            // s and sends no other snapshot.
            self.drills.cluster = self.clusters.start(|_| Ok(())).await?;
        }
        let preparation = cut.activity.prepare(&self.drills.cluster, &mut self.random).await?;
        let mut aim = Aim::Late;
        let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            let findings;
            (aim, findings) = cut.carry_out(cluster, preparation, load).await?;
            Ok(findings)
        };
        self.drills.drill(&format!("({cut})"), RECOVERY_DEADLINE, action).await?;
        Ok(aim)
    }

    /// Injects a missing sync, cuts the power of all members right after the activity, and returns
    /// a finding if the loss is detected.
    async fn expose(&mut self, missing: &MissingSync) -> Result<Option<String>> {
        let mut cluster = self.clusters.start(missing.plant).await?;
        let cut = PowerCut { activity: missing.activity, victim: Victim::All, delay: None };
        let preparation = cut.activity.prepare(&cluster, &mut self.random).await?;
        // A freeze syncs everything, so the members lose only what they write during the drill.
        for member in cluster.members_mut() {
            member.disk()?.freeze()?;
            member.disk()?.thaw()?;
        }
        let load = Arc::new(RoundLoad::new(self.drills.seed, 0).with_pauses(CLIENT_PAUSE));
        let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
            Ok(cut.carry_out(cluster, preparation, load).await?.1)
        };
        match run_under_load(&mut cluster, load, &mut Summary::default(), action).await {
            // Report the last finding. The checks of client operations come last and identify a
            // lost write most directly.
            Ok((mut findings, _)) => Ok(findings.pop()),
            Err(error) if error.is::<NotRecovered>() => {
                let cause = error.root_cause().to_string();
                Ok(Some(format!("{error}: {}", cause.lines().last().unwrap_or_default())))
            }
            Err(error) => Err(error),
        }
    }

    /// Prints and counts the result of a case that is not a drill.
    fn record(&mut self, name: &str, result: Result<String>) {
        self.drills.summary.passed += u64::from(result.is_ok());
        self.drills.summary.failed += u64::from(result.is_err());
        match result {
            Ok(detail) => println!("case ({name}) ok: {detail}"),
            Err(error) => println!("case ({name}) FAILED: {error:#}"),
        }
    }
}
