//! Runs the controllers and a scheduler for each API server, and one process of simulated nodes.
//! It stops, kills, pauses and crashes the leaders, and restarts every process that ends.
//!
//! Invariants: a process is killed only after it has shown that it still takes part in its
//! election, so that no fault hides a deadlock. A process that exits by itself must have logged a
//! reason, and SIGTERM must end every process.
//!
//! Must not know: the workloads.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::Instant;

use super::draw::{Feature, pick};
use super::finding::Finding;
use super::perturb::log::{Role, Writer};
use super::perturb::plan::{self, draw_millis};
use super::perturb::proxy::Proxy;
use super::round::{Phase, Round, SERVERS};
use crate::pause::{self, POLL, TIMEOUT};
use crate::process::{self, Process};
use crate::sides::{Api, TOKEN, write_kubeconfig};

const CRASHES: Feature = Feature { name: "controller-crashes", percent: 50 };
const RESTARTS: Feature = Feature { name: "controller-restarts", percent: 40 };
const PAUSES: Feature = Feature { name: "controller-pauses", percent: 30 };
/// Without this feature, the Leases have Kubernetes' default duration, and a leader usually
/// outlasts a restart of its API server.
const SHORT_LEASES: Feature = Feature { name: "short-leases", percent: 30 };

/// The faults of the controllers.
pub(super) const FEATURES: &[Feature] = &[
    plan::STALE_VIEWS,
    plan::MISSED_EVENTS,
    plan::REJECTED_WRITES,
    plan::LATE_WRITES,
    CRASHES,
    RESTARTS,
    PAUSES,
    SHORT_LEASES,
];

/// The intervals between renewals, from which each process draws one.
const RETRY_PERIODS: [&str; 3] = ["20ms", "200ms", "1s"];

/// The work that a leader does before each fault, so that it gets some done on a slow machine too.
const WRITES_BETWEEN_FAULTS: Range<u32> = 5..60;

/// The messages with which a process may exit by itself. Kubernetes' programs also give up if the
/// API server fails while they start, and kube-scheduler can mistake a pod for an earlier one of
/// the same name.
const EXIT_REASONS: [(Api, &str); 7] = [
    (Api::Engram, "the leadership was lost"),
    (Api::Upstream, "leaderelection lost"),
    (Api::Upstream, "Leaderelection lost"),
    (Api::Upstream, "Error building controller context"),
    (Api::Upstream, "Error starting controller"),
    (Api::Upstream, "failed to wait for apiserver being healthy"),
    (Api::Upstream, "Pod updated on a different node than previously added to"),
];

/// Keeps the processes running, and returns once the round has stopped them.
///
/// *Cancellation*: dropping the future kills the processes.
pub(super) async fn run(round: &Round) -> Result<()> {
    let elected = (0..SERVERS).flat_map(|at| [(Role::Controllers, at), (Role::Scheduler, at)]);
    let places = elected.chain([(Role::Nodes, 0)]);
    try_join_all(places.map(|(role, server)| keep_running(round, role, server))).await?;
    round.perturber.drain_counts(&round.counts);
    Ok(())
}

async fn keep_running(round: &Round, role: Role, server: usize) -> Result<()> {
    let mut random = round.draw.random(&format!("{role:?} {server}"));
    let mut writer = Writer { role, server, restarts: 0 };
    while round.phase() < Phase::Stopping {
        Supervised::start(round, writer, &mut random).await?.supervise(&mut random).await?;
        writer.restarts += 1;
        pause::pause(POLL * 4).await;
    }
    Ok(())
}

/// One process with its proxy.
struct Supervised<'a> {
    round: &'a Round,
    role: Role,
    process: Process,
    proxy: Proxy,
    lease_duration: Duration,
    /// The time of the start, or of the end of the last pause.
    running_since: Instant,
}

impl<'a> Supervised<'a> {
    async fn start(round: &'a Round, writer: Writer, random: &mut ChaCha8Rng) -> Result<Self> {
        let Writer { role, server, restarts } = writer;
        let servers = if role == Role::Nodes { 0..SERVERS } else { server..server + 1 };
        let servers = servers.map(|at| round.client(at)).collect();
        let proxy = Proxy::start(Arc::clone(&round.perturber), writer, servers).await?;
        let name = format!("{role:?}-{server}-{restarts}").to_lowercase();
        let file = format!("{name}.kubeconfig");
        let kubeconfig = write_kubeconfig(&round.folder, &file, proxy.port, TOKEN)?;
        // After the faults, a slow machine must not keep the leaders from making progress.
        let (lease_s, deadline_s) = match round.phase() {
            Phase::Settling | Phase::Stopping => (40, 35),
            _ if round.draw.is_on(SHORT_LEASES) => (6, 5),
            _ => (15, 10),
        };
        let mut arguments = list_flags(round, role);
        arguments.push(format!("--kubeconfig={}", kubeconfig.display()));
        if role != Role::Nodes {
            let retry_period = pick(random, &RETRY_PERIODS);
            round.note(&format!("{name} starts with a retry period of {retry_period}"));
            arguments.extend([
                format!("--leader-elect-resource-name={}", name_lease(role)),
                format!("--leader-elect-lease-duration={lease_s}s"),
                format!("--leader-elect-renew-deadline={deadline_s}s"),
                format!("--leader-elect-retry-period={retry_period}"),
            ]);
        }
        let program = match round.api {
            Api::Upstream if role != Role::Nodes => round.programs.peer(name_lease(role)),
            _ => round.programs.engram.clone(),
        };
        let process = process::start(&name, &program, &arguments, &round.folder)?;
        let lease_duration = Duration::from_secs(lease_s);
        Ok(Self { round, role, process, proxy, lease_duration, running_since: Instant::now() })
    }

    /// Injects faults while the process leads, and returns once it has ended.
    async fn supervise(mut self, random: &mut ChaCha8Rng) -> Result<()> {
        let mut writes_before_fault = random.random_range(WRITES_BETWEEN_FAULTS);
        let mut next_fault = None;
        loop {
            pause::pause(POLL).await;
            let view = self.proxy.view();
            if let Some(ended) = self.process.ended() {
                self.check_exit(ended)?;
                return self.end_lease(random).await;
            }
            if view.has_crashed() {
                self.note("controller crashes", &format!("crashes at {:?}", view.crash_point));
                self.process.kill()?;
                return self.end_lease(random).await;
            }
            let silence = view.last_campaign.max(self.running_since).elapsed();
            if self.role != Role::Nodes && silence > TIMEOUT {
                self.report(&format!("has left its election for {} s", silence.as_secs()));
                return self.process.kill();
            }
            match self.round.phase() {
                Phase::Stopping => return self.terminate().await,
                Phase::Faults if view.holder.is_some() => {}
                _ => {
                    self.proxy.set_crash_point(None);
                    continue;
                }
            }
            if view.writes >= writes_before_fault {
                next_fault
                    .get_or_insert_with(|| Instant::now() + draw_millis(random, 1000..10_000));
            }
            if next_fault.take_if(|due| view.last_campaign > *due).is_some() {
                writes_before_fault = view.writes + random.random_range(WRITES_BETWEEN_FAULTS);
                self.inject_fault(random).await?;
                if self.process.status()?.is_some() {
                    return self.end_lease(random).await;
                }
            }
        }
    }

    async fn inject_fault(&mut self, random: &mut ChaCha8Rng) -> Result<()> {
        let draw = &self.round.draw;
        match random.random_range(0..6) {
            0..3 if draw.is_on(CRASHES) => {
                let kinds = self.round.perturber.list_kinds(self.role);
                let point = kinds.choose(random).map(|it| (it.clone(), random.random_range(1..4)));
                self.proxy.set_crash_point(point);
            }
            3 if draw.is_on(RESTARTS) => {
                self.note("controller kills", "is killed");
                self.process.kill()?;
            }
            4 if draw.is_on(RESTARTS) => {
                self.note("controller stops", "gets SIGTERM");
                self.terminate().await?;
            }
            5 if draw.is_on(PAUSES) => {
                let time = self.lease_duration.mul_f64(pick(random, &[0.05, 0.1, 0.3, 0.7, 1.2]));
                self.note("controller pauses", &format!("is paused for {time:.1?}"));
                self.process.signal(Signal::STOP)?;
                self.round.rest(time).await;
                self.process.signal(Signal::CONT)?;
                self.running_since = Instant::now();
            }
            _ => {}
        }
        Ok(())
    }

    async fn terminate(&mut self) -> Result<()> {
        self.process.signal(Signal::TERM)?;
        let exit = async || self.process.ended().ok_or_else(String::new);
        if pause::until("the process exits", TIMEOUT, exit).await.is_err() {
            self.report(&format!("has ignored SIGTERM for {} s", TIMEOUT.as_secs()));
            self.process.kill()?;
        }
        Ok(())
    }

    fn check_exit(&self, ended: String) -> Result<()> {
        self.note("controller exits", "has exited");
        let log = String::from_utf8_lossy(&std::fs::read(self.process.log())?).into_owned();
        let mut reasons = EXIT_REASONS.iter().filter(|(api, _)| *api == self.round.api);
        if !reasons.any(|(_, message)| log.contains(message)) {
            self.round.report(Finding::new("process", ended));
        }
        Ok(())
    }

    /// Usually releases the Lease of the dead process, so that the round does not idle until the
    /// Lease expires. The next leader then also meets writes that are still in flight.
    async fn end_lease(&self, random: &mut ChaCha8Rng) -> Result<()> {
        let Some(holder) = self.proxy.view().holder.filter(|_| random.random_ratio(9, 10)) else {
            return Ok(());
        };
        let patch = json!([
            {"op": "test", "path": "/spec/holderIdentity", "value": holder},
            {"op": "replace", "path": "/spec/holderIdentity", "value": ""},
        ]);
        let name = name_lease(self.role);
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}");
        let headers = [("Content-Type", "application/json-patch+json")];
        let client = self.round.client(random.random_range(..SERVERS));
        // If the patch fails, the Lease has another holder or will expire.
        drop(client.send_once("PATCH", &path, &headers, patch.to_string().into(), POLL * 60).await);
        Ok(())
    }

    fn note(&self, count: &'static str, event: &str) {
        self.round.counts.add(count, 1);
        self.round.note(&format!("{} {event}", self.process.name()));
    }

    fn report(&self, problem: &str) {
        let message = format!("{} {problem}", self.process.name());
        self.round.report(Finding::new("controller-hangs", message));
    }
}

/// Returns the name of a role's Lease, which is also the name of Kubernetes' program.
fn name_lease(role: Role) -> &'static str {
    if role == Role::Scheduler { "kube-scheduler" } else { "kube-controller-manager" }
}

fn list_flags(round: &Round, role: Role) -> Vec<String> {
    let mut flags = match (role, round.api) {
        (Role::Nodes, _) => {
            "controllers --controllers=simulated-nodes --sim-nodes=0 --leader-elect=false"
        }
        (Role::Scheduler, Api::Engram) => "controllers --controllers=scheduler",
        (Role::Controllers, Api::Engram) => {
            "controllers --controllers=*,-scheduler,-simulated-nodes"
        }
        (_, Api::Upstream) => "--kube-api-qps=2000 --kube-api-burst=4000",
    }
    .to_owned();
    if role == Role::Controllers {
        // No outage makes a node look lost, so only the workloads disrupt pods. The 16 pod ranges
        // are few enough to be used again.
        flags += " --node-monitor-grace-period=30m --pvclaimbinder-sync-period=3s";
        flags += " --allocate-node-cidrs --cluster-cidr=10.244.0.0/20";
    }
    if (role, round.api) == (Role::Controllers, Api::Upstream) {
        flags += " --flex-volume-plugin-dir=volume-plugins";
    }
    flags.split(' ').chain(["--secure-port=0"]).map(str::to_owned).collect()
}
