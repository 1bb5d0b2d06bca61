//! Checks the backup archives.

use super::super::observe::Sample;
use super::examination::Examination;
use super::finding::Finding;

const CHECK: &str = "backup";
const GAP_WARNING_S: f64 = 10.0;
const GAP_BAD_S: f64 = 300.0;

/// Returns `None` if no member has an archive.
pub(super) fn check(examination: &Examination) -> Option<Finding> {
    let samples = || examination.samples.iter().filter(|sample| sample.metrics.is_some());
    let archives =
        samples().flat_map(|it| ["shared", "local"].map(|archive| check_archive(it, archive)));
    let mut parts = Vec::from_iter(archives.flatten());
    let has_url = |sample: &Sample| check_archive(sample, "shared").is_some();
    let is_shared = samples().any(has_url);
    parts.extend(samples().filter(|it| is_shared && !has_url(it)).map(|sample| {
        Finding::warning(CHECK, format!("the backup stops while {} leads", sample.name()))
            .with_next_step("give every member the same --backup-url")
    }));
    let summary = match is_shared {
        true => "the archive is current",
        false => "the archives are current, but only on the members' own disks",
    };
    (!parts.is_empty()).then(|| Finding::worst(CHECK, parts, summary.to_owned()))
}

fn check_archive(sample: &Sample, archive: &str) -> Option<Finding> {
    let read = |metric| sample.metrics.as_ref()?.labelled(metric, "archive", archive);
    let (name, gap_s) = (sample.name(), read("engram_backup_gap_seconds")?);
    let gap = format!("the {archive} archive of {name} lacks the last {gap_s:.0} s");
    let finding = if read("engram_backup_rehearsal_failed")? > 0.0 {
        Finding::bad(
            CHECK,
            format!("{name} could not restore the {archive} archive in a rehearsal"),
        )
    } else if gap_s > GAP_BAD_S {
        Finding::bad(CHECK, gap)
    } else if gap_s > GAP_WARNING_S {
        Finding::warning(CHECK, gap)
    } else if read("engram_backup_failing")? > 0.0 {
        Finding::warning(CHECK, format!("{name} cannot update the {archive} archive"))
    } else {
        return Some(Finding::ok(CHECK, name));
    };
    Some(finding.with_next_step(format!("search the log of {name} for \"archive\"")))
}
