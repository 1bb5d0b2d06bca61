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
mod replication;
mod reported;
mod storage;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::Args;

use super::global::Global;
use super::show::{self, Doc, MapBuilder};
use crate::ToolError;
use examination::Examination;
use finding::{DoctorVerdict, Finding};
pub use reported::examine;

const CERTIFICATE_DAYS: u32 = 30;

/// Options of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Warn about certificates that expire within this many days.
    #[arg(long, default_value_t = CERTIFICATE_DAYS)]
    certificate_days: u32,
    /// Show only warnings and faults.
    #[arg(long, short)]
    quiet: bool,
}

pub(crate) async fn run(global: &Global, doctor: Doctor) -> Result<(), ToolError> {
    let mut with_short_timeout = global.clone();
    with_short_timeout.command_timeout = global.command_timeout.min(Duration::from_secs(3));
    with_short_timeout.dialing.request_timeout = Some(with_short_timeout.command_timeout);
    let examination = Examination::collect(&with_short_timeout).await;
    let findings =
        run_checks(&examination, jiff::Timestamp::now().as_second(), doctor.certificate_days);
    let worst =
        findings.iter().map(|finding| finding.verdict).fold(DoctorVerdict::Healthy, Ord::max);
    let displayed: Vec<_> =
        findings.iter().filter(|found| !doctor.quiet || found.needs_attention()).collect();
    global.output.show(
        || {
            MapBuilder::new()
                .with("verdict", worst.as_str())
                .with("findings", Doc::list(displayed.iter().copied(), Finding::document))
                .into()
        },
        || displayed.iter().map(|finding| finding.line()).collect::<String>().into(),
        || {
            let text: String = displayed.iter().map(|finding| finding.text()).collect();
            format!("{text}\n{}\n", summary(&findings, worst))
        },
    )?;
    match worst.exit_code() {
        0 => Ok(()),
        code => Err(ToolError::Verdict(code)),
    }
}

fn summary(findings: &[Finding], worst: DoctorVerdict) -> String {
    let count = |verdict| findings.iter().filter(|found| found.verdict == verdict).count();
    let (warnings, bad) = (count(DoctorVerdict::Warning), count(DoctorVerdict::Bad));
    let all = findings.len();
    let skipped = match count(DoctorVerdict::Skipped) {
        0 => String::new(),
        skipped => format!(", {skipped} skipped"),
    };
    match worst {
        DoctorVerdict::Healthy => format!("{all} checks: no problems found{skipped}"),
        _ => format!("{all} checks: {bad} need urgent attention, {warnings} warnings{skipped}"),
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

impl Finding {
    /// Formats the finding for the `simple` output format: one line of tab-separated fields.
    fn line(&self) -> String {
        let next = self.next.as_deref().unwrap_or_default();
        format!("{}\t{}\t{}\t{next}\n", self.verdict.as_str(), self.check, self.evidence)
    }

    fn text(&self) -> String {
        let next = match &self.next {
            Some(next) => format!("\n          next: {next}"),
            None => String::new(),
        };
        let evidence = show::text::safe_lines(self.evidence.as_bytes());
        format!("{:<8}  {}: {evidence}{next}\n", self.verdict.as_str().to_uppercase(), self.check)
    }
}
