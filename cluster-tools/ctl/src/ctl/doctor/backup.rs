//! Checks the backup archives.

use super::super::observe::Sample;
use super::examination::Examination;
use super::finding::Finding;

const CHECK: &str = "backup";
const UPLOAD_INTERVAL: &str = "engram_backup_upload_interval_seconds";
const GAP_WARNING_S: f64 = 10.0;
const GAP_BAD_S: f64 = 300.0;
/// A local archive has a size limit by default, so only a period below this is reported.
const LOCAL_RETAINED_MIN_S: f64 = 24.0 * 3600.0;

/// Returns `None` if no member has an archive.
pub(super) fn check(examination: &Examination) -> Option<Finding> {
    let samples = || examination.samples.iter().filter(|sample| sample.metrics.is_some());
    let archives = Vec::from_iter(samples().flat_map(|sample| {
        ["shared", "local"].into_iter().filter_map(|kind| ArchiveSample::find(sample, kind))
    }));
    let mut parts = Vec::from_iter(archives.iter().map(ArchiveSample::check_writer));
    parts.extend(archives.iter().filter_map(ArchiveSample::check_contents));
    let has_url = |sample: &Sample| ArchiveSample::find(sample, "shared").is_some();
    let is_shared = samples().any(has_url);
    parts.extend(samples().filter(|it| is_shared && !has_url(it)).map(|sample| {
        Finding::warning(CHECK, format!("the backup stops while {} leads", sample.name()))
            .with_next_step("give every member the same --backup-url")
    }));
    parts.extend(archives.iter().filter_map(ArchiveSample::check_volume));
    let shared = archives.iter().filter(|it| it.kind == "shared");
    let place = shared.filter_map(ArchiveSample::find_url).next().map(|url| format!(", in {url}"));
    let summary = match is_shared {
        _ if archives.iter().any(ArchiveSample::is_starting) => {
            "an archive is starting, and is not current yet"
        }
        true => "the archive is current",
        false => "the archives are current, but only on the members' own disks",
    };
    (!parts.is_empty())
        .then(|| Finding::worst(CHECK, parts, summary.to_owned() + &place.unwrap_or_default()))
}

/// The metrics of one archive of one member.
struct ArchiveSample<'a> {
    sample: &'a Sample,
    kind: &'static str,
    gap_s: f64,
}

impl<'a> ArchiveSample<'a> {
    fn find(sample: &'a Sample, kind: &'static str) -> Option<Self> {
        let gap_s =
            sample.metrics.as_ref()?.labelled("engram_backup_gap_seconds", "archive", kind)?;
        Some(Self { sample, kind, gap_s })
    }

    fn read(&self, metric: &str) -> Option<f64> {
        self.sample.metrics.as_ref()?.labelled(metric, "archive", self.kind)
    }

    fn is_set(&self, metric: &str) -> bool {
        self.read(metric) > Some(0.0)
    }

    /// Returns `None` for a member of release 0.3.0.
    fn find_url(&self) -> Option<&'a str> {
        let all = self.sample.metrics.as_ref()?.series(UPLOAD_INTERVAL);
        all.iter().find(|it| it.label("archive") == Some(self.kind))?.label("url")
    }

    fn check_volume(&self) -> Option<Finding> {
        let is_at_risk = self.kind == "shared" && self.is_set("engram_backup_on_data_volume");
        let (url, name) = (self.find_url().filter(|_| is_at_risk)?, self.sample.name());
        let text = format!("the archive {url} is on the same volume as the data of {name}");
        Some(Finding::warning(CHECK, text).with_next_step("give --backup-url a bucket or a share"))
    }

    /// Returns whether the writer knows of no snapshot, so that the gap is only a lower bound.
    fn is_starting(&self) -> bool {
        self.gap_s > 0.0 && self.read("engram_backup_snapshot_timestamp_seconds") == Some(0.0)
    }

    fn check_writer(&self) -> Finding {
        let (name, kind, gap_s) = (self.sample.name(), self.kind, self.gap_s);
        let bound = if self.is_starting() { ", and perhaps everything before" } else { "" };
        let gap = format!("the {kind} archive of {name} lacks the last {gap_s:.0} s{bound}");
        let finding = if self.is_set("engram_backup_rehearsal_failed") {
            Finding::bad(
                CHECK,
                format!("{name} could not restore the {kind} archive in a rehearsal"),
            )
        } else if gap_s > GAP_BAD_S {
            Finding::bad(CHECK, gap)
        } else if gap_s > GAP_WARNING_S + self.read(UPLOAD_INTERVAL).unwrap_or(0.0) {
            Finding::warning(CHECK, gap)
        } else if self.is_set("engram_backup_failing") {
            let follows =
                kind == "shared" && !self.is_set("engram_backup_revision") && gap_s == 0.0;
            let cause = if follows { ", or has other settings than the leader" } else { "" };
            Finding::warning(CHECK, format!("{name} cannot update the {kind} archive{cause}"))
        } else {
            return Finding::ok(CHECK, name);
        };
        finding.with_next_step(format!("search the log of {name} for \"archive\""))
    }

    fn check_contents(&self) -> Option<Finding> {
        let (retained_s, is_local) =
            (self.read("engram_backup_retained_seconds")?, self.kind == "local");
        let source = self.find_url().unwrap_or("SOURCE").replace('\'', r"'\''");
        let verify = format!("`engram backup verify '{source}'` names them and the intact periods");
        let (problem, next_step) = if self.is_set("engram_backup_damaged_files") {
            ("has missing or damaged files".to_owned(), verify.as_str())
        } else if self.is_set("engram_backup_lacks_keys") {
            (
                "lacks the cluster's keys, so it cannot restore the cluster alone".to_owned(),
                "run `engram backup keygen`, and give every server --backup-public-key",
            )
        } else if self.is_set("engram_backup_retention_shortened")
            && (!is_local || retained_s < LOCAL_RETAINED_MIN_S)
        {
            (
                format!(
                    "reaches back only {:.0} minutes, because of its size limit or deleted files",
                    (retained_s / 60.0).ceil()
                ),
                if is_local {
                    "raise --local-backup-max-bytes, or lower --backup-retention"
                } else {
                    "raise --backup-max-bytes, or lower --backup-retention"
                },
            )
        } else {
            return None;
        };
        let text = format!("the {} archive of {} {problem}", self.kind, self.sample.name());
        Some(Finding::warning(CHECK, text).with_next_step(next_step))
    }
}
