//! Parses arguments and environment variables into the raw value and source of each flag.
//! Invariant: a flag overrides its environment variable; if a flag is repeated, the last occurrence
//! wins. Must not know: the meaning of a value.

use std::collections::BTreeMap;

use go_text::duration;

use super::secrets::{mask_url_value, mask_value};
use super::text::{FlagToken, NumberProblem, go_bool, go_integer, nearest};
use super::{ConfigError, FLAGS, Flag, FlagKind};

/// Where a value came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueSource {
    /// A command-line flag.
    Argument,
    /// An `ETCD_*` variable.
    Environment,
    /// The file of `--config-file`.
    File,
}

/// The explicitly set flag values by name, and the warnings from parsing them.
#[derive(Debug, Clone, Default)]
pub struct FlagValues {
    values: BTreeMap<&'static str, (String, ValueSource)>,
    /// The warnings to log, one line each.
    pub warnings: Vec<String>,
}

impl FlagValues {
    /// Returns the value of a flag if it was set explicitly.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(text, _)| text.as_str())
    }

    /// Whether a value was given in the configuration file.
    pub(crate) fn is_from_file(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|(_, source)| *source == ValueSource::File)
    }

    /// Returns a copy whose secrets are masked, for logging.
    pub(crate) fn without_secrets(&self) -> Self {
        let mut masked = self.clone();
        for (name, (value, _)) in &mut masked.values {
            *value = mask_value(name, value);
        }
        masked
    }

    /// Stores a flag value whose syntax has already been validated.
    pub(crate) fn set(&mut self, flag: &'static Flag, text: String, source: ValueSource) {
        self.values.insert(flag.name, (text, source));
    }

    /// Returns the value of a flag, or its default if it was not set.
    pub(crate) fn or_default(&self, flag: &'static Flag) -> &str {
        self.get(flag.name).unwrap_or(flag.default)
    }

    /// Returns the explicitly set flags and their values, sorted by name.
    pub(crate) fn flags(&self) -> impl Iterator<Item = (&'static Flag, &str)> {
        self.values.iter().filter_map(|(name, (text, _))| Some((Flag::find(name)?, text.as_str())))
    }
}

/// Parses the arguments (without the program name) and the environment.
///
/// *Errors*: an unknown flag (with a suggestion of the closest known flag), a missing or invalid
/// value, or a positional argument. An unknown `ETCD_*` variable is only a warning, as in etcd.
pub fn parse(
    args: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<FlagValues, ConfigError> {
    let mut given = FlagValues::default();
    let mut args = args.iter();
    while let Some(word) = args.next() {
        if word == "--" {
            if let Some(word) = args.next() {
                return Err(not_a_flag(word));
            }
            break;
        }
        let token = FlagToken::split(word).ok_or_else(|| not_a_flag(word))?;
        let name = token.name;
        let flag = find_flag(name, &mut given.warnings)?;
        let is_switch = matches!(flag.kind, FlagKind::Bool | FlagKind::Anything);
        let Some(value) = token.take_value(is_switch, &mut args) else {
            return Err(ConfigError::new(format!("flag needs an argument: -{name}")));
        };
        let value = normalize_value(flag, value, &format!("flag -{name}"))?;
        given.values.insert(flag.name, (value, ValueSource::Argument));
    }
    if config_file(&given, environment).is_none() {
        add_environment(&mut given, environment)?;
    }
    Ok(given)
}

/// Returns the configuration file path from the arguments, or else from the environment. *Source*:
/// etcd.
pub(super) fn config_file<'a>(
    given: &'a FlagValues,
    environment: &'a BTreeMap<String, String>,
) -> Option<&'a str> {
    let variable = || environment.get("ETCD_CONFIG_FILE").map(String::as_str);
    given.get("config-file").or_else(variable).filter(|path| !path.is_empty())
}

fn not_a_flag(word: &str) -> ConfigError {
    ConfigError::unusable(format!("{:?} is not a valid flag", mask_url_value(word)))
}

/// The prefix of many flags up to etcd 3.6. Tools that launch etcd still pass these flags.
const OLD_PREFIX: &str = "experimental-";

fn find_flag(name: &str, warnings: &mut Vec<String>) -> Result<&'static Flag, ConfigError> {
    if let Some(flag) = Flag::find(name) {
        return Ok(flag);
    }
    if let Some(flag) = name.strip_prefix(OLD_PREFIX).and_then(Flag::find) {
        warnings.push(format!("--{name} is an old name; it is read as --{}", flag.name));
        return Ok(flag);
    }
    let hint = nearest(name, FLAGS.iter().map(|flag| flag.name))
        .map(|near| format!("; did you mean --{near}?"))
        .unwrap_or_default();
    Err(ConfigError::new(format!("flag provided but not defined: -{name}{hint}")))
}

fn add_environment(
    given: &mut FlagValues,
    environment: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    for (variable, value) in environment {
        let Some(rest) = variable.strip_prefix("ETCD_") else { continue };
        let name = rest.to_ascii_lowercase().replace('_', "-");
        let Some(flag) = Flag::find(&name) else {
            let hint = nearest(&name, FLAGS.iter().map(|flag| flag.name))
                .and_then(Flag::find)
                .map(|near| format!("; did you mean {}?", near.variable()))
                .unwrap_or_default();
            given.warnings.push(format!("unrecognized environment variable {variable}{hint}"));
            continue;
        };
        // etcd treats an empty variable as not set.
        if value.is_empty() {
            continue;
        }
        if given.values.contains_key(flag.name) {
            given.warnings.push(format!("--{name} is given as a flag; {variable} is not read"));
            continue;
        }
        // Compat: etcd exits with code 1 for an invalid environment variable.
        let value = normalize_value(flag, value.clone(), variable);
        let value = value.map_err(|error| ConfigError::unusable(error.text))?;
        given.values.insert(flag.name, (value, ValueSource::Environment));
    }
    Ok(())
}

/// Validates the syntax of a flag's value and returns it, with numbers normalized to decimal.
pub(super) fn normalize_value(
    flag: &Flag,
    value: String,
    place: &str,
) -> Result<String, ConfigError> {
    let range = match flag.kind {
        FlagKind::Unsigned => 0..=i128::from(u64::MAX),
        FlagKind::Signed => i128::from(i64::MIN)..=i128::from(i64::MAX),
        _ => return check_value(flag, &value, place).map(|()| value),
    };
    let number = go_integer(&value).and_then(|number| match number {
        number if range.contains(&number) => Ok(number),
        // Compat: Go rejects a sign on an unsigned number.
        number if number < 0 && flag.kind == FlagKind::Unsigned => Err(NumberProblem::Form),
        _ => Err(NumberProblem::Range),
    });
    number.map(|number| number.to_string()).map_err(|problem| {
        let reason = match problem {
            NumberProblem::Form => "parse error",
            NumberProblem::Range => "value out of range",
        };
        ConfigError::new(format!("invalid value {value:?} for {place}: {reason}"))
    })
}

fn check_value(flag: &Flag, value: &str, place: &str) -> Result<(), ConfigError> {
    let bad = |reason: String| {
        let value = mask_value(flag.name, value);
        Err(ConfigError::new(format!("invalid value {value:?} for {place}: {reason}")))
    };
    match flag.kind {
        // Compat: Go's flag package uses a different message for booleans.
        FlagKind::Bool if go_bool(value).is_none() => match place.strip_prefix("flag ") {
            Some(flag) => {
                let text = format!("invalid boolean value {value:?} for {flag}: parse error");
                Err(ConfigError::new(text))
            }
            None => bad("parse error".to_owned()),
        },
        FlagKind::Duration if duration::parse_unsigned(value).is_err() => {
            bad("parse error".to_owned())
        }
        FlagKind::Gates => match super::gates::check(value) {
            Ok(()) => Ok(()),
            Err(error) => bad(error.text),
        },
        FlagKind::Urls if !value.is_empty() => match super::Endpoint::read_list(value) {
            Ok(_) => Ok(()),
            Err(error) => bad(error.text),
        },
        _ => Ok(()),
    }
}
