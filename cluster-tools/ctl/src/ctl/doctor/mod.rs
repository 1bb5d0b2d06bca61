//! `doctor`: checks a cluster for problems, and reports the verdict, the evidence and the next
//! command for each finding.
//!
//! Invariants: the command only reads; a check that reached no member is skipped, never OK; each
//! verdict is a pure function of the examination, so that each can be tested.
//!
//! Must not know: how to repair anything.

mod backup;
mod certificates;
mod examination;
mod finding;
mod following;
mod membership;
mod output;
mod replication;
mod reported;
mod storage;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::global::Global;
use super::local::{Diagnosis, StoreAccess};
use crate::ToolError;
use examination::Examination;
use finding::Finding;
pub use reported::examine;

pub(super) const CERTIFICATE_DAYS: u32 = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Warn about certificates that expire within this many days.
    #[arg(long, default_value_t = CERTIFICATE_DAYS)]
    pub(super) certificate_days: u32,
    /// Show only warnings and faults.
    #[arg(long, short)]
    quiet: bool,
    /// Also write a new file for a bug report, without secrets and stored values.
    #[arg(long, value_name = "FILE")]
    pub(super) bundle: Option<PathBuf>,
}

pub(crate) async fn run(global: &Global, doctor: Doctor) -> Result<(), ToolError> {
    // The findings quote the endpoints.
    let has_credentials = |it: &String| it.contains('@') && !it.starts_with("unix");
    if doctor.bundle.is_some() && global.endpoints.iter().any(has_credentials) {
        let text = "an endpoint cannot contain a user or a password; use --user";
        return Err(ToolError::Usage(text.to_owned()));
    }
    let mut with_short_timeout = global.clone();
    with_short_timeout.command_timeout = global.command_timeout.min(REQUEST_TIMEOUT);
    with_short_timeout.dialing.request_timeout = Some(with_short_timeout.command_timeout);
    let examination = Examination::collect(&with_short_timeout, true, true).await;
    doctor.report(&global.output, diagnose(&examination, doctor.certificate_days))
}

/// Runs the checks of `doctor` on the store of an `engram cluster`.
pub async fn examine_store(store: StoreAccess, with_hashes: bool) -> Result<Diagnosis, ToolError> {
    let global = Global::for_store(store, REQUEST_TIMEOUT)?;
    Ok(diagnose(&Examination::collect(&global, with_hashes, false).await, CERTIFICATE_DAYS))
}

fn diagnose(examination: &Examination, certificate_days: u32) -> Diagnosis {
    let findings = run_checks(examination, jiff::Timestamp::now().as_second(), certificate_days);
    let members = examination.responding().map(|(sample, status, _)| {
        json!({
            "name": sample.name(), "etcd_version": status.version,
            "quota_bytes": status.db_size_quota, "metrics": sample.metrics,
            "used_bytes": sample.quota_used(),
        })
    });
    Diagnosis {
        findings: findings.into_iter().map(Finding::into_message).collect(),
        details: json!({"members": Vec::from_iter(members)}),
    }
}

/// Runs all checks and returns their findings, in the order in which an operator would investigate.
fn run_checks(examination: &Examination, now_s: i64, certificate_days: u32) -> Vec<Finding> {
    let always = [
        membership::check_members(examination),
        membership::check_quorum(examination, now_s),
        membership::check_leader(examination),
        membership::check_learners(examination),
        replication::check_reads(examination),
        replication::check_links(examination),
        replication::check_lag(examination),
        storage::check_faults(examination),
        storage::check_syncs(examination),
        storage::check_space(examination),
        replication::check_clocks(examination),
        storage::check_quota(examination),
        storage::check_fragmentation(examination),
        membership::check_versions(examination),
        storage::check_alarms(examination),
        storage::check_hashes(examination),
        certificates::check(examination, now_s, certificate_days),
    ];
    always
        .into_iter()
        .chain(backup::check(examination))
        .chain(following::check(examination))
        .collect()
}
