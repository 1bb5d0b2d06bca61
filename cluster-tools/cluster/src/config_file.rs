//! Merges the settings of the command line with those of the configuration file.
//!
//! Invariant: both are parsed by [`SettingFlags`], so a key accepts exactly what its flag accepts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, Parser as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::config::{Machine as _, decode_text, nearest};
use system::machine::ThisMachine;

use super::flags::{SettingFlags, SetupFlags};
use super::settings::ServerRecord;

const DEFAULT_FILE: &str = "/etc/engram/cluster.yaml";

/// The values of flags, by their names without leading dashes.
type FlagValues = BTreeMap<String, Vec<String>>;

/// The settings that `init` or `join` was given, which are stored for later starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GivenSettings {
    pub(crate) flags: FlagValues,
    pub(crate) config: Option<PathBuf>,
    /// The settings from a backup or an adopted control plane, which have the lowest precedence.
    #[serde(default)]
    pub(crate) inherited: FlagValues,
}

impl GivenSettings {
    /// Collects the settings from the `matches` of a subcommand that has [`SetupFlags`].
    pub(crate) fn new(setup: &SetupFlags, matches: &ArgMatches) -> Result<Self> {
        let command = SettingFlags::command();
        let flags = command.get_arguments().filter_map(|arg| {
            let id = arg.get_id().as_str();
            matches.value_source(id).filter(|source| *source != ValueSource::DefaultValue)?;
            let values = matches.get_raw(id)?.map(|value| value.to_string_lossy().into_owned());
            Some((arg.get_long()?.to_owned(), values.collect()))
        });
        let config = setup.config.as_ref().map(std::path::absolute).transpose()?;
        Ok(Self { flags: flags.collect(), config, inherited: FlagValues::new() })
    }

    /// Reads the configuration file, and returns its settings with the flags taking precedence.
    pub(crate) fn read(&self) -> Result<SettingFlags> {
        parse(&self.merge()?)
    }

    /// Reads the settings of a known server, whose node gets its name and address by default.
    pub(crate) fn read_for(&self, server: &ServerRecord) -> Result<SettingFlags> {
        let mut values = self.merge()?;
        if parse(&values)?.node && server.address.is_ipv4() {
            values.entry("node-name".to_owned()).or_insert(vec![server.name.clone()]);
            values.entry("node-ip".to_owned()).or_insert(vec![server.address.to_string()]);
        }
        parse(&values)
    }

    /// Returns these settings, with those of a later command line taking precedence.
    pub(crate) fn overlay(&self, later: Self) -> Self {
        let flags = self.flags.clone().into_iter().chain(later.flags).collect();
        Self {
            flags,
            config: later.config.or(self.config.clone()),
            inherited: self.inherited.clone(),
        }
    }

    /// Returns the values from all sources. A list adds to the inherited list, unless it is empty.
    pub(crate) fn merge(&self) -> Result<FlagValues> {
        let mut all = self.inherited.clone();
        for (name, values) in self.merge_file()? {
            let adds = !values.is_empty() && (name.ends_with("-arg") || name == "tls-san");
            let merged = all.entry(name).or_default();
            merged.retain(|value| adds && !values.contains(value));
            merged.extend(values);
        }
        Ok(all)
    }

    /// Lists the flags that stop applying if these settings are replaced by `new`.
    pub(crate) fn list_dropped(&self, new: &Self) -> Vec<&str> {
        let is_fixed = |name: &str| {
            matches!(name, "name" | "address" | "store-only")
                || name.ends_with("-port")
                || name.ends_with("-range")
        };
        let config = (self.config.is_some() && new.config.is_none()).then_some("config");
        let names = self.flags.keys().map(String::as_str);
        names
            .filter(|name| !is_fixed(name) && !new.flags.contains_key(*name))
            .chain(config)
            .collect()
    }

    fn merge_file(&self) -> Result<FlagValues> {
        let default = Some(Path::new(DEFAULT_FILE)).filter(|path| path.exists());
        let Some(path) = self.config.as_deref().or(default) else { return Ok(self.flags.clone()) };
        let bytes = ThisMachine.file(&path.to_string_lossy())?;
        let mut values = parse_file(&bytes).with_context(|| path.display().to_string())?;
        values.extend(self.flags.clone());
        Ok(values)
    }
}

fn parse_file(bytes: &[u8]) -> Result<FlagValues> {
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    let documents =
        serde_saphyr::from_multiple_with_options::<Value>(&decode_text(bytes)?, options)
            .map_err(|it| anyhow!(it.render_with_formatter(&serde_saphyr::UserMessageFormatter)))?;
    let mut values = FlagValues::new();
    let root = match &documents[..] {
        [] | [Value::Null] => return Ok(values),
        [Value::Object(root)] => root,
        _ => bail!("the file must hold one YAML map, with lines such as `name: one`"),
    };
    for (key, value) in root {
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let texts = items.iter().map(|item| match item {
            Value::String(text) => Ok(text.clone()),
            Value::Bool(_) => Ok(item.to_string()),
            // Other numbers are rejected, because YAML may have changed their text.
            Value::Number(_) if key.ends_with("port") => Ok(item.to_string()),
            Value::Null => bail!("the key {key:?} has an empty value"),
            _ => bail!("the key {key:?} needs text or a list of texts; quote its value"),
        });
        let texts = texts.collect::<Result<Vec<_>>>()?;
        values.insert(
            key.clone(),
            if key.ends_with("-range") { vec![texts.join(",")] } else { texts },
        );
    }
    parse(&values)?;
    Ok(values)
}

fn parse(values: &FlagValues) -> Result<SettingFlags> {
    let (command, mut args) = (SettingFlags::command(), vec![String::new()]);
    for (name, values) in values {
        let Some(arg) = command.get_arguments().find(|arg| arg.get_long() == Some(name)) else {
            let is_argument = matches!(name.as_str(), "data-dir" | "server" | "token");
            ensure!(!is_argument, "{name:?} is not a setting; pass it on the command line");
            let names = command.get_arguments().filter_map(|arg| arg.get_long());
            match nearest(&name.to_lowercase(), names) {
                Some(near) => bail!("{name:?} is not a setting; did you mean {near}?"),
                None => bail!("{name:?} is not a setting; `engram cluster init --help` lists them"),
            }
        };
        for value in values {
            if arg.get_action().takes_values() {
                args.push(format!("--{name}={value}"));
            } else if value.eq_ignore_ascii_case("true") {
                args.push(format!("--{name}"));
            } else {
                ensure!(value.eq_ignore_ascii_case("false"), "{name} must be true or false");
            }
        }
    }
    SettingFlags::try_parse_from(args).map_err(|error| {
        let text = error.to_string();
        anyhow!("{}", text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: "))
    })
}
