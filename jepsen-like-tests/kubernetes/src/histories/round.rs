//! The state that all actors of a round share: its draw, its clock, the store's history so far, and
//! its results.
//!
//! Invariant: the actors are futures of one task on the main thread, so they may start processes,
//! and no borrow is held across an `await`.
//!
//! Must not know: the actors.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use tokio::sync::watch;

use super::draw::Draw;
use super::finding::{Counts, Finding};
use super::perturb::Perturber;
use super::store::StoreHistory;
use crate::client::Client;
use crate::pause;
use crate::process::{Programs, free_ports};
use crate::sides::{Api, TOKEN};

/// The number of API servers.
pub(super) const SERVERS: usize = 3;

/// The phases of a round, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The cluster starts, and the workloads create the objects that they need.
    Preparing,
    /// The workloads run under faults.
    Faults,
    /// All faults are healed, the workloads finish, and the cluster must converge.
    Settling,
    /// The controllers stop, while the API servers still run.
    Stopping,
}

/// One run of one seed.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) programs: Programs,
    /// The folder for all files and logs. It is kept if the round fails.
    pub(super) folder: PathBuf,
    /// Whether the round runs Engram, or Kubernetes on etcd.
    pub(super) api: Api,
    pub(super) draw: Draw,
    /// The HTTPS ports of the API servers, which stay the same across restarts.
    pub(super) ports: Vec<u16>,
    /// The history that has been read so far. It lags during faults.
    pub(super) store: RefCell<StoreHistory>,
    pub(super) counts: Counts,
    /// The state of the controllers' proxies, with their log of writes.
    pub(super) perturber: Arc<Perturber>,
    clients: Vec<Client>,
    findings: RefCell<Vec<Finding>>,
    journal: RefCell<Vec<String>>,
    phase: watch::Sender<Phase>,
    began: Instant,
}

impl Round {
    /// Allocates the ports, and starts the clock.
    pub(super) fn new(programs: &Programs, folder: PathBuf, api: Api, draw: Draw) -> Result<Self> {
        let ports = free_ports(SERVERS)?;
        Ok(Self {
            programs: programs.clone(),
            folder,
            api,
            perturber: Arc::new(Perturber::new(&draw)),
            draw,
            clients: ports.iter().map(|&port| Client::new(port, TOKEN)).collect::<Result<_>>()?,
            ports,
            store: RefCell::default(),
            counts: Counts::default(),
            findings: RefCell::default(),
            journal: RefCell::default(),
            phase: watch::Sender::new(Phase::Preparing),
            began: Instant::now(),
        })
    }

    /// Returns the time since the round began.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns an administrator's client of an API server, with a connection of its own.
    pub(super) fn client(&self, server: usize) -> Client {
        self.clients[server].another()
    }

    /// Returns the current phase.
    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Begins a phase.
    pub(super) fn enter(&self, phase: Phase) {
        self.note(&format!("phase {phase:?}"));
        self.phase.send_replace(phase);
    }

    /// Waits until a phase has begun.
    pub(super) async fn wait_for(&self, phase: Phase) {
        drop(self.phase.subscribe().wait_for(|current| *current >= phase).await);
    }

    /// Pauses for `time`, or until the faults end. Returns false once they have ended.
    pub(super) async fn rest(&self, time: Duration) -> bool {
        tokio::select! {
            () = pause::pause(time) => self.phase() < Phase::Settling,
            () = self.wait_for(Phase::Settling) => false,
        }
    }

    /// Adds a line to the journal of the round, with the time and the last known revision.
    pub(super) fn note(&self, event: &str) {
        let revision = self.store.borrow().last_revision();
        let line = format!("{:8.3} s, revision {revision}: {event}", self.now().as_secs_f64());
        self.journal.borrow_mut().push(line);
    }

    /// Returns the lines of the journal.
    pub(super) fn journal(&self) -> String {
        self.journal.borrow().join("\n")
    }

    /// Reports a violation that an actor saw itself, such as the exit of a process.
    pub(super) fn report(&self, finding: Finding) {
        self.findings.borrow_mut().push(finding);
    }

    /// Removes and returns the reported violations.
    pub(super) fn take_findings(&self) -> Vec<Finding> {
        self.findings.take()
    }
}
