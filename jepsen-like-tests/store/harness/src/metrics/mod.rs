//! Checks etcd's alerts and dashboard with a real Prometheus that scrapes three members: every
//! panel has values, no alert fires while the cluster is healthy, and the right alerts fire when
//! members are killed. Before that, `values` compares the counters with etcd's.
//!
//! Must not know: which metrics exist; the expressions determine that.

mod expressions;
mod prometheus;
mod values;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::http_client::{self, OpenResponse};
use crate::process::{self, Member, POLL, Programs, ServerKind};
use expressions::{ALERTS, HealthyAlertState, PANELS, fill_selectors};
use prometheus::{Prometheus, Sample};

/// How long to wait for a panel to have values, or for an expected alert to fire.
const DEADLINE: Duration = Duration::from_secs(40);

/// The result of the metrics suite.
#[derive(Debug, Default)]
pub struct MetricsOutcome {
    /// The number of expressions that returned the expected result.
    pub passed: u64,
    /// The descriptions of the expressions that returned an unexpected result.
    pub findings: Vec<String>,
}

impl MetricsOutcome {
    fn add(&mut self, name: &str, wrong: Option<String>) {
        match wrong {
            None => self.passed += 1,
            Some(wrong) => self.findings.push(format!("{name}: {wrong}")),
        }
    }
}

/// Runs the metrics suite in `folder`.
///
/// *Errors*: a failure that prevents the run, such as a missing Prometheus binary.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    prometheus: Option<PathBuf>,
) -> Result<MetricsOutcome> {
    let program = match prometheus {
        Some(program) => program,
        None => rig::cache()?.join("prometheus/usr/bin/prometheus"),
    };
    if !program.is_file() {
        bail!("{} is missing: run `build/fetch.sh prometheus`", program.display());
    }
    let mut outcome = MetricsOutcome::default();
    values::compare(programs, folder, &mut outcome).await?;
    let mut members = process::cluster(programs, ServerKind::Engram, folder, 3, &[])?;
    for member in &mut members {
        member.start()?;
    }
    for member in &mut members {
        member.ready().await?;
    }
    let urls: Vec<String> = members.iter().map(|member| member.client_url().to_owned()).collect();
    let prometheus = Prometheus::start(&program, folder, &urls).await?;
    let streams = load(&urls).await?;
    check_panels(&prometheus, &urls, &mut outcome).await?;
    check_alerts(&prometheus, &mut outcome).await?;
    drop(streams);
    lose_members(&prometheus, members, &mut outcome).await?;
    Ok(outcome)
}

/// Sends puts to each member and opens a watch on it. Returns the watch streams, which must stay
/// open.
async fn load(urls: &[String]) -> Result<Vec<OpenResponse>> {
    let mut streams = Vec::new();
    for url in urls {
        let watch = r#"{"create_request":{"key":"bG9hZA=="}}"#;
        streams.push(OpenResponse::post(url, "/v3/watch", "", watch).await?);
        put(url).await?;
    }
    Ok(streams)
}

async fn put(url: &str) -> Result<()> {
    let body = br#"{"key":"bG9hZA==","value":"bG9hZA=="}"#;
    for _ in 0..5 {
        http_client::send_request(url, "POST", "/v3/kv/put", "", body).await?;
    }
    Ok(())
}

async fn check_panels(
    prometheus: &Prometheus,
    urls: &[String],
    outcome: &mut MetricsOutcome,
) -> Result<()> {
    for (title, expression) in PANELS {
        let expression = fill_selectors(expression);
        let deadline = Instant::now() + DEADLINE;
        let wrong = loop {
            let samples = prometheus.query(&expression).await?;
            let finite = samples.iter().any(|sample| sample.value.is_finite());
            let good = finite && has_expected_values(title, &samples, urls.len());
            if good || Instant::now() > deadline {
                break (!good).then(|| format!("{samples:?} from {expression}"));
            }
            for url in urls {
                put(url).await?;
            }
            crate::pause::pause(10 * POLL).await;
        };
        outcome.add(title, wrong);
    }
    Ok(())
}

/// Returns whether a panel's samples have the values expected in this cluster.
fn has_expected_values(title: &str, samples: &[Sample], members: usize) -> bool {
    let first = samples.first().map_or(0.0, |sample| sample.value);
    let each = samples.len() == members;
    match title {
        "Up" => first == members as f64,
        "Watch streams" => first == members as f64,
        "RPC rate" | "Proposals applied" | "Proposals committed" => first > 0.0,
        "DB size" | "Memory" | "WAL fsync" | "DB fsync" | "Client traffic in"
        | "Client traffic out" | "Peer traffic in" | "Peer traffic out" => {
            each && samples.iter().all(|sample| sample.value > 0.0)
        }
        _ => true,
    }
}

async fn check_alerts(prometheus: &Prometheus, outcome: &mut MetricsOutcome) -> Result<()> {
    for (name, left, condition, healthy_state) in ALERTS {
        let whole = fill_selectors(&format!("{left} {condition}"));
        let fired = prometheus.query(&whole).await?;
        let wrong = (*healthy_state == HealthyAlertState::Quiet && !fired.is_empty())
            .then(|| format!("fires without a reason: {fired:?}"));
        // The alert with a subquery needs minutes of history, so its expression may return nothing.
        let seen =
            left.contains("[15m:1m]") || !prometheus.query(&fill_selectors(left)).await?.is_empty();
        outcome.add(name, wrong.or_else(|| (!seen).then(|| "matches no series".to_owned())));
    }
    Ok(())
}

/// Kills two members one after the other, and checks that the alerts report the lost member and
/// then the missing leader.
async fn lose_members(
    prometheus: &Prometheus,
    mut members: Vec<Member>,
    outcome: &mut MetricsOutcome,
) -> Result<()> {
    members.remove(2).kill()?;
    check_alert_fires(prometheus, "etcdMembersDown", outcome).await?;
    members.remove(1).kill()?;
    check_alert_fires(prometheus, "etcdInsufficientMembers", outcome).await?;
    check_alert_fires(prometheus, "etcdNoLeader", outcome).await
}

async fn check_alert_fires(
    prometheus: &Prometheus,
    name: &str,
    outcome: &mut MetricsOutcome,
) -> Result<()> {
    let alert = ALERTS.iter().find(|alert| alert.0 == name);
    let Some((_, left, condition, _)) = alert else { bail!("no alert is called {name}") };
    let whole = fill_selectors(&format!("{left} {condition}"));
    let deadline = Instant::now() + DEADLINE;
    let mut fired = prometheus.query(&whole).await?;
    while fired.is_empty() && Instant::now() < deadline {
        crate::pause::pause(POLL).await;
        fired = prometheus.query(&whole).await?;
    }
    let wrong = fired.is_empty().then(|| "does not fire when it should".to_owned());
    outcome.add(&format!("{name} with members gone"), wrong);
    Ok(())
}
