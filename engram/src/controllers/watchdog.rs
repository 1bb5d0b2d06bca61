//! Restarts the controllers on new threads when they stop making progress.
//!
//! Invariants: the process never exits for this, because it also holds a member of the store. The
//! watchdog counts its own checks and not the time between them, so a pause of the process counts
//! for at most one check.

use std::time::Duration;

use anyhow::Result;
use controller_runtime::health::Health;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::threads::{ControllerThreads, NestedRuntime};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a restart, in which the last writes end and another server can take the lease.
const RESTART_PAUSE: Duration = Duration::from_secs(10);
/// The minimum time between restarts, in which the controllers that are not stuck can work. It
/// doubles with each restart, until a day passes without a restart.
const RESTART_INTERVAL_MIN: Duration = Duration::from_secs(120);
const RESTART_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
/// A blocked thread cannot be ended, and keeps its caches. This many runs may leave threads behind.
const ABANDONED_MAX: usize = 3;
const RESTART_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// The watchdog of a process's controllers. All clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct Watchdog(watch::Sender<WatchdogState>);

#[derive(Default)]
struct WatchdogState {
    /// The health of the current run. Abandoned threads cannot change it.
    health: Health,
    stall: Option<String>,
    last_restart: Option<(Instant, String)>,
}

impl Watchdog {
    pub(crate) fn health(&self) -> Health {
        self.0.borrow().health.clone()
    }

    /// Returns the reason why the controllers make no progress now.
    pub(crate) fn stall(&self) -> Option<String> {
        self.0.borrow().stall.clone()
    }

    /// Returns the cause of the last restart, if that was within a day.
    pub(crate) fn recent_restart(&self) -> Option<String> {
        self.restart_within(RESTART_REPORTED_FOR)
    }

    fn restart_within(&self, period: Duration) -> Option<String> {
        let (at, cause) = self.0.borrow().last_restart.clone()?;
        (at.elapsed() < period).then_some(cause)
    }

    /// Runs the future that `start` returns on new threads until `shutdown`, and again after each
    /// stall. The future must create its own clients, because a connection stays on the threads
    /// that have opened it. The end of a run thus also ends its requests.
    pub(crate) fn spawn<F>(
        self,
        shutdown: CancellationToken,
        start: impl Fn(Health, CancellationToken) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        tokio::spawn(async move {
            let mut abandoned = Vec::new();
            let mut interval = RESTART_INTERVAL_MIN;
            while !shutdown.is_cancelled() {
                let stop = shutdown.child_token();
                let controllers = start(self.health(), stop.clone());
                let Err(error) = self.run_once(controllers, stop, interval, &mut abandoned).await
                else {
                    return;
                };
                interval = match self.recent_restart() {
                    Some(_) => RESTART_INTERVAL_MAX.min(interval * 2),
                    None => RESTART_INTERVAL_MIN,
                };
                let cause = format!("{error:#}");
                tracing::warn!(cause, "restarting the controllers");
                self.0.send_replace(WatchdogState {
                    health: Health::default(),
                    stall: Some(cause.clone()),
                    last_restart: Some((Instant::now(), cause)),
                });
                shutdown.run_until_cancelled(sleep(RESTART_PAUSE)).await;
            }
        })
    }

    /// Runs the controllers until they return. *Errors*: they have failed or stalled.
    async fn run_once(
        &self,
        controllers: impl Future<Output = Result<()>> + Send + 'static,
        stop: CancellationToken,
        restart_interval: Duration,
        abandoned: &mut Vec<ControllerThreads>,
    ) -> Result<()> {
        let (mut threads, runtime) = ControllerThreads::start()?;
        let health = self.health();
        let mut running =
            runtime.spawn(async move { health.run_with_heartbeat(controllers).await });
        let _runtime = NestedRuntime(Some(runtime));
        let _stops_first = stop.drop_guard();
        loop {
            if let Ok(result) = timeout(CHECK_INTERVAL, &mut running).await {
                return result?;
            }
            abandoned.retain(|threads| !threads.have_ended());
            let stall = match self.health().find_stall(threads.measure(CHECK_INTERVAL)) {
                Some(cause) if abandoned.len() >= ABANDONED_MAX => {
                    Some(format!("{cause}, and only a restart of the server can help"))
                }
                Some(cause) if self.restart_within(restart_interval).is_none() => {
                    abandoned.push(threads);
                    anyhow::bail!(cause);
                }
                stall => stall,
            };
            self.0.send_modify(|state| state.stall = stall);
        }
    }
}
