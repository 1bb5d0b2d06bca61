//! Parses the `--log-*` flags (outputs, level, format and rotation), with etcd's checks and
//! messages. Must not know: files.

use super::ConfigError;
use super::values::Values;

/// The log format selected by `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Console,
}

/// The settings for `--enable-log-rotation`: when the log file is rotated, and how many old files
/// are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRotation {
    /// The size at which the file is rotated, in bytes.
    pub bytes_max: u64,
    /// Rotated files are removed after this many days; 0 keeps them.
    pub age_days_max: u64,
    /// How many rotated files are kept; 0 keeps all.
    pub files_max: usize,
    /// Whether rotated files are named with local time instead of UTC.
    pub local_time: bool,
    /// Whether rotated files are compressed.
    pub compress: bool,
}

/// Returns the log outputs. *Errors*: `default` is combined with another output.
pub(super) fn outputs(values: &Values<'_>) -> Result<Vec<String>, ConfigError> {
    let mut outputs = values.list("log-outputs");
    if outputs.is_empty() {
        outputs.push("default".to_owned());
    }
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return Err(ConfigError::unusable("multi logoutput for \"default\" is not supported yet"));
    }
    // Compat: `/dev/null` anywhere in the list disables all other outputs.
    if outputs.iter().any(|output| output == "/dev/null") {
        outputs = vec!["/dev/null".to_owned()];
    }
    outputs.dedup();
    Ok(outputs)
}

/// Validates `--logger`. Compat: `zap` has been the only logger since etcd 3.5.
pub(super) fn check_logger(text: &str) -> Result<(), ConfigError> {
    match text {
        "zap" => Ok(()),
        "capnslog" => Err(ConfigError::unusable("--logger=capnslog is removed in v3.5")),
        other => Err(ConfigError::unusable(format!("unknown logger option {other:?}"))),
    }
}

pub(super) fn level(text: &str) -> Result<String, ConfigError> {
    let level = match text.to_ascii_lowercase().as_str() {
        "debug" => "debug",
        "info" | "" => "info",
        "warn" | "warning" => "warn",
        "error" | "dpanic" | "panic" | "fatal" => "error",
        _ => return Err(ConfigError::new(format!("unrecognized level: {text:?}"))),
    };
    Ok(level.to_owned())
}

pub(super) fn format(text: &str) -> Result<LogFormat, ConfigError> {
    match text {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        other => Err(ConfigError::unusable(format!(
            "unknown log format: {other}, supported values json, console"
        ))),
    }
}

/// The rotation settings; `None` without `--enable-log-rotation`.
pub(super) fn rotation(values: &Values<'_>) -> Result<Option<LogRotation>, ConfigError> {
    if !values.switch("enable-log-rotation") {
        return Ok(None);
    }
    let is_file = |output: &&String| !matches!(output.as_str(), "default" | "stderr" | "stdout");
    let outputs = outputs(values)?;
    let files = outputs.iter().filter(is_file).count();
    // Compat: standard output and error together are accepted; nothing is rotated then.
    if files > 1 || files == 0 && outputs.len() == 1 {
        return Err(ConfigError::unusable(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined",
        ));
    }
    read_rotation(values.text("log-rotation-config-json")).map(Some)
}

const BYTES_PER_MIB: u64 = 1024 * 1024;
/// The default log file size for rotation, in MiB. *Source*: etcd.
const ROTATION_MIB_DEFAULT: u64 = 100;

fn read_rotation(text: &str) -> Result<LogRotation, ConfigError> {
    let improper = |reason: String| {
        ConfigError::unusable(format!("improperly formatted log rotation config: {reason}"))
    };
    let read: serde_json::Value =
        serde_json::from_str(text).map_err(|error| improper(error.to_string()))?;
    let invalid = |key: &str| ConfigError::unusable(format!("invalid log rotation config: {key}"));
    let keys = read.as_object().ok_or_else(|| invalid("it must be an object"))?;
    // Compat: Go matches JSON keys case-insensitively.
    let value = |name: &str| {
        let found = keys.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    };
    let number = |key: &str| match value(key) {
        None => Ok(0),
        Some(value) => value.as_u64().ok_or_else(|| invalid(key)),
    };
    let switch = |key: &str| match value(key) {
        None => Ok(false),
        Some(value) => value.as_bool().ok_or_else(|| invalid(key)),
    };
    let mib = match number("maxsize")? {
        0 => ROTATION_MIB_DEFAULT,
        mib => mib,
    };
    Ok(LogRotation {
        bytes_max: mib.saturating_mul(BYTES_PER_MIB),
        age_days_max: number("maxage")?,
        files_max: usize::try_from(number("maxbackups")?).unwrap_or(usize::MAX),
        local_time: switch("localtime")?,
        compress: switch("compress")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_levels_are_case_insensitive() {
        let cases = [("INFO", "info"), ("Warning", "warn"), ("FATAL", "error"), ("", "info")];
        for (given, meant) in cases {
            assert_eq!(level(given), Ok(meant.to_owned()), "{given}");
        }
        assert!(level("loud").is_err());
    }

    #[test]
    fn log_rotation_json_is_parsed_as_in_go() {
        let read = read_rotation(r#"{"MaxSize": 1, "maxBackups": 2, "Compress": true}"#);
        let rotation = LogRotation {
            bytes_max: BYTES_PER_MIB,
            age_days_max: 0,
            files_max: 2,
            local_time: false,
            compress: true,
        };
        assert_eq!(read, Ok(rotation));
        for wrong in [r#"{"maxsize": "1"}"#, r#"{"compress": 1}"#, "[]", "{"] {
            assert!(read_rotation(wrong).is_err(), "{wrong}");
        }
    }
}
