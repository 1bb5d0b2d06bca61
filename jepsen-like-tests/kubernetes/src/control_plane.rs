//! Runs the unmodified kube-apiserver, kube-controller-manager and kube-scheduler on a three-member
//! store, and kills the store's leader halfway through.
//!
//! Invariants: the same scenario runs on etcd first; an error line that a component logs only on
//! Engram (compared by source location and text, with variable parts masked) fails the run. Every
//! acknowledged write is present at the end, byte for byte.
//!
//! Must not know: how either store works.

pub(crate) mod error_lines;
mod steps;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::cluster::{ApiCluster, MEMBERS};
use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};
use crate::swap::{ControllerChoice, start_controllers};
use crate::walk::{WalkOutcome, note};
use crate::workload::{Deployment, get};
use steps::Maps;

/// The workload sizes and flags of the control plane scenario.
#[derive(Debug, Clone)]
pub struct ControlPlanePlan {
    /// The number of ConfigMaps to create. The leader is killed when half of them are acknowledged.
    pub maps: usize,
    /// The number of replicas of the Deployment that is created meanwhile.
    pub replicas: usize,
    /// Extra flags for kube-apiserver.
    pub flags: Vec<String>,
}

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of pods per simulated node. A node's limit is 110.
const PODS_PER_NODE: usize = 100;
/// The number of objects per list page.
const PAGE: usize = 100;

/// Runs the scenario on etcd, then on Engram.
///
/// *Errors*: a step did not complete.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    plan: &ControlPlanePlan,
) -> Result<WalkOutcome> {
    let mut outcome = WalkOutcome::default();
    let mut known = error_lines::ErrorLines::default();
    for (name, store) in [("etcd", Store::Etcd), ("engram", Store::Engram)] {
        let began = Instant::now();
        let own = folder.join(name);
        std::fs::create_dir_all(&own)?;
        let steps = run_on_store(programs, &own, store, plan).await.context(name)?;
        let named = |list: Vec<String>| list.into_iter().map(move |it| format!("{name}: {it}"));
        outcome.passed.extend(named(steps.passed));
        outcome.failed.extend(named(steps.failed));
        let seen = error_lines::read(&own)?;
        let (seconds, kinds) = (began.elapsed().as_secs(), seen.lines.len());
        println!("{name}: {seconds} s, {kinds} kinds of error lines, by chance: {:?}", seen.chance);
        match store {
            Store::Etcd => known = seen,
            Store::Engram => check_error_lines(&known, &seen, &mut outcome),
        }
    }
    Ok(outcome)
}

fn check_error_lines(
    known: &error_lines::ErrorLines,
    seen: &error_lines::ErrorLines,
    outcome: &mut WalkOutcome,
) {
    let new: Vec<_> =
        seen.lines.iter().filter(|(line, _)| !known.lines.contains_key(*line)).collect();
    for (line, example) in &new {
        println!("only with Engram: {line}\n    {example}");
    }
    let text = format!("{} kinds of error lines that etcd does not cause", new.len());
    note(outcome, new.is_empty(), &text);
}

async fn run_on_store(
    programs: &Programs,
    folder: &Path,
    store: Store,
    plan: &ControlPlanePlan,
) -> Result<WalkOutcome> {
    // With RBAC enabled, the bootstrap also writes the default roles.
    let mut flags = vec!["--authorization-mode=RBAC"];
    flags.extend(plan.flags.iter().map(String::as_str));
    let mut cluster = ApiCluster::start(programs, folder, Api::Upstream, store, 1, &flags).await?;
    let nodes = plan.replicas / PODS_PER_NODE + 2;
    start_controllers(&mut cluster.sides[0], programs, ControllerChoice::Upstream, nodes)?;
    let outcome = walk(&mut cluster, programs, plan).await;
    outcome.with_context(|| cluster.sides.iter().map(Side::logs).collect::<Vec<_>>().join("\n"))
}

async fn walk(
    cluster: &mut ApiCluster,
    programs: &Programs,
    plan: &ControlPlanePlan,
) -> Result<WalkOutcome> {
    let mut outcome = WalkOutcome::default();
    let client = cluster.sides[0].client.another();
    steps::bootstrap(&client, &mut outcome).await?;
    let web = Deployment::new(&client, "web", WAIT_TIMEOUT);
    web.create(plan.replicas, "demo:1").await?;
    let killed = fill_and_kill(cluster, programs, plan, &mut outcome).await?;
    web.settled(plan.replicas).await.context("the Deployment's pods")?;
    steps::check_pods_bound(&client, plan.replicas, &mut outcome).await?;
    steps::check_no_data_loss(&client, plan.maps, &mut outcome).await?;
    cluster.restart(programs, killed)?;
    steps::pages(&client, programs, cluster, plan.maps, &mut outcome).await?;
    steps::progress(&client, &mut outcome).await?;
    steps::check_member_hashes(programs, cluster, &mut outcome).await?;
    web.scale(plan.replicas + 1).await?;
    web.settled(plan.replicas + 1).await.context("scaled after the member came back")?;
    web.delete().await?;
    web.gone().await.context("the Deployment's end")?;
    outcome.passed.push("nothing is left of the deleted Deployment".to_owned());
    steps::check_range_stream_used(cluster, &mut outcome).await?;
    for process in cluster.members.iter_mut().chain(&mut cluster.sides[0].processes) {
        let ended = process.ended();
        note(&mut outcome, ended.is_none(), &ended.unwrap_or(format!("{} runs", process.name())));
    }
    Ok(outcome)
}

/// Creates the ConfigMaps and kills the leader halfway through. Returns the killed member's index.
async fn fill_and_kill(
    cluster: &mut ApiCluster,
    programs: &Programs,
    plan: &ControlPlanePlan,
    outcome: &mut WalkOutcome,
) -> Result<usize> {
    let leader = cluster.leader(programs).await?;
    let created = Arc::new(AtomicUsize::new(0));
    let maps = Maps::fill(&cluster.sides[0].client, plan.maps, &created);
    let half = plan.maps / 2;
    pause::until("half of the ConfigMaps are there", WAIT_TIMEOUT, async || {
        match created.load(Ordering::Relaxed) {
            count if count >= half => Ok(()),
            count => Err(format!("{count} are")),
        }
    })
    .await?;
    cluster.members[leader].kill()?;
    let at = Instant::now();
    maps.done().await?;
    let took_ms = at.elapsed().as_millis();
    let text = format!(
        "member {leader} of {MEMBERS}, the leader, was killed; all {} ConfigMaps were acknowledged \
         {took_ms} ms later",
        plan.maps
    );
    outcome.passed.push(text);
    let version = get(&cluster.sides[0].client, "/version").await?;
    note(outcome, version["minor"] == "37", &format!("kube-apiserver {}", version["gitVersion"]));
    Ok(leader)
}
