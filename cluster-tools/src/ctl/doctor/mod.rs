//! `doctor`: checks a cluster for problems, and reports the verdict, the evidence and the next
//! command for each finding.
//!
//! Invariants: the command only reads; a check that reached no member is skipped, never OK; each
//! verdict is a pure function of the examination, so that each can be tested.
//!
//! Must not know: how to repair anything.

mod certificates;
mod examination;
mod finding;
mod membership;
mod replication;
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

/// Options of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Warn about certificates that expire within this many days.
    #[arg(long, default_value_t = 30)]
    certificate_days: u32,
    /// Show only warnings and faults.
    #[arg(long, short)]
    quiet: bool,
}

pub(crate) async fn run(global: &Global, doctor: Doctor) -> Result<(), ToolError> {
    let mut brisk = global.clone();
    brisk.command_timeout = global.command_timeout.min(Duration::from_secs(3));
    brisk.dialing.request_timeout = Some(brisk.command_timeout);
    let seen = Examination::of(&brisk).await;
    let findings = judge(&seen, jiff::Timestamp::now().as_second(), doctor.certificate_days);
    let worst = findings.iter().map(|finding| finding.verdict).fold(DoctorVerdict::Well, Ord::max);
    let shown: Vec<_> =
        findings.iter().filter(|found| !doctor.quiet || found.needs_attention()).collect();
    global.output.show(
        || {
            MapBuilder::new()
                .with("verdict", worst.word())
                .with("findings", Doc::list(shown.iter().copied(), Finding::document))
                .into()
        },
        || shown.iter().map(|finding| finding.line()).collect::<String>().into(),
        || {
            let text: String = shown.iter().map(|finding| finding.text()).collect();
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
        DoctorVerdict::Well => format!("{all} checks: no problems found{skipped}"),
        _ => format!("{all} checks: {bad} need urgent attention, {warnings} warnings{skipped}"),
    }
}

/// Runs all checks and returns their findings, in the order in which an operator would investigate.
fn judge(seen: &Examination, now_s: i64, certificate_days: u32) -> Vec<Finding> {
    vec![
        membership::members(seen),
        membership::quorum(seen, now_s),
        membership::leader(seen),
        membership::learners(seen),
        replication::reads(seen),
        replication::links(seen),
        replication::lag(seen),
        storage::faults(seen),
        storage::syncs(seen),
        storage::space(seen),
        replication::clocks(seen),
        storage::quota(seen),
        storage::fragments(seen),
        membership::versions(seen),
        storage::alarms(seen),
        storage::hashes(seen),
        certificates::check(seen, now_s, certificate_days),
    ]
}

impl Finding {
    /// Formats the finding for the `simple` output format: one line of tab-separated fields.
    fn line(&self) -> String {
        let next = self.next.as_deref().unwrap_or_default();
        format!("{}\t{}\t{}\t{next}\n", self.verdict.word(), self.check, self.evidence)
    }

    fn text(&self) -> String {
        let next = match &self.next {
            Some(next) => format!("\n          next: {next}"),
            None => String::new(),
        };
        let evidence = show::text::safe_lines(self.evidence.as_bytes());
        format!("{:<8}  {}: {evidence}{next}\n", self.verdict.word().to_uppercase(), self.check)
    }
}
