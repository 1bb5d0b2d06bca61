//! The flags and the wiring of the Kubernetes components, and the commands that read their backups.
//! This module has the logging and runtime setup that they share.
//!
//! Must not know: what a component does.

pub mod apiserver;
pub mod backup;
pub mod controllers;
pub mod flags;
mod gates;
pub mod past;
pub mod process;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use server::config::LogFormat;
use system::logging;

use self::flags::GivenFlags;

/// The minimum number of worker threads. There is one per CPU, but even on a single CPU a long task
/// must not block all others.
const WORKERS_MIN: usize = 2;
/// How long tasks in the blocking pool may delay the shutdown.
const BLOCKING_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// The logging and thread settings of a Kubernetes component that is about to start.
#[derive(Debug)]
pub struct Component {
    /// The name of the component's threads.
    name: &'static str,
    format: LogFormat,
    level: &'static str,
    /// The given flags, for the diagnostic pages.
    pub flags: BTreeMap<&'static str, String>,
    /// Warnings about the component's flags, which are logged at startup.
    pub warnings: Vec<String>,
}

impl Component {
    /// Reads the flags that all components share. *Errors*: a message for the user.
    pub(crate) fn read(name: &'static str, given: GivenFlags) -> Result<Self> {
        let format = match given.last("logging-format") {
            Some("json") => LogFormat::Json,
            None | Some("text") => LogFormat::Console,
            Some(other) => {
                bail!("--logging-format must be text or json, not {other:?}");
            }
        };
        let level = match given.parsed::<u32>("v")? {
            Some(4..) => "debug",
            _ => "info",
        };
        Ok(Self { name, format, level, flags: given.summary(), warnings: given.warnings })
    }

    /// Starts logging and a runtime, and runs `work` to completion.
    pub(crate) fn run(self, work: impl Future<Output = Result<()>>) -> Result<()> {
        logging::start(self.level, self.format, &["stderr".to_owned()])?;
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
        system::file_limit::raise();
        process::publish(self.flags);
        block_on(self.name, work)
    }
}

/// Returns the number of threads for a runtime, which follows the CPU affinity and the CPU quota.
pub fn count_workers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).max(WORKERS_MIN)
}

/// Runs `work` to completion on a runtime that has a thread for each CPU.
pub fn block_on(thread_name: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(count_workers())
        .thread_name(thread_name)
        .enable_all()
        .build()
        .context("cannot start threads")?;
    let result = runtime.block_on(work);
    runtime.shutdown_timeout(BLOCKING_SHUTDOWN_TIMEOUT);
    result
}
