//! Power cuts on three members with real file systems, aimed at each activity that writes files.
//!
//! Every cut is followed by the checks of a drill. A cut that misses its activity is repeated with
//! another delay. Last, syncs are left out on purpose, and the same cuts must expose each of them.
//!
//! Must not know: how a disk loses data.

mod activity;
mod cut;
mod evidence;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::cluster::{ClusterSetup, DrillCluster};
use super::{DrillRun, under_load};
use crate::process::{Member, Programs, ServerKind};
use crate::rounds::client::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, Summary};
pub use activity::Activity;
use cut::{Aim, NotRecovered, PowerCut, Victim};

/// The cuts that may miss an activity before the case is reported as not run.
const ATTEMPTS_MAX: u32 = 8;
/// The pause of each client between two operations, which leaves the members some CPU time.
const CLIENT_PAUSE: Duration = Duration::from_millis(5);

/// The options of the suite.
#[derive(Debug, clap::Args)]
pub struct PowerLossArguments {
    /// The seed of the delays and the load.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How often each case is repeated.
    #[arg(long, default_value_t = 1)]
    rounds: u64,
    /// Only these activities, separated by commas.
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
        format!("--rounds {}{}", self.rounds, if self.etcd { " --etcd" } else { "" })
    }

    fn selects(&self, activity: Activity) -> bool {
        self.only.is_empty() || self.only.contains(&activity)
    }
}

/// A sync that is left out on purpose, and the cut that must expose it.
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

/// Runs the suite. Each activity gets a fresh cluster below `folder`, which bounds the memory.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    arguments: &PowerLossArguments,
) -> Result<Summary> {
    let kind = if arguments.etcd { ServerKind::Etcd } else { ServerKind::Engram };
    let mut random = ChaCha8Rng::seed_from_u64(arguments.seed);
    let mut summary = Summary::default();
    let activities = <Activity as clap::ValueEnum>::value_variants();
    for round in 0..arguments.rounds {
        for &activity in activities.iter().filter(|activity| arguments.selects(**activity)) {
            let folder = folder.join(format!("{activity:?}-{round}"));
            let cluster = start_cluster(programs, kind, &folder, |_| Ok(())).await?;
            let mut run = DrillRun::new(cluster, arguments.seed);
            (run.summary, run.client_pause) = (summary, CLIENT_PAUSE);
            for &victim in activity.victims() {
                cut_during(&mut run, activity, victim, &mut random).await?;
            }
            let after = PowerCut { activity, victim: Victim::All, delay: None };
            drill(&mut run, after, &mut random).await?;
            summary = run.summary;
        }
    }
    for missing in MISSING_SYNCS.iter().filter(|it| it.kind == kind) {
        if arguments.selects(missing.activity) {
            let folder = folder.join(format!("{:?}-planted", missing.activity));
            let cluster = start_cluster(programs, kind, &folder, missing.plant).await?;
            let finding = expose(cluster, missing.activity, arguments.seed, &mut random).await?;
            let count = if finding.is_some() { &mut summary.passed } else { &mut summary.failed };
            *count += 1;
            match finding {
                Some(finding) => println!("planted ({}) ok, caught: {finding}", missing.name),
                None => println!("planted ({}) FAILED, not caught", missing.name),
            }
        }
    }
    Ok(summary)
}

async fn start_cluster(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    plant: fn(&mut Member) -> Result<()>,
) -> Result<DrillCluster> {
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
        ServerKind::Etcd => programs.peer("etcd"),
        ServerKind::Engram => programs.engram.clone(),
    };
    std::fs::create_dir_all(folder)?;
    let setup = ClusterSetup { program, kind, prepare: Box::new(prepare) };
    DrillCluster::start_with(setup, folder).await
}

/// Cuts the power until a cut falls into the activity.
async fn cut_during(
    run: &mut DrillRun,
    activity: Activity,
    victim: Victim,
    random: &mut ChaCha8Rng,
) -> Result<()> {
    let mut delay = activity.typical_duration().mul_f64(random.random());
    for _ in 0..ATTEMPTS_MAX {
        delay = match drill(run, PowerCut { activity, victim, delay: Some(delay) }, random).await? {
            Aim::Hit => return Ok(()),
            Aim::Early => delay * 2 + Duration::from_millis(1),
            Aim::Late => delay / 3,
        };
    }
    println!("NOT RUN: power cut of {victim} during {activity}: {ATTEMPTS_MAX} cuts missed it");
    Ok(())
}

/// Runs one cut as a drill.
async fn drill(run: &mut DrillRun, cut: PowerCut, random: &mut ChaCha8Rng) -> Result<Aim> {
    let preparation = cut.activity.prepare(&run.cluster, random).await?;
    let mut aim = Aim::Late;
    let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
        let findings;
        (aim, findings) = cut.carry_out(cluster, preparation, load).await?;
        Ok(findings)
    };
    run.drill(&format!("({cut})"), RECOVERY_DEADLINE, action).await?;
    Ok(aim)
}

/// Cuts the power of all members right after the activity, and returns the first finding.
async fn expose(
    mut cluster: DrillCluster,
    activity: Activity,
    seed: u64,
    random: &mut ChaCha8Rng,
) -> Result<Option<String>> {
    let cut = PowerCut { activity, victim: Victim::All, delay: None };
    let preparation = activity.prepare(&cluster, random).await?;
    // A freeze syncs everything, so the members lose only what they write during the drill.
    for member in cluster.members_mut() {
        member.disk()?.freeze()?;
        member.disk()?.thaw()?;
    }
    let load = Arc::new(RoundLoad::new(seed, 0).with_pauses(CLIENT_PAUSE));
    let action = async |cluster: &mut DrillCluster, load: &RoundLoad| {
        Ok(cut.carry_out(cluster, preparation, load).await?.1)
    };
    match under_load(&mut cluster, load, &mut Summary::default(), action).await {
        Ok((findings, _)) => Ok(findings.into_iter().next()),
        Err(error) if error.is::<NotRecovered>() => {
            let cause = error.root_cause().to_string();
            Ok(Some(format!("{error}: {}", cause.lines().last().unwrap_or_default())))
        }
        Err(error) => Err(error),
    }
}
