//! Keeps the controllers of each API server running, with leader election.

use anyhow::Result;

use super::draw::Feature;
use super::finding::Finding;
use super::round::{Phase, Round, SERVERS};
use crate::pause;
use crate::process::{self, Process};
use crate::sides::{Api, TOKEN, write_kubeconfig};

/// The faults of the controllers.
pub(super) const FEATURES: &[Feature] = &[];

/// Starts the controllers, and restarts those that exit, until the round stops.
pub(super) async fn run(round: &Round) -> Result<()> {
    let mut running = (0..SERVERS).map(|at| start(round, at)).collect::<Result<Vec<_>>>()?;
    while round.phase() < Phase::Stopping {
        pause::pause(pause::POLL * 10).await;
        for (server, process) in running.iter_mut().enumerate() {
            let Some(ended) = process.ended() else { continue };
            if !["the leadership was lost", "leaderelection lost"]
                .iter()
                .any(|it| ended.contains(it))
            {
                round.report(Finding::new("process", ended));
            }
            round.note(&format!("the controllers of server {server} exited"));
            *process = start(round, server)?;
        }
    }
    Ok(())
}

fn start(round: &Round, server: usize) -> Result<Process> {
    let name = format!("controllers-{server}");
    let file = format!("{name}.kubeconfig");
    let kubeconfig = write_kubeconfig(&round.folder, &file, round.ports[server], TOKEN)?;
    let (program, first) = match round.api {
        Api::Engram => (round.programs.engram.clone(), "controllers"),
        Api::Upstream => (round.programs.peer("kube-controller-manager"), "--secure-port=0"),
    };
    let kubeconfig = format!("--kubeconfig={}", kubeconfig.display());
    let arguments = [first, &kubeconfig, "--leader-elect=true"].map(str::to_owned);
    process::start(&name, &program, &arguments, &round.folder)
}
