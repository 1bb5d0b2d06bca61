//! The checks and responses of `/health`, `/livez` and `/readyz`.

use axum::http::StatusCode;
use proto::etcdserverpb::{AlarmType, RangeRequest};

use crate::member::Member;
use crate::member::auth::Caller;
use crate::member::error::ServeError;

/// A check of `/livez` or `/readyz`. The variants are in the order in which the response lists
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeCheck {
    /// No corruption alarm is raised.
    DataCorruption,
    /// The member serves a read from its own state.
    SerializableRead,
    /// The member serves a read that a quorum confirms.
    LinearizableRead,
    /// The member is not a learner.
    NonLearner,
}

impl ProbeCheck {
    /// The checks of `/livez`.
    pub const LIVE: &[ProbeCheck] = &[ProbeCheck::SerializableRead];
    /// The checks of `/readyz`.
    pub const READY: &[ProbeCheck] = &[
        ProbeCheck::DataCorruption,
        ProbeCheck::SerializableRead,
        ProbeCheck::LinearizableRead,
        ProbeCheck::NonLearner,
    ];

    /// Returns the name of the check, as used in paths and responses.
    pub const fn name(self) -> &'static str {
        match self {
            ProbeCheck::DataCorruption => "data_corruption",
            ProbeCheck::SerializableRead => "serializable_read",
            ProbeCheck::LinearizableRead => "linearizable_read",
            ProbeCheck::NonLearner => "non_learner",
        }
    }

    async fn run(self, member: &Member) -> Result<(), CheckError> {
        match self {
            ProbeCheck::DataCorruption => {
                let corrupt = AlarmType::Corrupt as i32;
                match member.reader().alarms().iter().any(|alarm| alarm.alarm == corrupt) {
                    true => Err(CheckError::CorruptAlarm),
                    false => member
                        .reader()
                        .damage()
                        .map_or(Ok(()), |damage| Err(CheckError::Damaged(damage))),
                }
            }
            ProbeCheck::SerializableRead => Ok(probe_read(member, true).await?),
            // Compat: this is the check that fails in etcd when the disk hangs.
            ProbeCheck::LinearizableRead => match member.disk_stall().or(member.full_disk()) {
                Some(fault) => Err(CheckError::Disk(fault)),
                None => Ok(probe_read(member, false).await?),
            },
            ProbeCheck::NonLearner => match member.is_learner() {
                true => Err(CheckError::Learner),
                false => Ok(()),
            },
        }
    }
}

/// The reason why a check failed. The message is part of the response.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("alarm activated: CORRUPT")]
    CorruptAlarm,
    /// A read found corrupt data, which the store describes.
    #[error("{0}")]
    Damaged(String),
    #[error("{0}")]
    Disk(&'static str),
    #[error("not supported for learner")]
    Learner,
    #[error(transparent)]
    Read(#[from] ServeError),
}

/// Checks that the member can serve a read. Compat: this is the range request that etcd sends to
/// itself, limited to one key and without values.
async fn probe_read(member: &Member, serializable: bool) -> Result<(), ServeError> {
    let range = RangeRequest {
        key: vec![0].into(),
        keys_only: true,
        limit: 1,
        serializable,
        ..Default::default()
    };
    if !serializable {
        member.follower.check_current()?;
    }
    member.range(&Caller::member(), range).await.map(drop)
}

/// The outcome of a group of checks.
pub(crate) struct HealthReport {
    pub(crate) healthy: bool,
    /// One line per check.
    pub(crate) lines: String,
}

/// Runs checks and counts them under `group` (`livez` or `readyz`).
pub(crate) async fn run_checks(
    member: &Member,
    group: &'static str,
    checks: &[ProbeCheck],
) -> HealthReport {
    let mut report = HealthReport { healthy: true, lines: String::new() };
    for check in checks {
        let result = check.run(member).await;
        member.metrics().record_check(group, check.name(), result.is_ok());
        let name = check.name();
        let line = match &result {
            Ok(()) => format!("[+]{name} ok\n"),
            Err(error) => format!("[-]{name} failed: {error}\n"),
        };
        report.lines.push_str(&line);
        report.healthy &= result.is_ok();
    }
    report
}

/// Returns the status code and body for `/health`.
pub(crate) async fn health(
    member: &Member,
    excluded: &[String],
    serializable: bool,
) -> (StatusCode, String) {
    let reason = unhealthy_reason(member, excluded, serializable).await;
    member.metrics().count_health_check(reason.is_none());
    match reason {
        None => (StatusCode::OK, "{\"health\":\"true\",\"reason\":\"\"}".to_owned()),
        Some(reason) => {
            let reason = serde_json::Value::String(reason);
            let body = format!("{{\"health\":\"false\",\"reason\":{reason}}}\n");
            (StatusCode::SERVICE_UNAVAILABLE, body)
        }
    }
}

async fn unhealthy_reason(
    member: &Member,
    excluded: &[String],
    serializable: bool,
) -> Option<String> {
    for alarm in member.reader().alarms() {
        let name = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
        if !excluded.iter().any(|excluded| excluded == name) {
            return Some(format!("ALARM {name}"));
        }
    }
    if !serializable
        && member.follower.forwards_to_full_source()
        && !excluded.iter().any(|it| it == "NOSPACE")
    {
        return Some("ALARM NOSPACE in the source".to_owned());
    }
    // A serializable check is a liveness probe, and a restart does not repair a disk.
    if !serializable && let Some(fault) = member.storage_fault() {
        return Some(format!("STORAGE ERROR:{fault}"));
    }
    if !serializable && member.leadership().leader.is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    probe_read(member, serializable).await.err().map(|error| format!("RANGE ERROR:{error}"))
}
