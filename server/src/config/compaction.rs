//! `--auto-compaction-*`, with etcd's checks and messages.

use std::time::Duration;

use go_text::duration;

use super::ConfigError;
use super::values::Values;

/// The policy for automatic compaction of the revision history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Automatic compaction is disabled.
    Off,
    /// Keeps the history of this recent period.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}

/// The maximum value of a Go duration, in seconds.
const GO_SECONDS_MAX: u64 = i64::MAX as u64 / 1_000_000_000;

/// Parses the auto-compaction flags. *Source*: etcd's `parseCompactionRetention`: a plain number
/// means revisions or hours, and anything else is a duration.
pub(super) fn auto_compaction(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<AutoCompaction, ConfigError> {
    let retention = values.text("auto-compaction-retention");
    let by_revision = match values.text("auto-compaction-mode") {
        "revision" => true,
        "periodic" => false,
        "" => return Err(ConfigError::unusable("undefined auto-compaction-mode")),
        other => {
            let text = format!("unknown auto-compaction-mode {other:?}");
            return Err(ConfigError::unusable(text));
        }
    };
    let retention = if retention.is_empty() { "0" } else { retention };
    let wrong = |reason: String| {
        ConfigError::unusable(format!("error parsing CompactionRetention: {reason}"))
    };
    let period = duration::parse_unsigned(retention).map_err(|error| wrong(error.to_string()));
    match (retention.parse::<i64>(), by_revision) {
        (Ok(0), _) => Ok(AutoCompaction::Off),
        (Ok(count @ 1..), true) => Ok(AutoCompaction::Revisions(count)),
        (Ok(hours @ 1..), false) => {
            let seconds = hours.unsigned_abs().checked_mul(3600).filter(|s| *s <= GO_SECONDS_MAX);
            seconds.map(Duration::from_secs).map_or(period, Ok).map(AutoCompaction::Periodic)
        }
        _ => match period? {
            Duration::ZERO => Ok(AutoCompaction::Off),
            period if by_revision => {
                // Compat: in revision mode, a duration is read as its number of nanoseconds. This
                // is unintended, but etcd accepts it.
                warnings.push(format!(
                    "--auto-compaction-retention={retention} is not a number of revisions; \
                     it is read as a revision count so large that nothing is compacted"
                ));
                let count = i64::try_from(period.as_nanos()).unwrap_or(i64::MAX);
                Ok(AutoCompaction::Revisions(count))
            }
            period => Ok(AutoCompaction::Periodic(period)),
        },
    }
}
