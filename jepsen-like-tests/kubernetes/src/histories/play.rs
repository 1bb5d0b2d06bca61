//! Plays one round: starts the cluster, runs the workloads under faults, waits until everything has
//! converged, and checks the history.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::faults::Faults;
use super::finding::Finding;
use super::gateway::Gateway;
use super::history::{ApiHistory, Call, Outcome, Request};
use super::round::{Phase, Round, SERVERS};
use super::traffic::Traffic;
use super::{controllers, rules, workloads};
use crate::pause::{self, TIMEOUT};
use crate::webhook_server::{WebhookIdentity, WebhookServer};

/// The time in which the controllers must finish their work after the last request.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(180);

/// Plays a round with faults for `length`, and returns its findings and its history.
pub(super) async fn play(round: &Round, length: Duration) -> Result<(Vec<Finding>, ApiHistory)> {
    let cluster = Cluster::start(round).await?;
    let gateway = Gateway::new(cluster.member_ports());
    let traffic = Traffic::new(round, &cluster);
    let script = async {
        let result = run_phases(round, &cluster, &gateway, &traffic, length).await;
        if let Err(error) = result {
            let rule = if round.phase() == Phase::Settling { "convergence" } else { "round" };
            round.report(Finding::new(rule, format!("{error:#}")));
        }
        complete_history(round, &gateway).await
    };
    let completed = tokio::select! {
        completed = script => completed,
        Err(error) = gateway.follow(round) => Err(error),
        Err(error) = gateway.probe(round) => Err(error),
        Err(error) = cluster.supervise() => Err(error),
    };
    let mut history = traffic.caller.history.take();
    drop(traffic);
    drop(cluster);
    for call in &mut history.calls {
        call.ceiling = gateway.ceiling(call.ended).unwrap_or(u64::MAX);
    }
    let mut findings = match completed {
        Ok(()) => check(round, &history),
        Err(error) => vec![Finding::new("round", format!("{error:#}"))],
    };
    findings.extend(round.take_findings());
    findings.extend(find_panics(round)?);
    Ok((findings, history))
}

/// Writes the journal and both histories into the round's folder.
pub(super) fn save(round: &Round, history: &ApiHistory, findings: &[Finding]) -> Result<()> {
    let mut store = String::new();
    for change in round.store.borrow().changes() {
        let object = change.after.as_deref().map_or("deleted".to_owned(), describe_object);
        writeln!(store, "{} {:.2?} {} {object:.4000}", change.revision, change.seen, change.key)?;
    }
    for (name, text) in [
        ("findings.txt", findings.iter().map(|it| format!("{it}\n")).collect()),
        ("journal.txt", round.journal()),
        ("calls.txt", history.calls.iter().map(|it| format!("{it}\n")).collect()),
        ("watches.txt", history.watches.iter().map(|it| format!("{it:?}\n")).collect()),
        ("store.txt", store),
    ] {
        std::fs::write(round.folder.join(name), text)?;
    }
    Ok(())
}

/// Leaves out the managed fields, which would push the status beyond the end of the line.
fn describe_object(object: &Value) -> String {
    let mut object = object.clone();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    object.to_string()
}

async fn run_phases(
    round: &Round,
    cluster: &Cluster<'_>,
    gateway: &Gateway,
    traffic: &Traffic<'_>,
    length: Duration,
) -> Result<()> {
    let identity = WebhookIdentity::generate();
    let webhook = WebhookServer::start(&identity).await?;
    let client_config =
        json!({"url": format!("{}/", webhook.url()), "caBundle": identity.ca_bundle});
    let faults = Faults { round, cluster, gateway, webhook: &webhook };
    wait_for_servers(cluster).await?;
    let phases = async {
        tokio::try_join!(traffic.prepare(client_config), workloads::prepare(round))?;
        round.enter(Phase::Faults);
        let prepared = traffic.caller.history.borrow().calls.len();
        let clock = async {
            pause::pause(length).await;
            // On a slow machine, the faults last until there is something to check.
            pause::until("a read and a write succeed under the faults", TIMEOUT, async || {
                let work = count_successes(&traffic.caller.history.borrow().calls[prepared..]);
                (!work.contains(&0)).then_some(()).ok_or_else(|| format!("{work:?}"))
            })
            .await?;
            round.enter(Phase::Settling);
            Ok(())
        };
        tokio::try_join!(clock, faults.run(), traffic.run(), workloads::run(round))?;
        let [reads, writes] = count_successes(&traffic.caller.history.borrow().calls[prepared..]);
        round.counts.add("successful reads", reads);
        round.counts.add("successful writes", writes);
        wait_for_servers(cluster).await?;
        wait_for_controllers(round, gateway).await?;
        traffic.wait_for_caches().await?;
        round.enter(Phase::Stopping);
        Ok(())
    };
    tokio::select! {
        result = try_join(phases, controllers::run(round)) => result.map(drop),
        Err(error) = traffic.keep_releasing() => Err(error),
    }
}

async fn wait_for_servers(cluster: &Cluster<'_>) -> Result<()> {
    pause::until("all API servers are ready", TIMEOUT, async || {
        let starting = (0..SERVERS).find(|&server| cluster.is_starting(server));
        starting.map_or(Ok(()), |server| Err(format!("server {server} is not")))
    })
    .await
}

/// Waits until the controllers have no work left, and reports the work that they never do.
async fn wait_for_controllers(round: &Round, gateway: &Gateway) -> Result<()> {
    complete_history(round, gateway).await?;
    let deadline = round.now() + SETTLING_TIMEOUT;
    loop {
        let mut left = rules::check_settled(&round.store.borrow());
        left.extend(workloads::check_settled(round));
        let is_settled = !left.iter().any(|finding| finding.fails(round.api));
        if is_settled || round.now() > deadline {
            round.note(&format!("the wait for the controllers ends with {} findings", left.len()));
            left.into_iter().for_each(|finding| round.report(finding));
            return Ok(());
        }
        pause::pause(Duration::from_millis(500)).await;
    }
}

/// Waits until the history has every revision that the store has now.
async fn complete_history(round: &Round, gateway: &Gateway) -> Result<()> {
    let now = round.now();
    pause::until("the store's history is complete", TIMEOUT, async || {
        let needed = gateway.ceiling(now).ok_or("the store does not respond")?;
        let known = round.store.borrow().last_revision();
        (known >= needed).then_some(()).ok_or_else(|| format!("revision {known} of {needed}"))
    })
    .await
}

fn check(round: &Round, history: &ApiHistory) -> Vec<Finding> {
    [rules::check(&round.store.borrow(), history, &round.counts), workloads::check(round)].concat()
}

/// Returns the numbers of successful reads and of successful writes.
fn count_successes(calls: &[Call]) -> [u64; 2] {
    let done = calls.iter().filter(|call| matches!(call.outcome, Outcome::Done(_)));
    let (reads, writes): (Vec<_>, Vec<_>) =
        done.partition(|call| matches!(call.request, Request::Get(_) | Request::List { .. }));
    [reads.len() as u64, writes.len() as u64]
}

/// Returns the first panic in each log.
fn find_panics(round: &Round) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for entry in std::fs::read_dir(&round.folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "log") {
            findings.extend(rig::find_panic(&path).map(|text| Finding::new("process", text)));
        }
    }
    Ok(findings)
}
