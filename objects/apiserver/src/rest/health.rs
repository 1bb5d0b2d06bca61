//! The health checks of the API server, and the probes that each of them belongs to.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api_base::metrics::MetricFamily;
use tokio::sync::watch;

use super::diagnostics::CheckResult;

/// The name of the check that fails once a shutdown has begun.
pub(crate) const SHUTDOWN_CHECK: &str = "shutdown";
/// Compat: only `/readyz` has these checks.
const READINESS_ONLY: [&str; 2] = ["etcd-readiness", SHUTDOWN_CHECK];

/// How long an unfinished startup step fails `/livez`. A restart does not help a server that waits
/// longer, such as for a KMS plugin. *Source*: kube-apiserver's `--storage-initialization-timeout`.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A single health check, which passes or fails.
pub trait HealthCheck: Send + Sync {
    /// Returns the name of the check as used in paths, such as `etcd`.
    fn name(&self) -> &'static str;
    /// Returns the reason for the failure, or `None` if the check passes.
    fn fault(&self) -> Option<String>;
    /// Returns whether this is a liveness check: a process that fails it should be stopped.
    fn is_vital(&self) -> bool;
    /// Returns the result that `/livez` reports for a liveness check.
    fn liveness_fault(&self) -> Option<String> {
        self.fault()
    }
    /// Returns a failure that only `/healthz` reports, because the server should stay in use.
    fn tolerated_fault(&self) -> Option<String> {
        None
    }
    /// Returns the series that the check adds to `/metrics`.
    fn metrics(&self) -> Vec<MetricFamily> {
        Vec::new()
    }
}

/// A health check for a startup step or a periodic probe. It passes once it is marked as done.
#[derive(Debug)]
pub struct StartupStep {
    name: &'static str,
    vital: bool,
    /// The time from which a failure no longer affects `/livez`.
    tolerated_from: Option<Instant>,
    open: watch::Sender<Option<String>>,
}

impl StartupStep {
    /// Creates a readiness check that fails with the given reason until it is marked as done.
    pub fn new(name: &'static str, reason: &str) -> Arc<Self> {
        Arc::new(StartupStep {
            name,
            vital: false,
            tolerated_from: None,
            open: watch::Sender::new(Some(reason.to_owned())),
        })
    }

    /// Creates a check that also affects liveness, for a step without which the process cannot
    /// work.
    pub fn vital(name: &'static str, reason: &str) -> Arc<Self> {
        let open = watch::Sender::new(Some(reason.to_owned()));
        Arc::new(StartupStep { name, vital: true, tolerated_from: None, open })
    }

    /// Creates the check of a post-start hook, which affects liveness for a limited time.
    pub(crate) fn hook(name: &'static str) -> Arc<Self> {
        let open = watch::Sender::new(Some("not finished".to_owned()));
        let tolerated_from = Some(Instant::now() + STARTUP_TIMEOUT);
        Arc::new(StartupStep { name, vital: true, tolerated_from, open })
    }

    /// Returns a check that reports the state of this step under another name.
    pub(crate) fn alias(&self, name: &'static str) -> Arc<dyn HealthCheck> {
        Arc::new(StartupStep { name, open: self.open.clone(), ..*self })
    }

    /// Marks the step as done, so that the check passes.
    pub fn done(&self) {
        self.open.send_replace(None);
    }

    /// Marks the step as not done, so that the check fails with the given reason.
    pub fn undone(&self, reason: &str) {
        self.open.send_replace(Some(reason.to_owned()));
    }

    /// Waits until the step is done.
    pub async fn wait_done(&self) {
        // `self` owns the sender, so the channel cannot close.
        drop(self.open.subscribe().wait_for(Option::is_none).await);
    }
}

impl HealthCheck for StartupStep {
    fn name(&self) -> &'static str {
        self.name
    }

    fn fault(&self) -> Option<String> {
        self.open.borrow().clone()
    }

    fn is_vital(&self) -> bool {
        self.vital
    }

    fn liveness_fault(&self) -> Option<String> {
        self.fault().filter(|_| self.tolerated_from.is_none_or(|from| Instant::now() < from))
    }
}

/// A health check that always passes, as long as the server handles requests.
#[derive(Debug)]
pub struct Ping;

impl HealthCheck for Ping {
    fn name(&self) -> &'static str {
        "ping"
    }

    fn fault(&self) -> Option<String> {
        None
    }

    fn is_vital(&self) -> bool {
        true
    }
}

/// Compat: kube-apiserver's `log` check fails while its log is blocked. This check always passes,
/// because a blocked log delays no request here, and a failure would take the server out of use.
pub(crate) struct LogCheck;

impl HealthCheck for LogCheck {
    fn name(&self) -> &'static str {
        "log"
    }

    fn fault(&self) -> Option<String> {
        None
    }

    fn is_vital(&self) -> bool {
        true
    }
}

/// The set of all health checks of the server.
#[derive(Clone, Default)]
pub struct Health(Vec<Arc<dyn HealthCheck>>);

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|check| check.name())).finish()
    }
}

impl Health {
    /// Creates a set of health checks, which are reported in the given order.
    pub fn new(checks: Vec<Arc<dyn HealthCheck>>) -> Self {
        Health(checks)
    }

    /// Adds the checks of another part of the process.
    pub(crate) fn with(mut self, more: Health) -> Self {
        self.0.extend(more.0);
        self
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        self.0.iter().flat_map(|check| check.metrics()).collect()
    }

    /// Returns the failure reason of the named check, or `None` if it passes or does not exist.
    pub(crate) fn fault(&self, name: &str) -> Option<String> {
        self.0.iter().find(|check| check.name() == name)?.fault()
    }

    /// Returns the failures that keep the server from being ready.
    pub fn faults(&self) -> Vec<String> {
        let fault =
            |check: &Arc<dyn HealthCheck>| Some(format!("{}: {}", check.name(), check.fault()?));
        self.0.iter().filter_map(fault).collect()
    }

    /// Runs the checks of `healthz`, `livez` or `readyz`.
    pub(crate) fn run(&self, probe: &str) -> Vec<CheckResult> {
        let checks = self.0.iter().filter(|check| match probe {
            "readyz" => true,
            _ if READINESS_ONLY.contains(&check.name()) => false,
            "livez" => check.is_vital(),
            _ => true,
        });
        let run = |check: &Arc<dyn HealthCheck>| {
            let fault = match probe {
                "livez" => check.liveness_fault(),
                "readyz" => check.fault(),
                _ => check.fault().or_else(|| check.tolerated_fault()),
            };
            (check.name().to_owned(), fault)
        };
        checks.map(run).collect()
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        let paths =
            |probe| self.run(probe).into_iter().map(move |(name, _)| format!("/{probe}/{name}"));
        ["healthz", "livez", "readyz"].into_iter().flat_map(paths).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailingWatch;

    impl HealthCheck for FailingWatch {
        fn name(&self) -> &'static str {
            "controllers"
        }

        fn fault(&self) -> Option<String> {
            None
        }

        fn is_vital(&self) -> bool {
            true
        }

        fn tolerated_fault(&self) -> Option<String> {
            Some("pods".to_owned())
        }
    }

    #[test]
    fn a_tolerated_fault_fails_only_healthz() {
        let health = Health::new(vec![Arc::new(FailingWatch)]);
        let fails = |probe| health.run(probe).iter().any(|(_, fault)| fault.is_some());
        assert_eq!(["healthz", "readyz", "livez"].map(fails), [true, false, false]);
    }
}
