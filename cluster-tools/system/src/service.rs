//! Hands a server or a node over to the systemd unit of its package.
//!
//! Invariant: a unit is used only by the packaged binary, and only for the unit's own data
//! directory. Must not know: what the unit runs.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tokio::process::Command;

use super::notify;
use crate::help;

const PACKAGED_BINARY: &str = "/usr/bin/engram";
const UNIT_FOLDER: &str = "/usr/lib/systemd/system";
const READY_TIMEOUT: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A systemd service from one of Engram's packages.
#[derive(Debug, Clone, Copy)]
pub struct Unit {
    pub(crate) name: &'static str,
    /// The folder in which the unit keeps its data.
    pub data_dir: &'static str,
}

impl Unit {
    /// The unit of a server.
    pub const CLUSTER: Self =
        Self { name: "engram-cluster.service", data_dir: "/var/lib/engram/cluster" };
    /// The unit of a worker.
    pub const NODE: Self = Self { name: "engram-node.service", data_dir: "/var/lib/engram/worker" };

    /// Returns whether this command can use the unit to run the data in `data_dir`. A command that
    /// is itself the main process of a unit cannot.
    pub fn is_usable(self, data_dir: &Path) -> bool {
        let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        has_systemd()
            && !is_service_process()
            && rustix::process::geteuid().is_root()
            && std::env::current_exe().is_ok_and(|it| it == Path::new(PACKAGED_BINARY))
            && Path::new(UNIT_FOLDER).join(self.name).exists()
            && resolve(data_dir) == resolve(Path::new(self.data_dir))
    }

    /// Returns whether the unit has a main process at this moment.
    pub async fn has_process(self) -> bool {
        self.read_property("MainPID").await.is_ok_and(|pid| pid != "0")
    }

    /// Enables the unit, starts or restarts it, and waits until it is ready. *Errors*: the unit's
    /// own error, or a timeout. The unit keeps trying.
    pub async fn enable_and_start(self) -> Result<()> {
        systemctl(&["enable", self.name]).await?;
        let args = ["restart", self.name];
        let mut restart = std::pin::pin!(systemctl(&args));
        let (began, mut reported) = (Instant::now(), self.read_last_message().await);
        let error = loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut restart).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => break error,
                Err(_) if began.elapsed() > READY_TIMEOUT => {
                    bail!(
                        "{0} is not ready yet, and keeps trying: see `journalctl -u {0}`",
                        self.name
                    )
                }
                Err(_) => {}
            }
            let message = self.read_last_message().await;
            if message != reported {
                message.iter().for_each(|text| help::print_error(text));
                reported = message;
            }
        };
        // If this fails, the journal may lack the last lines, and systemctl's error is reported.
        drop(run("journalctl", &["--sync"]).await);
        let cause = self.read_last_message().await.map_or(error, |message| anyhow!(message));
        Err(cause.context(format!("{} did not start", self.name)))
    }

    /// Works like [`Self::enable_and_start`], but a unit that fails is disabled again if it was
    /// disabled before.
    pub async fn start_or_disable(self) -> Result<()> {
        let was_enabled = self.read_property("UnitFileState").await? == "enabled";
        let began = Instant::now();
        let outcome = self.enable_and_start().await;
        if outcome.is_err() && !was_enabled && began.elapsed() < READY_TIMEOUT {
            self.disable().await?;
        }
        outcome
    }

    /// Stops the unit and its pods, and waits until its process has exited.
    pub async fn stop(self) -> Result<()> {
        systemctl(&["stop", self.name]).await.map(drop)
    }

    /// Stops the unit, and keeps it from starting at the next boot.
    pub async fn disable(self) -> Result<()> {
        systemctl(&["disable", self.name]).await?;
        self.stop().await
    }

    /// Returns the last line of a banner.
    pub fn describe(self) -> String {
        format!("It runs as {}, and starts again after a reboot.", self.name)
    }

    /// Returns the last lines of the unit's log.
    pub async fn read_journal(self, lines: usize) -> Result<String> {
        run("journalctl", &["--output=cat", &format!("--lines={lines}"), "--unit", self.name]).await
    }

    async fn read_property(self, name: &str) -> Result<String> {
        systemctl(&["show", "--value", "--property", name, self.name]).await
    }

    /// Returns the last text that the unit's newest process has passed to `help::print_error`.
    async fn read_last_message(self) -> Option<String> {
        let id = self.read_property("InvocationID").await.ok()?;
        let filter = format!("_SYSTEMD_INVOCATION_ID={id}");
        let log = run("journalctl", &["--output=cat", "--lines=1000", &filter]).await.ok()?;
        log.lines().rev().find_map(|line| line.strip_prefix("engram: ")).map(str::to_owned)
    }
}

/// Returns whether systemd is this machine's init system. *Source*: sd_booted(3).
pub fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Returns whether a unit supervises this process. The commands of a provisioning tool such as
/// cloud-init also inherit `INVOCATION_ID`, but are not children of systemd.
pub fn is_service_process() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    is_set(notify::SOCKET_VARIABLE)
        || (is_set("INVOCATION_ID") && std::os::unix::process::parent_id() == 1)
}

/// Runs systemctl, and returns its trimmed output.
pub async fn systemctl(args: &[&str]) -> Result<String> {
    run("systemctl", args).await
}

async fn run(program: &str, args: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(args).env_remove(notify::SOCKET_VARIABLE).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.with_context(|| format!("cannot run {program}"))?;
    let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    ensure!(output.status.success(), "{program} {}: {message}", args.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
