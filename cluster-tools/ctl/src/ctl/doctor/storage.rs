//! Checks the members' disks and data.

use std::time::Duration;

use proto::status::EtcdError;

use super::super::observe::{self, Sample, Series};
use super::super::show::units::bytes;
use super::examination::Examination;
use super::finding::{DoctorVerdict, Finding};
use crate::catalogue::Id;

/// The fsync duration that causes a warning. *Source*: the first histogram bucket above the 100 ms
/// threshold of the alert `EngramSlowDisk`.
const SYNC_WARNING: Duration = Duration::from_millis(128);
const SYNC_BAD: Duration = Duration::from_millis(1024);
/// The database size that causes a warning. *Units*: percent of the quota.
const QUOTA_WARNING: u64 = 80;
const QUOTA_BAD: u64 = 95;
/// The database size below which defragmenting is not worthwhile.
const FRAGMENTS_BYTES_MIN: i64 = 100 << 20;
const SPACE_ADVICE: &str = "enlarge the volume or delete other files; `engram ctl compaction \
    REVISION` and `engram ctl defrag` free the space of old revisions";

/// Reports members whose disk hangs or is full, or whose files are damaged.
pub(super) fn check_faults(examination: &Examination) -> Finding {
    let parts = examination.responding().map(|(sample, status, _)| {
        let name = sample.name();
        let fault =
            |reason| sample.metrics.as_ref()?.labelled("engram_storage_fault", "reason", reason);
        let errors = status.errors.iter().map(String::as_str).filter(|error| {
            observe::parse_alarm(error).is_none() && *error != EtcdError::NoLeader.message()
        });
        let errors = errors.collect::<Vec<_>>().join(", ");
        let details = if errors.is_empty() { String::new() } else { format!(" ({errors})") };
        match (fault("damaged"), fault("stalled")) {
            (Some(1.0..), _) => {
                Finding::bad("storage", format!("{name} has damaged files{details}"))
                    .with_next_step(replacement_advice(examination, sample))
            }
            (_, Some(1.0..)) => {
                Finding::bad("storage", format!("the disk of {name} hangs{details}"))
                    .with_next_step(
                        "check the disk; the member recovers by itself when the disk responds",
                    )
            }
            _ if fault("full").is_some_and(|fault| fault > 0.0) => {
                Finding::bad("storage", format!("{name} lags, because its disk is full"))
                    .with_next_step(
                        "free space on its volume; the member then catches up by itself",
                    )
            }
            _ if !errors.is_empty() => Finding::bad("storage", format!("{name} reports {errors}"))
                .with_next_step(format!("read the log of {name}")),
            (None, None) => Finding::skipped("storage", format!("{name} has no such metric")),
            _ => Finding::ok("storage", name),
        }
    });
    Finding::worst("storage", parts.collect(), "no member reports a fault".to_owned())
}

/// Returns whether the member reports damaged files.
pub(super) fn is_damaged(sample: &Sample) -> bool {
    let fault = || sample.metrics.as_ref()?.labelled("engram_storage_fault", "reason", "damaged");
    fault().is_some_and(|fault| fault > 0.0)
}

/// Returns advice on how to replace a damaged member. Such a member still votes while it is
/// running, but would not restart.
fn replacement_advice(examination: &Examination, damaged: &Sample) -> String {
    let name = damaged.name();
    let command = format!("`engram ctl member replace {name} --name NAME --peer-urls URL`");
    let (all, healthy, quorum) = observe::count_voters(&examination.samples);
    if !damaged.is_voter() || (examination.list_error.is_none() && healthy > quorum) {
        format!("stop {name}, then run {command}")
    } else if all == 1 && examination.list_error.is_none() {
        format!(
            "keep {name} running, because it may not start again: copy the keys that it can still \
             read, then restore a snapshot"
        )
    } else {
        format!(
            "keep {name} running, because the quorum needs its vote: bring back the members that \
             are down, then run {command} with another address"
        )
    }
}

/// Checks the duration of the log's fsyncs since each member started.
pub(super) fn check_syncs(examination: &Examination) -> Finding {
    const NAME: &str = "etcd_disk_wal_fsync_duration_seconds";
    let parts = examination.responding().map(|(sample, ..)| {
        // With few syncs, the 99th percentile is just the slowest sync, so the median is used
        // instead.
        let has_many = sample.metric(&format!("{NAME}_count")).is_some_and(|count| count >= 100.0);
        let (share, which) = if has_many { (0.99, "1 in 100") } else { (0.5, "half of the") };
        let bound = sample.metrics.as_ref().and_then(|metrics| metrics.quantile(NAME, share));
        let Some(bound_s) = bound else {
            return Finding::skipped("disk", format!("{} reports no sync times", sample.name()));
        };
        let text = |limit: Duration| {
            format!("{}: {which} syncs take over {} ms", sample.name(), limit.as_millis())
        };
        let next = "put the log on a faster or dedicated disk with --wal-dir";
        match Duration::try_from_secs_f64(bound_s).unwrap_or(Duration::MAX) {
            bound if bound > SYNC_BAD => Finding::bad("disk", text(SYNC_BAD)).with_next_step(next),
            bound if bound > SYNC_WARNING => {
                Finding::warning("disk", text(SYNC_WARNING)).with_next_step(next)
            }
            _ => Finding::ok("disk", sample.name()),
        }
    });
    let ok_evidence = format!("syncs finish within {} ms", SYNC_WARNING.as_millis());
    Finding::worst("disk", parts.collect(), ok_evidence)
}

/// Checks the free space on each member's volumes.
pub(super) fn check_space(examination: &Examination) -> Finding {
    let parts = examination.responding().flat_map(|(sample, ..)| {
        let volumes = sample.metrics.iter().flat_map(|it| it.series("engram_disk_available_bytes"));
        let mut parts: Vec<_> = volumes.filter_map(|free| check_volume(sample, free)).collect();
        parts.extend(check_shortage(sample, &parts));
        if parts.is_empty() {
            parts.push(Finding::skipped("space", format!("{} has no such metric", sample.name())));
        }
        parts
    });
    Finding::worst("space", parts.collect(), "all volumes have enough free space".to_owned())
}

/// Reports a shortage that the free space of the member's `volumes` does not show: that of the
/// cluster, or that of a member whose free space has come from its reserve.
fn check_shortage(sample: &Sample, volumes: &[Finding]) -> Option<Finding> {
    let metrics = sample.metrics.as_ref()?;
    let is_short = |scope| metrics.labelled("engram_disk_shortage", "scope", scope) > Some(0.0);
    let is_leader = sample.status.as_ref().is_ok_and(|it| Some(it.leader) == sample.id());
    let is_reported = volumes.iter().any(|it| it.verdict == DoctorVerdict::Bad);
    let text = if is_short("cluster") && is_leader {
        "no running majority has disk space, so writes that add data are rejected".to_owned()
    } else if is_short("member") && !is_reported {
        format!("{} is short of disk space", sample.name())
    } else {
        return None;
    };
    Some(Finding::bad("space", text).with_next_step(SPACE_ADVICE))
}

fn check_volume(sample: &Sample, available: &Series) -> Option<Finding> {
    let (volume, free) = (available.label("volume")?, available.value);
    let metric = |name| sample.metrics.as_ref()?.labelled(name, "volume", volume);
    let (size, reserve) = (metric("engram_disk_size_bytes")?, metric("engram_disk_reserve_bytes")?);
    let (name, megabytes) = (sample.name(), free / 1e6);
    let text = format!("the {volume} volume of {name} has {megabytes:.0} MB free");
    Some(if free < reserve {
        Finding::bad("space", text).with_next_step(SPACE_ADVICE)
    } else if free < 1.5 * reserve || free < size / 10.0 {
        Finding::warning("space", text).with_next_step(SPACE_ADVICE)
    } else {
        Finding::ok("space", text)
    })
}

/// Checks how much of its quota each member uses.
pub(super) fn check_quota(examination: &Examination) -> Finding {
    let mut max_percent = 0;
    let parts = examination.responding().map(|(sample, status, _)| {
        let quota = u64::try_from(status.db_size_quota).unwrap_or(0);
        let Some(percent) = sample.quota_used().saturating_mul(100).checked_div(quota) else {
            return Finding::skipped("quota", format!("{} reports no quota", sample.name()));
        };
        max_percent = max_percent.max(percent);
        let text = format!("{} uses {percent} % of {}", sample.name(), bytes(quota));
        let next = "engram ctl compaction REVISION, engram ctl defrag --cluster; or a larger \
                    --quota-backend-bytes";
        match percent {
            QUOTA_BAD.. => Finding::bad("quota", text).with_next_step(next),
            QUOTA_WARNING.. => Finding::warning("quota", text).with_next_step(next),
            _ => Finding::ok("quota", text),
        }
    });
    let parts = parts.collect();
    Finding::worst("quota", parts, format!("at most {max_percent} % is used"))
}

/// Reports large databases that consist mostly of unused space.
pub(super) fn check_fragmentation(examination: &Examination) -> Finding {
    let parts = examination.responding().map(|(sample, status, _)| {
        let size = |size: i64| bytes(u64::try_from(size).unwrap_or(0));
        let (used, all) = (status.db_size_in_use, status.db_size);
        let text = format!("{} uses {} of {}", sample.name(), size(used), size(all));
        if all <= FRAGMENTS_BYTES_MIN || used >= all / 2 {
            return Finding::ok("fragments", text);
        }
        let endpoint = sample.target.endpoint.as_deref().unwrap_or_default();
        Finding::warning("fragments", text)
            .with_next_step(format!("engram ctl defrag --endpoints {endpoint}"))
    });
    Finding::worst("fragments", parts.collect(), "no database is mostly empty".to_owned())
}

/// Reports active alarms.
pub(super) fn check_alarms(examination: &Examination) -> Finding {
    if examination.responding().next().is_none() {
        return Finding::unchecked("alarms");
    }
    let raised = observe::alarms(&examination.samples);
    if raised.is_empty() {
        return Finding::ok("alarms", "no alarm is active".to_owned());
    }
    let each =
        raised.iter().map(|(kind, id)| format!("{kind} of {id:x} ({})", examination.name_of(*id)));
    let next = if raised.iter().any(|(kind, _)| *kind == "REPAIR_FAILED") {
        "engram ctl repair status"
    } else if raised.iter().any(|(kind, _)| *kind == "CORRUPT") {
        "engram ctl endpoint hashkv --cluster, then `member replace` the one that differs"
    } else {
        "free space as the checks `space` and `quota` advise, then run `engram ctl alarm disarm`"
    };
    Finding::bad("alarms", each.collect::<Vec<_>>().join(", ")).with_next_step(next)
}

/// Compares the hashes of the members' histories.
pub(super) fn check_hashes(examination: &Examination) -> Finding {
    if examination.list_error.is_none()
        && examination.samples.len() == 1
        && examination.responding().count() == 1
    {
        return Finding::ok("hashes", "a single member has no peer to compare with".to_owned());
    }
    let (mut found, mut parts) = (Vec::new(), Vec::new());
    for (sample, _, tests) in examination.responding() {
        let name = sample.name();
        match &tests.hash {
            None => {}
            Some(Ok(hash)) => found.push((name, hash)),
            Some(Err(failure)) => {
                let text = format!("{name} could not compute its hash ({})", failure.reason);
                // These failures are not faults: hashing a large database can time out, and a
                // compaction may remove the requested revision.
                let harmless = [Id::Timeout, Id::NoLeader, Id::Compacted, Id::PermissionDenied];
                parts.push(match harmless.contains(&failure.id) {
                    true => Finding::skipped("hashes", text),
                    false => Finding::warning("hashes", text).with_next_step(format!(
                        "read its log; if it is damaged, {}",
                        replacement_advice(examination, sample)
                    )),
                });
            }
        }
    }
    let [(_, first), _, ..] = found.as_slice() else {
        parts.push(Finding::skipped("hashes", "fewer than two members to compare".to_owned()));
        return Finding::worst("hashes", parts, String::new());
    };
    let revision = first.hash_revision;
    parts.push(if found.iter().any(|(_, it)| it.compact_revision != first.compact_revision) {
        Finding::skipped("hashes", "not comparable while a compaction is in progress".to_owned())
    } else if found.iter().all(|(_, it)| it.hash == first.hash) {
        Finding::ok("hashes", String::new())
    } else {
        let each: Vec<_> = found.iter().map(|(name, it)| format!("{name} {}", it.hash)).collect();
        let text = format!("members differ at revision {revision}: {}", each.join(", "));
        Finding::bad("hashes", text).with_next_step(
            "run `engram backup save --endpoints URL FILE` for each, then `member replace` the one \
             that differs",
        )
    });
    Finding::worst("hashes", parts, format!("{} members agree at revision {revision}", found.len()))
}
