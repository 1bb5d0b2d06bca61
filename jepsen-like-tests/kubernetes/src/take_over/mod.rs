//! The take-over suite: Engram takes over a cluster that Kubernetes has filled, changes every
//! object, and hands the cluster back.
//!
//! Invariant: the suite passes only if each control plane serves what the other one stored, in
//! every served version, and its controllers replace nothing that the other one's created.

mod contents;
mod control_plane;
mod inventory;

use anyhow::{Context, Result};

use crate::process::Programs;
use crate::sides::Api;
use control_plane::ControlPlane;
use inventory::{Inventory, Tolerance};

/// Runs the suite and prints each check. With `Api::Upstream` as the successor, Kubernetes takes
/// over from itself, which shows that the checks demand no more than it does.
///
/// *Errors*: a check failed.
pub async fn run(programs: &Programs, successor: Api, is_oldest: bool) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let peers = rig::cache()?.join("oldest-kubernetes/bin");
    let oldest = Programs { engram: programs.engram.clone(), peers };
    let original = if is_oldest { &oldest } else { programs };
    let mut cluster = ControlPlane::start(original, folder.path()).await?;
    let mut checks = Checks { is_oldest, ..Checks::default() };
    if let Err(error) = move_and_return(&mut cluster, programs, successor, &mut checks).await {
        checks.record("the suite runs to its end", Err(error.context(cluster.logs())));
    }
    if checks.failed > 0 {
        println!("the logs and the data are in {}", folder.keep().display());
    }
    let again = format!("engram-kubernetes take-over{}", if is_oldest { " --oldest" } else { "" });
    rig::finish("take-over", checks.passed, checks.failed, &again)
}

async fn move_and_return<'a>(
    cluster: &mut ControlPlane<'a>,
    programs: &'a Programs,
    successor: Api,
    checks: &mut Checks,
) -> Result<()> {
    contents::install_projects(cluster).await.context("installing the projects")?;
    let token = contents::fill(cluster, "first", checks).await.context("filling the cluster")?;

    let original = std::mem::replace(&mut cluster.programs, programs);
    hand_over(cluster, successor, "take-over", checks).await?;
    contents::check_behaviour(cluster, "first", &token, checks).await;
    let token = contents::fill(cluster, "second", checks).await.context("adding to the cluster")?;

    cluster.programs = original;
    hand_over(cluster, Api::Upstream, "hand-back", checks).await?;
    contents::check_behaviour(cluster, "second", &token, checks).await;
    Ok(())
}

/// Replaces the store, the API server and the controllers, and then changes every object.
async fn hand_over(
    cluster: &mut ControlPlane<'_>,
    successor: Api,
    phase: &str,
    checks: &mut Checks,
) -> Result<()> {
    Inventory::read_when_stable(cluster.client()).await?;
    cluster.stop_controllers();
    let mut before = Inventory::read(cluster.client()).await?;
    before.spans_releases = checks.is_oldest;
    println!("{phase}: {}", before.summary());

    cluster.replace_store_and_api_server(successor).await?;
    let served = Inventory::read(cluster.client()).await?;
    let outcome = before.compare(&served, Tolerance::None);
    checks.record("the API server serves every object unchanged", outcome);

    cluster.start_controllers(successor)?;
    contents::wait_for_controllers(cluster).await?;
    let reconciled = Inventory::read_when_stable(cluster.client()).await?;
    let outcome = before.compare(&reconciled, Tolerance::Rewrites);
    checks.record("the controllers replace and change nothing", outcome);

    let label = format!("changed-at-{phase}");
    let outcome = reconciled.label_every_object(cluster.client(), &label).await;
    checks.record("every object accepts a new label", outcome);
    let changed = Inventory::read_when_stable(cluster.client()).await?;
    let outcome = before.compare(&changed, Tolerance::Label(&label));
    checks.record("only the label has changed", outcome);
    checks.record("every Secret is encrypted in the store", cluster.check_encryption().await);
    Ok(())
}

/// Counts the checks. A failed check does not stop the later ones.
#[derive(Debug, Default)]
struct Checks {
    /// Whether the cluster comes from the oldest supported release.
    is_oldest: bool,
    passed: u64,
    failed: u64,
}

impl Checks {
    fn record(&mut self, claim: &str, outcome: Result<()>) {
        match outcome {
            Ok(()) => {
                self.passed += 1;
                println!("  ok: {claim}");
            }
            Err(error) => {
                self.failed += 1;
                println!("  FAILED: {claim}: {error:#}");
            }
        }
    }
}
