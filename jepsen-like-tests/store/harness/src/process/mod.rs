//! Manages member processes: starting, waiting for readiness, stopping, freezing, killing and
//! restarting.
//!
//! Invariants: a process is stopped when its owner is dropped; a member is ready when it serves a
//! linearizable read, not when it logs a line.
//!
//! Must not know: which faults a run injects.

pub(crate) mod disk;
pub(crate) mod machine;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use proto::etcdserverpb::{LeaseLeasesRequest, RangeRequest, StatusRequest, StatusResponse};
use rig::Process;
use rig::member::{MemberSpec, form_cluster};
use rustix::process::Signal;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::{Channel, Endpoint};

use self::machine::Machine;

pub use rig::{Programs, free_ports};

/// How long a server may take to become ready.
const READY_DEADLINE: Duration = Duration::from_secs(60);

/// The interval between checks of a condition.
pub const POLL: Duration = Duration::from_millis(20);

/// Which server is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// The upstream etcd binary.
    Etcd,
    /// The Engram binary under test.
    Engram,
}

impl ServerKind {
    /// Returns the path of the server's binary.
    pub(crate) fn locate(self, programs: &Programs) -> PathBuf {
        match self {
            Self::Etcd => programs.peer("etcd"),
            Self::Engram => programs.engram.clone(),
        }
    }
}

/// One member: its flags, its files and, while it runs, its process.
#[derive(Debug)]
pub struct Member {
    program: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    client_url: String,
    // Order: the machine is dropped first, because a process cannot die on a frozen disk.
    pub(crate) machine: Machine,
    process: Option<Process>,
}

impl Member {
    /// Creates a member description without starting the process.
    #[must_use]
    pub fn new(program: PathBuf, arguments: Vec<String>, log: PathBuf, client_url: String) -> Self {
        Self { program, arguments, log, client_url, machine: Machine::default(), process: None }
    }

    /// Describes a member with these flags, without starting the process.
    pub(crate) fn from_spec(program: &Path, kind: ServerKind, spec: &MemberSpec) -> Self {
        let command = (kind == ServerKind::Engram).then(|| "server".to_owned());
        let arguments = command.into_iter().chain(spec.flags()).collect();
        Self::new(program.to_owned(), arguments, spec.log(), spec.client_url.clone())
    }

    /// Returns the member's client URL.
    #[must_use]
    pub fn client_url(&self) -> &str {
        &self.client_url
    }

    /// Returns the member's process ID while it is running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// Returns the member's command-line arguments.
    #[must_use]
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    /// Returns the value of a flag that was given as `--flag=value`.
    pub(crate) fn flag(&self, flag: &str) -> Result<&str> {
        let mut arguments = self.arguments.iter().rev();
        let value = arguments.find_map(|argument| argument.strip_prefix(flag)?.strip_prefix('='));
        value.with_context(|| format!("the member has no {flag}"))
    }

    /// Appends a command-line argument, which takes effect at the next start.
    pub fn add_argument(&mut self, argument: String) {
        self.arguments.push(argument);
    }

    /// Replaces the member's binary, which takes effect at the next start.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Returns the member's resident memory in bytes, or 0 if it is not running.
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        self.process.as_ref().map_or(0, Process::resident_bytes)
    }

    /// Returns the path of the member's log file.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Starts the member's process without waiting for it to become ready.
    pub fn start(&mut self) -> Result<()> {
        let mut command = self.machine.command(&self.program);
        command
            .args(&self.arguments)
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            // This variable switches a fault on in a build with planted bugs.
            .envs(std::env::var_os("ENGRAM_PLANTED").map(|bug| ("ENGRAM_PLANTED", bug)))
            .env("HOME", std::env::var_os("HOME").unwrap_or_default());
        let name = self.program.display().to_string();
        self.process = Some(Process::start(&name, command, &self.log)?);
        Ok(())
    }

    /// Waits until the member serves a linearizable read.
    pub async fn ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + READY_DEADLINE;
        loop {
            if let Some(ended) = self.process.as_mut().and_then(Process::ended) {
                bail!(ended);
            }
            if serves_reads(&self.client_url).await {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("{} is not ready; its output: {}", self.client_url, self.tail());
            }
            crate::pause::pause(POLL).await;
        }
    }

    /// Waits until the status can be compared. A new etcd reports an old storage version at first.
    pub async fn wait_for_storage_version(&self) -> Result<()> {
        let deadline = Instant::now() + READY_DEADLINE;
        let mut client = MaintenanceClient::new(dial(&self.client_url).await?);
        while has_stale_storage_version(client.status(StatusRequest {}).await?.get_ref()) {
            if Instant::now() > deadline {
                bail!("{} keeps an old storage version", self.client_url);
            }
            crate::pause::pause(POLL).await;
        }
        Ok(())
    }

    /// Returns the exit status if the process has exited on its own.
    pub fn status(&mut self) -> Result<Option<std::process::ExitStatus>> {
        self.process.as_mut().ok_or_else(not_running)?.status()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        self.process.take().ok_or_else(not_running)?.kill()
    }

    /// Sends SIGTERM, waits for the process to exit, and returns how long that took.
    pub async fn terminate(&mut self) -> Result<Duration> {
        let started = Instant::now();
        self.signal(Signal::TERM)?;
        self.wait_for_exit().await?;
        Ok(started.elapsed())
    }

    /// Waits until the process exits on its own.
    pub async fn wait_for_exit(&mut self) -> Result<()> {
        let started = Instant::now();
        let mut process = self.process.take().ok_or_else(not_running)?;
        while process.status()?.is_none() {
            if started.elapsed() > READY_DEADLINE {
                bail!("the member did not exit; its output: {}", self.tail());
            }
            crate::pause::pause(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Freezes the process (SIGSTOP).
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Resumes a frozen process (SIGCONT).
    pub fn thaw(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        self.process.as_ref().ok_or_else(not_running)?.signal(signal)
    }

    /// Returns the last lines of the member's log.
    #[must_use]
    pub fn tail(&self) -> String {
        rig::tail(&self.log)
    }
}

/// Returns whether the status reports a storage version that does not yet match the server's
/// version.
pub(crate) fn has_stale_storage_version(status: &StatusResponse) -> bool {
    let written = status.storage_version.rsplit_once('.').map_or("", |(minor, _)| minor);
    written.is_empty() || !status.version.starts_with(written)
}

fn not_running() -> anyhow::Error {
    anyhow!("the member does not run")
}

/// Returns whether the server at `url` serves a linearizable read.
pub(crate) async fn serves_reads(url: &str) -> bool {
    let Ok(channel) = dial(url).await else { return false };
    let mut request =
        tonic::Request::new(RangeRequest { key: "ready".into(), ..RangeRequest::default() });
    request.set_timeout(Duration::from_secs(2));
    KvClient::new(channel).range(request).await.is_ok()
}

/// Returns the IDs of the leases of the server at `url`.
pub(crate) async fn list_leases(url: &str) -> Result<Vec<u64>> {
    let list = LeaseClient::new(dial(url).await?).lease_leases(LeaseLeasesRequest {}).await?;
    Ok(list.get_ref().leases.iter().map(|lease| lease.id.cast_unsigned()).collect())
}

/// Opens a gRPC connection to a client URL.
pub async fn dial(url: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(url.to_owned())?.connect_timeout(Duration::from_secs(2));
    Ok(endpoint.tcp_nodelay(true).connect().await?)
}

/// Describes a cluster of `size` members configured with etcd's static bootstrap flags, without
/// starting them.
///
/// etcd and Engram take the same flags; `extra` is appended to them.
pub fn cluster(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    size: usize,
    extra: &[&str],
) -> Result<Vec<Member>> {
    let ports = free_ports(size * 2)?;
    let specs = form_cluster((0..size).map(|at| {
        let mut spec = MemberSpec::new(folder, &format!("m{at}"), ports[at * 2], ports[at * 2 + 1])
            .with("--initial-cluster-state=new --initial-cluster-token=harness");
        spec.more.extend(extra.iter().map(|&flag| flag.to_owned()));
        spec
    }));
    Ok(specs.iter().map(|spec| Member::from_spec(&kind.locate(programs), kind, spec)).collect())
}
