//! Tests combinations (cells) of Engram and upstream control plane components.
//!
//! Invariant: a cell passes if a Deployment can be created, becomes ready, is scaled, updated and
//! rolled back with kubectl, and leaves nothing behind when deleted.
//!
//! Must not know: how the components work.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::process::Command;

use crate::process::Programs;
use crate::sides::{Accounts, Api, Side, Store};
use crate::workload::Deployment;

/// The timeout for each step of the Deployment's lifecycle.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The controllers and scheduler to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControllerChoice {
    /// kube-controller-manager and kube-scheduler, with Engram's simulated nodes.
    Upstream,
    /// The upstream components, limited to their own RBAC permissions.
    Restricted,
    /// Engram's controllers and scheduler.
    Engram,
}

/// One combination of API server, store and controllers.
#[derive(Debug, Clone, Copy)]
pub struct Cell {
    /// A description of the combination.
    pub name: &'static str,
    /// The API server.
    pub api: Api,
    /// The store behind the API server.
    pub store: Store,
    /// The controllers and scheduler.
    pub controllers: ControllerChoice,
}

/// All combinations to test.
pub const CELLS: &[Cell] = &[
    Cell {
        name: "Engram's API server, store and controllers",
        api: Api::Engram,
        store: Store::Engram,
        controllers: ControllerChoice::Engram,
    },
    Cell {
        name: "Engram's API server and controllers on etcd",
        api: Api::Engram,
        store: Store::Etcd,
        controllers: ControllerChoice::Engram,
    },
    Cell {
        name: "kube-apiserver on etcd, Engram's controllers",
        api: Api::Upstream,
        store: Store::Etcd,
        controllers: ControllerChoice::Engram,
    },
    Cell {
        name: "Engram's API server and store, kube-controller-manager and kube-scheduler",
        api: Api::Engram,
        store: Store::Engram,
        controllers: ControllerChoice::Upstream,
    },
    Cell {
        name: "Engram with Node,RBAC, upstream controllers with their own accounts",
        api: Api::Engram,
        store: Store::Engram,
        controllers: ControllerChoice::Restricted,
    },
    Cell {
        name: "kube-apiserver on Engram's store, Engram's controllers",
        api: Api::Upstream,
        store: Store::Engram,
        controllers: ControllerChoice::Engram,
    },
];

/// Starts the chosen controllers on a side, with `nodes` simulated nodes.
pub fn start_controllers(
    side: &mut Side,
    programs: &Programs,
    controllers: ControllerChoice,
    nodes: usize,
) -> Result<()> {
    let nodes = format!("--sim-nodes={nodes}");
    match controllers {
        ControllerChoice::Engram => side.start_engram_controllers(programs, &[&nodes]),
        ControllerChoice::Upstream | ControllerChoice::Restricted => {
            let accounts = match controllers {
                ControllerChoice::Restricted => Accounts::Own,
                _ => Accounts::Admin,
            };
            side.start_upstream_controllers(programs, accounts)?;
            side.start_engram_controllers(programs, &["--controllers=simulated-nodes", &nodes])
        }
    }
}

/// The number of simulated nodes in each cell.
const NODES: usize = 3;

/// Runs one cell and returns the duration of each step.
pub async fn run(programs: &Programs, folder: &Path, cell: &Cell) -> Result<String> {
    let flags: &[&str] = match cell.controllers {
        ControllerChoice::Restricted => &["--authorization-mode=Node,RBAC"],
        _ => &[],
    };
    let mut side = Side::start(programs, folder, "cell", cell.api, cell.store, flags).await?;
    start_controllers(&mut side, programs, cell.controllers, NODES)?;
    let walked = walk(programs, &side).await.with_context(|| side.logs())?;
    expect_rights(&side)?;
    Ok(walked)
}

/// Fails if a log shows that a component was denied a permission that it has in Kubernetes.
fn expect_rights(side: &Side) -> Result<()> {
    for process in &side.processes {
        let log = std::fs::read(process.log())?;
        let log = String::from_utf8_lossy(&log);
        if let Some(line) = log.lines().find(|line| line.contains("is forbidden: User ")) {
            bail!("{}: {line}", process.name());
        }
    }
    Ok(())
}

async fn walk(programs: &Programs, side: &Side) -> Result<String> {
    let web = Deployment::new(&side.client, "web", STEP_TIMEOUT);
    let mut steps = Vec::new();
    let mut began = Instant::now();
    let mut done = |name: &str| {
        steps.push(format!("{name} {} ms", began.elapsed().as_millis()));
        began = Instant::now();
    };
    web.create(3, "demo:1").await?;
    web.settled(3).await.context("create")?;
    done("create");
    web.scale(5).await?;
    web.settled(5).await.context("scale")?;
    done("scale");
    web.set_image("demo:2").await?;
    web.settled(5).await.context("set image")?;
    expect_image(&web, "demo:2").await?;
    done("roll");
    kubectl(programs, side, &["rollout", "undo", "deployment/web"]).await?;
    web.settled(5).await.context("undo")?;
    expect_image(&web, "demo:1").await?;
    done("undo");
    web.delete().await?;
    web.gone().await.context("delete")?;
    done("delete");
    Ok(steps.join(", "))
}

async fn expect_image(web: &Deployment<'_>, image: &str) -> Result<()> {
    for pod in web.pods().await? {
        let seen = &pod["spec"]["containers"][0]["image"];
        let leaves = pod["metadata"].get("deletionTimestamp").is_some();
        if seen != image && !leaves {
            bail!("{} runs {seen}, not {image}", pod["metadata"]["name"]);
        }
    }
    Ok(())
}

/// Runs a kubectl command against a side.
///
/// *Errors*: kubectl failed; the message includes its standard error.
pub async fn kubectl(programs: &Programs, side: &Side, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(programs.peer("kubectl"));
    command.args(arguments).env("KUBECONFIG", &side.kubeconfig).env("HOME", &side.folder);
    let output = command.kill_on_drop(true).output().await.context("starting kubectl")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        bail!("kubectl {}: {stderr}", arguments.join(" "));
    }
    Ok(())
}
