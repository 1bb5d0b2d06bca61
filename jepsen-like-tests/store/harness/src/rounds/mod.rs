//! Crash rounds: three real members under load, with one fault per round followed by all checkers.
//!
//! A round starts a load on fresh keys, injects and heals a fault, and continues the load. Then the
//! load stops and the members must agree: every acknowledged write is present, every watcher saw
//! the store's order without gaps, duplicates or reordering, HashKV and the state digest are equal
//! on all members, each key's history is linearizable, and multi-key transactions are strictly
//! serializable.
//!
//! Invariants: a fault is injected between acknowledged writes (the round waits for the load's
//! counter, not for a fixed time); a round whose fault could not be injected is a failure.
//!
//! Must not know: how the checkers work.

pub(crate) mod client;
mod fault;
pub(crate) mod lists;
pub(crate) mod verdict;
pub(crate) mod watcher;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

pub use fault::Fault;
pub(crate) use fault::wait_for_new_write;

use crate::access::ClientAccess;
use crate::process::{self, Member, POLL, Programs, ServerKind};
use client::RoundLoad;
use lists::{ListClients, ListIsolation};
use watcher::RoundsWatcher;

/// The number of load clients, spread over the cluster's members.
const CLIENTS: usize = 9;

/// The number of acknowledged writes to wait for before a fault, and again after it is healed.
const WRITES_AROUND_FAULT: u64 = 150;

/// How long the cluster may take to accept writes again, and for its members to converge.
pub(crate) const RECOVERY_DEADLINE: Duration = Duration::from_secs(60);

/// The pass, failure and operation counts, accumulated over all rounds or drills of a test run.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of rounds without findings.
    pub passed: u64,
    /// The number of rounds with findings.
    pub failed: u64,
    /// The number of operations that received a response.
    pub completed: u64,
    /// The number of operations with an unknown outcome.
    pub unknown: u64,
    /// The number of multi-key transactions that were checked.
    pub transactions: u64,
    /// The number of watch events that were checked.
    pub events: u64,
    /// The longest time without an acknowledged write after a fault, in milliseconds.
    pub longest_gap_ms: u128,
}

/// Runs `rounds` rounds on one cluster in `folder`, with faults chosen randomly from `seed`.
pub async fn run(programs: &Programs, folder: &Path, seed: u64, rounds: u64) -> Result<Summary> {
    // Use short timers, because each round waits for an election and thirty rounds must finish
    // within minutes.
    let timers = ["--heartbeat-interval=100", "--election-timeout=1000"];
    let mut members = process::cluster(programs, ServerKind::Engram, folder, 3, &timers)?;
    for member in &mut members {
        member.start()?;
    }
    for member in &mut members {
        member.ready().await?;
    }
    let mut summary = Summary::default();
    for round in 0..rounds {
        let fault = Fault::draw(seed, round);
        let started = Instant::now();
        let findings = run_round(&mut members, seed, round, fault, &mut summary).await?;
        let verdict = if findings.is_empty() { "ok" } else { "FAILED" };
        println!("round {round} {fault:?} {verdict} in {:.1} s", started.elapsed().as_secs_f64());
        for finding in &findings {
            println!("  {finding}");
        }
        if findings.is_empty() {
            summary.passed += 1;
        } else {
            summary.failed += 1;
            println!("  again: engram-harness rounds --seed {seed} --rounds {rounds}");
        }
    }
    Ok(summary)
}

async fn run_round(
    members: &mut [Member],
    seed: u64,
    round: u64,
    fault: Fault,
    summary: &mut Summary,
) -> Result<Vec<String>> {
    let urls: Vec<String> = members.iter().map(|member| member.client_url().to_owned()).collect();
    let first_revision = verdict::agreed_revision(&urls).await? + 1;
    let watchers: Vec<RoundsWatcher> =
        urls.iter().map(|url| RoundsWatcher::start(url.clone(), first_revision)).collect();
    let load = Arc::new(RoundLoad::new(seed, round));
    let endpoints = ClientAccess::all_plain(&urls);
    let clients = client::start(&load, &endpoints, CLIENTS)?;
    let list_clients = ListClients::start(&load, &endpoints, ListIsolation::Strict)?;

    wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_FAULT, "before the fault")
        .await?;
    let gap = fault.inject(members, &load).await?;
    wait_for_acknowledged(&load, load.acknowledged() + WRITES_AROUND_FAULT, "after the fault")
        .await?;

    load.stop();
    let mut operations = Vec::new();
    for client in clients {
        operations.extend(client.await?);
    }
    let transactions = list_clients.finish(&endpoints[0]).await?;
    summary.transactions += transactions.len() as u64;
    summary.longest_gap_ms = summary.longest_gap_ms.max(gap.as_millis());
    let mut findings = verdict::check_round(
        ServerKind::Engram,
        &urls,
        watchers,
        first_revision,
        operations,
        summary,
    )
    .await?;
    let anomalies = checkers::list_append::check(&transactions);
    findings.extend(anomalies.iter().map(|anomaly| anomaly.finding.to_string()));
    Ok(findings)
}

/// Waits until the load has `count` acknowledged writes.
pub(crate) async fn wait_for_acknowledged(load: &RoundLoad, count: u64, when: &str) -> Result<()> {
    let deadline = Instant::now() + RECOVERY_DEADLINE;
    while load.acknowledged() < count {
        if Instant::now() > deadline {
            bail!("{} acknowledged writes {when} instead of {count}", load.acknowledged());
        }
        crate::pause::pause(POLL / 4).await;
    }
    Ok(())
}
