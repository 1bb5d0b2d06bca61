//! Converts etcd's YAML `--config-file` to the equivalent flag values.
//!
//! Compat: keys are flag names, except for the sections and names below; an unknown key has no
//! effect (etcd ignores it silently, Engram logs a warning). Durations are numbers of nanoseconds,
//! as in etcd, or strings like `10m`. With a configuration file, flags and environment variables
//! are ignored. Must not know: where the text came from.

use std::borrow::Cow;

use serde_json::{Number, Value};

use super::parse::{ValueSource, normalize_value};
use super::text::nearest;
use super::{ConfigError, FLAGS, Flag, FlagKind, FlagValues};

/// The maximum size of a configuration file, in bytes.
pub const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The nested sections of the file by path, each with the flag name for each of its keys.
const SECTIONS: [(&str, &[(&str, &str)]); 7] = [
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
            ("client-crl-file", "client-crl-file"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
            ("peer-crl-file", "peer-crl-file"),
        ],
    ),
    (
        "socket-options",
        &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")],
    ),
    ("discovery-config", &[("token", "discovery-token"), ("endpoints", "discovery-endpoints")]),
    (
        "discovery-config.client",
        &[
            ("endpoints", "discovery-endpoints"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("request-timeout", "discovery-request-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
        ],
    ),
    (
        "discovery-config.client.secure",
        &[
            ("cert", "discovery-cert"),
            ("key", "discovery-key"),
            ("cacert", "discovery-cacert"),
            ("insecure-transport", "discovery-insecure-transport"),
            ("insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
        ],
    ),
    (
        "discovery-config.client.auth",
        &[("username", "discovery-user"), ("password", "discovery-password")],
    ),
];

/// Keys from etcd's sample configuration that have had no effect since etcd 3.6. Files based on the
/// sample still contain them, so they are skipped.
const OBSOLETE_KEYS: [&str; 9] = [
    "discovery",
    "discovery-fallback",
    "discovery-proxy",
    "proxy",
    "proxy-failure-wait",
    "proxy-refresh-interval",
    "proxy-dial-timeout",
    "proxy-write-timeout",
    "proxy-read-timeout",
];

/// Returns whether a flag is a top-level key of the file. Other flags are set inside a section, or
/// cannot be set in the file.
fn is_key(flag: &Flag) -> bool {
    let sectioned = SECTIONS.iter().flat_map(|(_, keys)| *keys);
    flag.name != "config-file"
        && !OBSOLETE_KEYS.contains(&flag.name)
        && !sectioned.into_iter().any(|(_, name)| *name == flag.name)
}

/// Parses the configuration file. *Errors*: invalid YAML, or a value of the wrong type.
pub(super) fn read(bytes: &[u8]) -> Result<FlagValues, ConfigError> {
    let mut given = FlagValues::default();
    let root = match parse_yaml(&decode_text(bytes)?, &mut given)? {
        Value::Null => return Ok(given),
        Value::Object(root) => root,
        _ => return Err(wrong_type("the file", "a map of keys")),
    };
    for (key, value) in root {
        let section = SECTIONS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&key));
        match section {
            Some((name, keys)) => read_section(name, keys, value, &mut given)?,
            None => read_key(&key, value, &mut given)?,
        }
    }
    Ok(given)
}

/// Parses the YAML text. Compat: numbers with a leading zero are octal, the last of duplicate keys
/// wins, and only the first document is used.
fn parse_yaml(text: &str, given: &mut FlagValues) -> Result<Value, ConfigError> {
    use serde_saphyr::options::DuplicateKeyPolicy::{Error, LastWins};
    let read = |duplicate_keys| -> Result<Value, serde_saphyr::Error> {
        let options = serde_saphyr::options! {
            duplicate_keys: duplicate_keys,
            legacy_octal_numbers: true,
            // Keep `n` or `on` as strings, because they may be member names. Boolean flags convert
            // these words separately.
            strict_booleans: true,
            with_snippet: false,
        };
        let documents = serde_saphyr::from_multiple_with_options::<Value>(text, options)?;
        Ok(documents.into_iter().next().unwrap_or_default())
    };
    let strict = match read(Error) {
        Ok(root) => return Ok(root),
        Err(error) => error,
    };
    let root = read(LastWins).map_err(|error| {
        let reason = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
        ConfigError::unusable(format!("error converting YAML: {reason}"))
    })?;
    if let serde_saphyr::Error::DuplicateMappingKey { key, location } = strict {
        let (key, line) = (key.as_deref().unwrap_or_default(), location.line());
        given.warnings.push(format!(
            "key {key} of the configuration file is given again in line {line}; the last one counts"
        ));
    }
    Ok(root)
}

/// Decodes the file to text. Compat: a file with a byte order mark may be UTF-16, as Windows
/// editors write it.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, ConfigError> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, left) = rest.as_chunks::<2>();
        let text = String::from_utf16(&units.iter().map(|two| unit(*two)).collect::<Vec<_>>());
        text.ok().filter(|_| left.is_empty()).map(Cow::Owned)
    };
    let (text, encoding) = match bytes {
        [0xff, 0xfe, rest @ ..] => (wide(rest, u16::from_le_bytes), "UTF-16"),
        [0xfe, 0xff, rest @ ..] => (wide(rest, u16::from_be_bytes), "UTF-16"),
        [0xef, 0xbb, 0xbf, rest @ ..] => (str::from_utf8(rest).ok().map(Cow::Borrowed), "UTF-8"),
        bytes => (str::from_utf8(bytes).ok().map(Cow::Borrowed), "UTF-8"),
    };
    let invalid = || ConfigError::unusable(format!("the configuration file: it is not {encoding}"));
    text.ok_or_else(invalid)
}

fn read_section(
    name: &str,
    keys: &[(&str, &str)],
    value: Value,
    given: &mut FlagValues,
) -> Result<(), ConfigError> {
    let section = match value {
        Value::Null => return Ok(()),
        Value::Object(section) => section,
        _ => return Err(ConfigError::unusable(format!("invalid {name}"))),
    };
    for (key, value) in section {
        let path = format!("{name}.{key}");
        let inner = SECTIONS.iter().find(|(inner, _)| inner.eq_ignore_ascii_case(&path));
        if let Some((inner, keys)) = inner {
            read_section(inner, keys, value, given)?;
            continue;
        }
        let known = keys.iter().find(|(known, _)| known.eq_ignore_ascii_case(&key));
        match known.and_then(|(_, flag)| Flag::find(flag)) {
            Some(flag) => set(flag, &path, value, given)?,
            None => warn_unknown_key(&path, &key, keys.iter().map(|key| key.0), given),
        }
    }
    Ok(())
}

fn read_key(key: &str, value: Value, given: &mut FlagValues) -> Result<(), ConfigError> {
    let known = FLAGS.iter().find(|flag| flag.name.eq_ignore_ascii_case(key) && is_key(flag));
    if let Some(flag) = known {
        return set(flag, key, value, given);
    }
    if OBSOLETE_KEYS.contains(&key.to_ascii_lowercase().as_str()) {
        if !value.is_null() {
            given.warnings.push(format!("key {key} of the configuration file is obsolete"));
        }
        return Ok(());
    }
    let names = FLAGS.iter().filter(|flag| is_key(flag)).map(|flag| flag.name);
    warn_unknown_key(key, key, names.chain(SECTIONS.iter().map(|section| section.0)), given);
    Ok(())
}

fn warn_unknown_key<'a>(
    path: &str,
    key: &str,
    known: impl Iterator<Item = &'a str>,
    given: &mut FlagValues,
) {
    let hint =
        nearest(key, known).map(|near| format!("; did you mean {near}?")).unwrap_or_default();
    given.warnings.push(format!("unknown key {path} in the configuration file{hint}"));
}

fn set(
    flag: &'static Flag,
    key: &str,
    value: Value,
    given: &mut FlagValues,
) -> Result<(), ConfigError> {
    let Some(text) = as_text(flag.kind, value).map_err(|wanted| wrong_type(key, wanted))? else {
        return Ok(());
    };
    // Compat: an empty string in the file keeps the default value.
    if text.is_empty() && flag.kind != FlagKind::Text {
        return Ok(());
    }
    let text = normalize_value(flag, text, &format!("key {key}"))
        .map_err(|error| ConfigError::unusable(error.text))?;
    given.set(flag, text, ValueSource::File);
    Ok(())
}

/// Converts a YAML value to the equivalent flag text. *Shape*: `None` for null. *Errors*: a
/// description of the expected type.
fn as_text(kind: FlagKind, value: Value) -> Result<Option<String>, &'static str> {
    let text = match (kind, value) {
        (_, Value::Null) => return Ok(None),
        (FlagKind::Bool, Value::Bool(on)) => on.to_string(),
        (FlagKind::Bool, Value::String(word)) => {
            parse_yaml_bool(&word).ok_or("a boolean")?.to_string()
        }
        (FlagKind::Bool, _) => return Err("a boolean"),
        (FlagKind::Unsigned | FlagKind::Signed, Value::Number(number)) => {
            format_integer(&number).ok_or("a whole number")?
        }
        (FlagKind::Unsigned | FlagKind::Signed, _) => return Err("a number"),
        (FlagKind::Duration, Value::Number(nanos)) => {
            format!("{}ns", format_integer(&nanos).ok_or("a whole number of nanoseconds")?)
        }
        (FlagKind::Duration, Value::String(text)) => text,
        (FlagKind::Duration, _) => return Err("a number of nanoseconds or a string like 10m"),
        (_, Value::String(text)) => text,
        (_, Value::Number(number)) => format_integer(&number).unwrap_or_else(|| number.to_string()),
        (_, Value::Bool(on)) => on.to_string(),
        (_, Value::Array(items)) => {
            let texts = items.into_iter().map(|item| item.as_str().map(str::to_owned));
            texts.collect::<Option<Vec<_>>>().ok_or("a list of strings")?.join(",")
        }
        (_, Value::Object(_)) => return Err("a text"),
    };
    Ok(Some(text))
}

/// Parses a YAML 1.1 boolean word, as etcd does.
fn parse_yaml_bool(word: &str) -> Option<bool> {
    match word.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// Formats a whole number in decimal, even if it was written as a float such as `8.589934592e+09`,
/// as Helm does.
fn format_integer(number: &Number) -> Option<String> {
    match number.as_f64() {
        Some(float) if number.is_f64() => (float.fract() == 0.0).then(|| format!("{float:.0}")),
        _ => Some(number.to_string()),
    }
}

fn wrong_type(key: &str, wanted: &str) -> ConfigError {
    ConfigError::unusable(format!("configuration file: {key} must be {wanted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> (Vec<(&'static str, String)>, Vec<String>) {
        let given = read(text.as_bytes()).expect("it can be read");
        let values = given.flags().map(|(flag, value)| (flag.name, value.to_owned())).collect();
        (values, given.warnings)
    }

    #[test]
    fn numbers_are_read_as_yaml_and_helm_write_them() {
        for (text, number) in [
            ("8.589934592e+09", "8589934592"),
            ("0x80000000", "2147483648"),
            ("0X1F", "31"),
            ("0100", "64"),
            ("08", "8"),
            ("1_000", "1000"),
            ("100.0", "100"),
        ] {
            let (values, warnings) = values(&format!("quota-backend-bytes: {text}"));
            assert_eq!(values, [("quota-backend-bytes", number.to_owned())], "{text}");
            assert!(warnings.is_empty(), "{warnings:?}");
        }
        read(b"initial-cluster-token: 18446744073709551616").expect("a token may be any number");
        let invalid = read(b"quota-backend-bytes: 0.5").expect_err("half a byte");
        assert!(invalid.text.contains("quota-backend-bytes must be a whole number"), "{invalid}");
    }

    #[test]
    fn last_duplicate_key_wins_with_a_warning() {
        let (values, warnings) = values("name: b\nname: a\n");
        assert_eq!(values, [("name", "a".to_owned())]);
        let expected = "key name of the configuration file is given again in line 2; the last one \
                    counts";
        assert_eq!(warnings, [expected]);
    }

    #[test]
    fn yaml_boolean_words_are_booleans_only_for_boolean_flags() {
        for (text, wanted) in [
            ("name: n", ("name", "n")),
            ("name: on", ("name", "on")),
            ("force-new-cluster: yes", ("force-new-cluster", "true")),
            ("strict-reconfig-check: 'off'", ("strict-reconfig-check", "false")),
        ] {
            let (values, warnings) = values(text);
            assert_eq!(values, [(wanted.0, wanted.1.to_owned())], "{text}");
            assert!(warnings.is_empty(), "{warnings:?}");
        }
        assert!(read(b"force-new-cluster: maybe").is_err());
    }

    #[test]
    fn only_the_first_yaml_document_is_used() {
        let (values, _) = values("---\nname: a\n---\nname: b\n");
        assert_eq!(values, [("name", "a".to_owned())]);
        assert_eq!(self::values("").0, []);
    }

    #[test]
    fn invalid_yaml_is_reported_in_one_line_with_its_line_number() {
        let invalid = read(b"name: a\ndata-dir: [\n").expect_err("an open list").text;
        assert!(invalid.starts_with("error converting YAML: "), "{invalid}");
        assert!(!invalid.contains('\n') && invalid.contains("line 2"), "{invalid}");
    }

    #[test]
    fn nested_config_sections_map_to_flags() {
        let text = "discovery-config:\n  token: t\n  client:\n    endpoints: [a:1, b:2]\n    \
                    secure:\n      insecure-transport: true\n    auth:\n      username: ann\n";
        let (values, warnings) = values(text);
        let wanted = [
            ("discovery-endpoints", "a:1,b:2"),
            ("discovery-insecure-transport", "true"),
            ("discovery-token", "t"),
            ("discovery-user", "ann"),
        ];
        assert_eq!(values, wanted.map(|(name, value)| (name, value.to_owned())));
        assert!(warnings.is_empty(), "{warnings:?}");
    }

    #[test]
    fn obsolete_and_unknown_config_keys_are_skipped_with_warnings() {
        let (values, warnings) = values("discovery-proxy:\nproxy: 'off'\nhartbeat-interval: 1\n");
        assert!(values.is_empty(), "{values:?}");
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].contains("heartbeat-interval"), "the nearest key: {warnings:?}");
        assert!(warnings[1].contains("proxy"), "{warnings:?}");
    }

    #[test]
    fn utf16_config_is_read_in_both_byte_orders_and_rejected_if_truncated() {
        let units: Vec<u16> = "\u{feff}name: grün".encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [&little, &big] {
            assert_eq!(read(bytes).expect("it can be read").get("name"), Some("grün"));
        }
        let invalid = read(&little[..little.len() - 1]).expect_err("half a letter");
        assert!(invalid.text.contains("it is not UTF-16"), "{invalid}");
    }
}
