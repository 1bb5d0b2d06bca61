//! The members and API servers of a round, and the links between them.
//!
//! Invariants: a process runs unless a fault holds it. Faults may overlap, so a process runs again
//! only once all of them have released it. Each API server has its own link to each member.
//!
//! Must not know: when faults happen.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rig::link::{Direction, Link, LinkAction, LinkSpeed};
use rig::member::loopback_url;
use rustix::process::Signal;
use serde_json::json;

use super::finding::Finding;
use super::round::{Round, SERVERS};
use crate::cluster::MEMBERS;
use crate::pause;
use crate::process::{Process, free_ports};
use crate::sides::{Api, Store, start_api, start_store_member};

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(250);

/// A member or an API server, by its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Member(usize),
    Server(usize),
}

/// The way in which a fault keeps a process from working.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    Kill,
    /// The process gets SIGTERM, and is killed at the release if it has not exited by then.
    Terminate,
    Pause,
}

#[derive(Debug, Default)]
struct Slot {
    process: Option<Process>,
    holds: Vec<Hold>,
}

/// The links of one API server, and the state that outlasts its process.
struct ApiServer {
    links: Vec<Arc<Link>>,
    /// Whether the links drop requests, and whether they drop responses.
    drops: Arc<[AtomicBool; 2]>,
    /// The number of changes of the settings that the next process will have.
    generation: Cell<u8>,
    is_starting: Cell<bool>,
}

/// Three members and three API servers.
pub(super) struct Cluster<'a> {
    round: &'a Round,
    /// The client and peer ports of the members.
    ports: Vec<(u16, u16)>,
    servers: Vec<ApiServer>,
    /// The members, and then the API servers.
    slots: RefCell<[Slot; MEMBERS + SERVERS]>,
}

impl<'a> Cluster<'a> {
    /// Starts all processes, and does not wait for them.
    pub(super) async fn start(round: &'a Round) -> Result<Self> {
        let ports = Vec::from_iter(free_ports(MEMBERS * 2)?.chunks(2).map(|it| (it[0], it[1])));
        let mut servers = Vec::new();
        for server in 0..SERVERS {
            let drops = Arc::<[AtomicBool; 2]>::default();
            let mut links = Vec::new();
            // Each server prefers another member.
            for (port, _) in ports.iter().cycle().skip(server).take(MEMBERS) {
                let drops = Arc::clone(&drops);
                let filter = move |direction, _: &[u8]| {
                    let drops = &drops[usize::from(direction == Direction::Response)];
                    match drops.load(Ordering::Relaxed) {
                        true => LinkAction::Freeze,
                        false => LinkAction::Forward,
                    }
                };
                links.push(Link::with_filter(*port, filter).await);
            }
            let is_starting = Cell::new(true);
            servers.push(ApiServer { links, drops, generation: Cell::new(0), is_starting });
        }
        let cluster = Self { round, ports, servers, slots: RefCell::default() };
        targets().try_for_each(|target| cluster.reconcile(target))?;
        Ok(cluster)
    }

    /// Returns the client ports of the members.
    pub(super) fn member_ports(&self) -> Vec<u16> {
        self.ports.iter().map(|ports| ports.0).collect()
    }

    /// Returns whether an API server has not been ready since its last start.
    pub(super) fn is_starting(&self, server: usize) -> bool {
        self.servers[server].is_starting.get()
    }

    /// Keeps a process from working until [`Self::release`].
    pub(super) fn hold(&self, target: Target, hold: Hold) -> Result<()> {
        self.round.note(&format!("{hold:?} {target:?}"));
        self.report_exit(target);
        let slot = &mut self.slots.borrow_mut()[index(target)];
        slot.holds.push(hold);
        let Some(process) = &slot.process else { return Ok(()) };
        match hold {
            Hold::Kill => slot.process = None,
            Hold::Terminate => process.signal(Signal::TERM)?,
            Hold::Pause => process.signal(Signal::STOP)?,
        }
        Ok(())
    }

    /// Ends one hold of a process.
    pub(super) fn release(&self, target: Target, hold: Hold) -> Result<()> {
        self.round.note(&format!("end of {hold:?} {target:?}"));
        {
            let slot = &mut self.slots.borrow_mut()[index(target)];
            let at = slot.holds.iter().position(|it| *it == hold).expect("the fault holds it");
            slot.holds.remove(at);
            if hold == Hold::Terminate {
                slot.process = None;
            }
        }
        self.reconcile(target)
    }

    /// Gives the next process of an API server a new encryption key, which it uses for writes.
    pub(super) fn change_settings(&self, server: usize) {
        self.servers[server].generation.update(|generation| generation.saturating_add(1));
    }

    /// Delays all traffic between an API server and the store, in each direction.
    pub(super) fn set_lag(&self, server: usize, delay: Duration) {
        self.round.note(&format!("server {server} lags by {delay:?}"));
        let speed = LinkSpeed { delay, jitter: delay / 4, ..LinkSpeed::LOCAL };
        self.servers[server].links.iter().for_each(|link| link.set_speed(speed));
    }

    /// Makes the links of an API server drop all data in these directions, without a reset.
    pub(super) fn set_drops(&self, server: usize, directions: &[Direction]) {
        self.round.note(&format!("the links of server {server} drop {directions:?}"));
        let all = [Direction::Request, Direction::Response];
        for (drops, direction) in self.servers[server].drops.iter().zip(all) {
            drops.store(directions.contains(&direction), Ordering::Relaxed);
        }
    }

    /// Resets all connections between an API server and the store.
    pub(super) fn cut(&self, server: usize) {
        self.round.note(&format!("the connections of server {server} are reset"));
        self.servers[server].links.iter().for_each(|link| link.cut());
    }

    /// Reports and restarts processes that exit, and notices when an API server becomes ready.
    /// Returns only on an error.
    pub(super) async fn supervise(&self) -> Result<!> {
        let clients = Vec::from_iter((0..SERVERS).map(|server| self.round.client(server)));
        loop {
            pause::pause(SUPERVISION_INTERVAL).await;
            for target in targets() {
                self.report_exit(target);
                self.reconcile(target)?;
            }
            for (server, client) in clients.iter().enumerate().filter(|it| self.is_starting(it.0)) {
                let timeout = SUPERVISION_INTERVAL * 8;
                let response = client.send_once("GET", "/readyz", &[], Bytes::new(), timeout);
                if response.await.is_ok_and(|response| response.status == 200) {
                    self.round.note(&format!("server {server} is ready"));
                    self.servers[server].is_starting.set(false);
                }
            }
        }
    }

    /// Forgets a process that has exited, and reports it unless it was told to.
    fn report_exit(&self, target: Target) {
        let slot = &mut self.slots.borrow_mut()[index(target)];
        let Some(ended) = slot.process.as_mut().and_then(Process::ended) else { return };
        slot.process = None;
        self.round.note(&format!("{target:?} exited"));
        if !slot.holds.contains(&Hold::Terminate) {
            // kube-apiserver exits if it cannot reach the store while it starts.
            let is_starting = matches!(target, Target::Server(server) if self.is_starting(server));
            let finding = Finding::new("process", ended);
            self.round.report(Finding { binds_kubernetes: !is_starting, ..finding });
        }
    }

    /// Starts or resumes a process that no fault holds.
    fn reconcile(&self, target: Target) -> Result<()> {
        let slot = &mut self.slots.borrow_mut()[index(target)];
        match &slot.process {
            Some(process) if !slot.holds.contains(&Hold::Pause) => process.signal(Signal::CONT)?,
            None if slot.holds.is_empty() => slot.process = Some(self.start_process(target)?),
            _ => {}
        }
        Ok(())
    }

    fn start_process(&self, target: Target) -> Result<Process> {
        let Round { programs, folder, api, ports, .. } = self.round;
        let server = match target {
            Target::Server(server) => server,
            Target::Member(member) => {
                let store = if *api == Api::Engram { Store::Engram } else { Store::Etcd };
                return start_store_member(programs, folder, store, &self.ports, member);
            }
        };
        let ApiServer { links, generation, is_starting, .. } = &self.servers[server];
        is_starting.set(true);
        let file = folder.join(format!("encryption-{server}.json"));
        std::fs::write(&file, format_encryption(generation.get()))?;
        let flags = [
            &format!("--encryption-provider-config={}", file.display()),
            "--disable-admission-plugins=ServiceAccount",
            "--storage-media-type=application/json",
            // The round compacts only the revisions that it has read.
            "--etcd-compaction-interval=0",
        ];
        let endpoints = Vec::from_iter(links.iter().map(|link| loopback_url(link.port)));
        start_api(programs, folder, *api, &endpoints.join(","), ports[server], &flags)
    }
}

fn targets() -> impl Iterator<Item = Target> {
    (0..MEMBERS).map(Target::Member).chain((0..SERVERS).map(Target::Server))
}

fn index(target: Target) -> usize {
    match target {
        Target::Member(member) => member,
        Target::Server(server) => MEMBERS + server,
    }
}

/// Returns an encryption configuration with the keys up to `newest`, which encrypts.
fn format_encryption(newest: u8) -> String {
    let key = |at: u8| json!({"name": format!("k{at}"), "secret": STANDARD.encode([at; 32])});
    let keys = Vec::from_iter((0..=newest).rev().map(key));
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": keys}}]}],
    });
    configuration.to_string()
}
