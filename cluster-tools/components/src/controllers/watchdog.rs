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
const RESTART_INTERVAL_RESET_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A blocked thread cannot be ended, and keeps its caches. This many runs may leave threads behind.
const ABANDONED_MAX: usize = 3;
const RESTART_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// The watchdog of a process's controllers. All clones share the same state.
#[derive(Clone, Default)]
pub struct Watchdog(watch::Sender<WatchdogState>);

#[derive(Default)]
struct WatchdogState {
    /// The health of the current run. Abandoned threads cannot change it.
    health: Health,
    stall: Option<String>,
    last_restart: Option<(Instant, String)>,
}

/// The limits on restarts after a stall. A run that has ended by itself is always restarted.
#[derive(Default)]
struct RestartLimits {
    last_restart: Option<Instant>,
    interval: Duration,
    abandoned: Vec<ControllerThreads>,
}

impl Watchdog {
    /// Returns the health of the running controllers.
    pub fn health(&self) -> Health {
        self.0.borrow().health.clone()
    }

    /// Returns the reason why the controllers make no progress now.
    pub fn stall(&self) -> Option<String> {
        self.0.borrow().stall.clone()
    }

    /// Returns the cause of the last restart, if that was within a day.
    pub fn recent_restart(&self) -> Option<String> {
        let (at, cause) = self.0.borrow().last_restart.clone()?;
        (at.elapsed() < RESTART_REPORTED_FOR).then_some(cause)
    }

    /// Runs the future that `start` returns on new threads until `shutdown`, and again after each
    /// stall. The future must create its own clients, because a client stays on the threads
    /// that have created it. The end of a run thus also ends its requests.
    pub fn spawn<F>(
        self,
        shutdown: CancellationToken,
        start: impl Fn(Health, CancellationToken) -> F + Send + 'static,
    ) -> JoinHandle<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        tokio::spawn(async move {
            let mut limits = RestartLimits::default();
            while !shutdown.is_cancelled() {
                let stop = shutdown.child_token();
                let controllers = start(self.health(), stop.clone());
                let Err(error) = self.run_once(controllers, stop, &mut limits).await else {
                    return;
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
        limits: &mut RestartLimits,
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
            let stall = match self.health().find_stall(threads.measure(CHECK_INTERVAL)) {
                Some(cause) if limits.has_too_many_threads() => {
                    Some(format!("{cause}, and only a restart of the server can help"))
                }
                Some(cause) if limits.allows_restart(Instant::now()) => {
                    limits.record_restart(threads, Instant::now());
                    anyhow::bail!(cause);
                }
                stall => stall,
            };
            self.0.send_modify(|state| state.stall = stall);
        }
    }
}

impl RestartLimits {
    fn has_too_many_threads(&mut self) -> bool {
        self.abandoned.retain(|threads| !threads.have_ended());
        self.abandoned.len() >= ABANDONED_MAX
    }

    fn allows_restart(&self, now: Instant) -> bool {
        self.last_restart.is_none_or(|at| now - at >= self.interval)
    }

    fn record_restart(&mut self, threads: ControllerThreads, now: Instant) {
        self.abandoned.push(threads);
        self.interval = match self.last_restart.replace(now) {
            Some(at) if now - at < RESTART_INTERVAL_RESET_AFTER => {
                RESTART_INTERVAL_MAX.min(self.interval * 2)
            }
            _ => RESTART_INTERVAL_MIN,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs controllers that stall. Returns the watchdog's report, or `None` if it ends the run.
    async fn run_until_stalled(limits: &mut RestartLimits) -> Option<String> {
        let watchdog = Watchdog::default();
        watchdog.health().controller("test").supervise(async { panic!("on purpose") }).await;
        let mut states = watchdog.0.subscribe();
        tokio::select! {
            _ = watchdog.run_once(std::future::pending(), CancellationToken::new(), limits) => None,
            _ = states.changed() => Some(watchdog.stall().expect("the stall is reported")),
        }
    }

    #[test]
    fn time_between_restarts_doubles_up_to_six_hours_and_resets_after_a_day() {
        let (mut limits, mut now) = (RestartLimits::default(), Instant::now());
        for _ in 0..2 {
            for minutes in [2, 4, 8, 16, 32, 64, 128, 256, 360, 360] {
                limits.record_restart(ControllerThreads::default(), now);
                now += Duration::from_secs(minutes * 60);
                let allowed = [now - CHECK_INTERVAL, now].map(|at| limits.allows_restart(at));
                assert_eq!(allowed, [false, true], "{minutes} minutes");
            }
            now += Duration::from_secs(18 * 3600);
        }
    }

    #[tokio::test]
    async fn stall_soon_after_a_restart_is_only_reported() {
        let mut limits = RestartLimits::default();
        assert_eq!(run_until_stalled(&mut limits).await, None);
        let report = run_until_stalled(&mut limits).await;
        assert_eq!(report.as_deref(), Some("a task of test has ended with a panic"));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn stall_is_only_reported_while_three_earlier_runs_have_threads() {
        let (mut limits, mut runtimes) = (RestartLimits::default(), Vec::new());
        for _ in 0..3 {
            let (threads, runtime) = ControllerThreads::start().unwrap();
            runtime.spawn(async {}).await.unwrap();
            runtimes.push(NestedRuntime(Some(runtime)));
            limits.record_restart(threads, Instant::now());
        }
        limits.last_restart = None;
        let report = run_until_stalled(&mut limits).await.expect("no restart");
        assert!(report.ends_with("only a restart of the server can help"), "{report}");
        let runtime = runtimes[0].0.take();
        tokio::task::spawn_blocking(move || drop(runtime)).await.unwrap();
        assert_eq!(run_until_stalled(&mut limits).await, None);
    }
}
