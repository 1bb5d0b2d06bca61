//! Serves `/healthz`, `/livez` and `/readyz`, which report the result of each health check.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use tokio::sync::watch;

use super::query::Query;
use super::response::{self, HttpResponse};

/// The name of the check that fails while a shutdown is delayed. Compat: only `/readyz` has it.
pub(crate) const SHUTDOWN_CHECK: &str = "shutdown";

/// A single health check, which passes or fails.
pub trait HealthCheck: Send + Sync {
    /// Returns the name of the check as used in paths, such as `etcd`.
    fn name(&self) -> &'static str;
    /// Returns the reason for the failure, or `None` if the check passes.
    fn fault(&self) -> Option<String>;
    /// Returns whether this is a liveness check: a process that fails it should be stopped.
    fn is_vital(&self) -> bool;
    /// Returns the series that the check adds to `/metrics`, in Prometheus' text format.
    fn metrics(&self) -> String {
        String::new()
    }
}

/// A health check for a startup step or a periodic probe. It passes once it is marked as done.
#[derive(Debug)]
pub struct StartupStep {
    name: &'static str,
    vital: bool,
    open: watch::Sender<Option<String>>,
}

impl StartupStep {
    /// Creates a readiness check that fails with the given reason until it is marked as done.
    pub fn new(name: &'static str, reason: &str) -> Arc<Self> {
        Arc::new(StartupStep {
            name,
            vital: false,
            open: watch::Sender::new(Some(reason.to_owned())),
        })
    }

    /// Creates a check that also affects liveness, for a step without which the process cannot
    /// work.
    pub fn vital(name: &'static str, reason: &str) -> Arc<Self> {
        let open = watch::Sender::new(Some(reason.to_owned()));
        Arc::new(StartupStep { name, vital: true, open })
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

    pub(crate) fn metrics(&self) -> String {
        self.0.iter().map(|check| check.metrics()).collect()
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

    /// Handles a request to a health endpoint. `/livez` runs only the liveness checks.
    pub(crate) fn respond(&self, page: &str, one: Option<&str>, query: &Query) -> HttpResponse {
        let checks = self.0.iter().filter(|check| match page {
            "livez" => check.is_vital(),
            "healthz" => check.name() != SHUTDOWN_CHECK,
            _ => true,
        });
        let checks: Vec<_> = checks.collect();
        match one {
            None => report(page, &checks, query),
            Some(name) => match checks.iter().find(|check| check.name() == name) {
                Some(check) => single(check.as_ref()),
                None => response::no_such_page(),
            },
        }
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        let mut paths = vec!["/healthz".to_owned(), "/livez".to_owned(), "/readyz".to_owned()];
        for check in &self.0 {
            if check.name() != SHUTDOWN_CHECK {
                paths.push(format!("/healthz/{}", check.name()));
            }
            paths.push(format!("/readyz/{}", check.name()));
            if check.is_vital() {
                paths.push(format!("/livez/{}", check.name()));
            }
        }
        paths
    }
}

fn single(check: &dyn HealthCheck) -> HttpResponse {
    match check.fault() {
        // Compat: this response lacks the `X-Content-Type-Options` header of other plain-text
        // responses.
        None => response::typed(StatusCode::OK, "text/plain; charset=utf-8", Bytes::from("ok")),
        Some(fault) => response::text(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("internal server error: {fault}\n"),
        ),
    }
}

/// Builds the report of several checks. Compat: failing checks are listed without their reasons,
/// which are in the log.
fn report(page: &str, checks: &[&Arc<dyn HealthCheck>], query: &Query) -> HttpResponse {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let mut text = String::new();
    let mut failed = false;
    for check in checks {
        let name = check.name();
        if excluded.contains(&name) {
            text.push_str(&format!("[+]{name} excluded: ok\n"));
        } else if check.fault().is_none() {
            text.push_str(&format!("[+]{name} ok\n"));
        } else {
            failed = true;
            text.push_str(&format!("[-]{name} failed: reason withheld\n"));
        }
    }
    if failed {
        text.push_str(&format!("{page} check failed\n"));
        return response::text(StatusCode::INTERNAL_SERVER_ERROR, text);
    }
    match query.first("verbose") {
        None => response::text(StatusCode::OK, "ok"),
        Some(_) => response::text(StatusCode::OK, format!("{text}{page} check passed\n")),
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    async fn get(health: &Health, page: &str, one: Option<&str>, query: &str) -> (u16, String) {
        let response = health.respond(page, one, &Query::parse(Some(query)));
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.expect("infallible").to_bytes();
        (code, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn pending_startup_step_fails_readyz_but_not_livez() {
        let step = StartupStep::new("informer-sync", "caches are being filled");
        let health = Health::new(vec![Arc::new(Ping), step.clone()]);
        let (code, text) = get(&health, "readyz", None, "").await;
        assert_eq!(code, 500);
        assert!(text.contains("[-]informer-sync failed: reason withheld"), "{text}");
        assert_eq!(get(&health, "livez", None, "").await, (200, "ok".to_owned()));
        assert_eq!(get(&health, "readyz", None, "exclude=informer-sync").await.0, 200);
        step.done();
        assert_eq!(get(&health, "readyz", None, "").await, (200, "ok".to_owned()));
        let (_, text) = get(&health, "readyz", None, "verbose").await;
        assert_eq!(text, "[+]ping ok\n[+]informer-sync ok\nreadyz check passed\n");
        assert_eq!(get(&health, "readyz", Some("ping"), "").await, (200, "ok".to_owned()));
        assert_eq!(get(&health, "readyz", Some("nope"), "").await.0, 404);
    }
}
