//! The errors of the cron parser.

use crate::duration::DurationError;
use crate::zone::ZoneError;

/// The reason why a line is not a schedule. The messages are those of robfig/cron.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum ScheduleError {
    /// The line is empty.
    #[error("empty spec string")]
    Empty,
    /// No fields follow the zone. Compat: robfig/cron panics, and kube-apiserver reports the panic.
    #[error("invalid schedule format: runtime error: slice bounds out of range [:-1]")]
    OnlyZone,
    /// The zone is invalid.
    #[error("provided bad location {name}: {reason}")]
    Zone { name: String, reason: ZoneError },
    /// The word after `@` is unknown.
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    /// The duration after `@every` is invalid.
    #[error("failed to parse duration {line}: {reason}")]
    Duration { line: String, reason: DurationError },
    /// The line does not have five fields.
    #[error("expected exactly 5 fields, found {}: [{}]", .0.len(), .0.join(" "))]
    FieldCount(Vec<String>),
    /// A range has more than two ends.
    #[error("too many hyphens: {0}")]
    TooManyHyphens(String),
    /// A range has more than one step.
    #[error("too many slashes: {0}")]
    TooManySlashes(String),
    /// A range starts below the field's minimum.
    #[error("beginning of range ({start}) below minimum ({min}): {range}")]
    BelowMinimum { start: u64, min: u64, range: String },
    /// A range ends above the field's maximum.
    #[error("end of range ({end}) above maximum ({max}): {range}")]
    AboveMaximum { end: u64, max: u64, range: String },
    /// A range ends before it starts.
    #[error("beginning of range ({start}) beyond end of range ({end}): {range}")]
    Reversed { start: u64, end: u64, range: String },
    /// A step is zero.
    #[error("step of range should be a positive number: {0}")]
    ZeroStep(String),
    /// A number is negative.
    #[error("negative number ({number}) not allowed: {text}")]
    Negative { number: i64, text: String },
    /// A number is malformed or too large.
    #[error("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: {reason}")]
    Number { text: String, reason: &'static str },
}
