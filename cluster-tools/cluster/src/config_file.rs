//! Merges the settings of the command line, the configuration file and the cluster.
//!
//! A local setting takes precedence, unless the cluster's setting was changed after it.
//!
//! Invariant: all are parsed by [`SettingFlags`], so a key accepts exactly what its flag accepts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _, Parser as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use server::config::{Flag, SECRET_MASK, mask_value};
use server::config::{Machine as _, decode_text, nearest};
use system::machine::ThisMachine;

use super::flags::{SettingFlags, SetupFlags};
use super::settings::ServerRecord;
use super::shared_settings::{
    FLAG_LISTS, FlagValues, SharedSetting, SharedSettings, drop_shared, name_of,
};

const DEFAULT_FILE: &str = "/etc/engram/cluster.yaml";

/// The settings that `init` or `join` was given, which are stored for later starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GivenSettings {
    pub(crate) flags: FlagValues,
    pub(crate) config: Option<PathBuf>,
    /// The settings from a backup or an adopted control plane, which the file overrides.
    #[serde(default)]
    pub(crate) inherited: FlagValues,
    #[serde(default)]
    pub(crate) received: ReceivedSettings,
}

/// A server's copy of the cluster's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReceivedSettings {
    /// It lacks the settings that this machine had itself, so that deleting their lines ends them.
    settings: SharedSettings,
    /// The digests of the local settings that no longer apply. An empty list has an empty digest.
    superseded: BTreeMap<String, String>,
    /// The digests that `settings` had with this machine's own files, to recognize later edits.
    originals: BTreeMap<String, String>,
}

impl ReceivedSettings {
    fn new(settings: SharedSettings, superseded: BTreeMap<String, String>) -> Self {
        let originals = settings.0.iter().filter_map(|(name, setting)| {
            Some((name.clone(), setting.read_originals(name)?.digest()))
        });
        Self { originals: originals.collect(), settings, superseded }
    }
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
        Ok(Self { flags: flags.collect(), config, ..Self::default() })
    }

    /// Returns the settings from all sources. The cluster's settings have their original paths.
    pub(crate) fn read(&self) -> Result<SettingFlags> {
        parse(&self.resolve()?.merge(None))
    }

    /// Reads the configuration file and the files that it names, and applies the precedence.
    pub(crate) fn resolve(&self) -> Result<ResolvedSettings> {
        Ok(self.resolve_with(&self.read_file()?))
    }

    /// Applies the precedence, as if the configuration file had these values.
    pub(crate) fn resolve_with(&self, file: &FlagValues) -> ResolvedSettings {
        let local = self.merge_local(file);
        let mut own = SharedSettings::capture(&local);
        let ReceivedSettings { settings: mut received, superseded, originals } =
            self.received.clone();
        let is_superseded = |name: &String, it: &mut SharedSetting| {
            superseded.get(name).is_some_and(|digest| *digest == it.digest_without_files())
        };
        let ignored = SharedSettings(own.0.extract_if(.., is_superseded).collect());
        received.0.retain(|name, _| {
            let key = name.split('=').next().unwrap_or_default();
            let is_emptied = local.get(key).is_some_and(Vec::is_empty);
            !own.0.contains_key(name) && (!is_emptied || superseded.contains_key(key))
        });
        for (name, setting) in &mut received.0 {
            let is_edited = |it: &SharedSetting| originals.get(name) != Some(&it.digest());
            if let Some(edited) = setting.read_originals(name).filter(is_edited) {
                *setting = edited;
            }
        }
        let local = drop_shared(&local, |name| ignored.0.contains_key(name));
        ResolvedSettings { local, own, received, ignored }
    }

    /// Takes the cluster's settings, except for those that this machine sets itself.
    pub(crate) fn receive(&mut self, settings: &SharedSettings) -> Result<()> {
        self.received = ReceivedSettings::new(settings.clone(), self.received.superseded.clone());
        let resolved = self.resolve()?;
        for name in resolved.shared().list_differences(settings) {
            system::help::print_error(&format!("this server's {name} differs from the cluster's"));
        }
        self.received.settings = resolved.received;
        Ok(())
    }

    /// Makes exactly these shared settings apply, until a local setting is edited.
    pub(crate) fn enforce(&mut self, mut settings: SharedSettings) -> Result<()> {
        let local = self.merge_local(&self.read_file()?);
        let emptied = local.iter().filter(|(_, values)| values.is_empty());
        let mut superseded = BTreeMap::from_iter(emptied.map(|it| (it.0.clone(), String::new())));
        for (name, own) in SharedSettings::capture(&local).0 {
            if settings.0.get(&name) == Some(&own) {
                settings.0.remove(&name);
            } else {
                superseded.insert(name, own.digest_without_files());
            }
        }
        self.received = ReceivedSettings::new(settings, superseded);
        Ok(())
    }

    /// Forgets that a local setting was superseded once it has been edited, so that it applies if
    /// it gets its earlier value again.
    pub(crate) fn forget_edited(&mut self, resolved: &ResolvedSettings) {
        let superseded = &mut self.received.superseded;
        superseded
            .retain(|name, digest| digest.is_empty() || resolved.ignored.0.contains_key(name));
    }

    /// Forgets the received values that local edits have replaced, so that an outdated value, which
    /// may have a removed token, never returns. Save the result only once the server is ready.
    pub(crate) fn forget_replaced(&mut self, resolved: &ResolvedSettings) {
        let ReceivedSettings { settings, originals, .. } = &mut self.received;
        let edited = resolved.received.0.iter().filter(|it| settings.0.get(it.0) != Some(it.1));
        originals.extend(edited.map(|(name, it)| (name.clone(), it.digest())));
        settings.clone_from(&resolved.received);
    }

    /// Returns these settings, with those of a later command line taking precedence.
    pub(crate) fn overlay(&self, later: Self) -> Self {
        let mut earlier = self.clone();
        let repeated = SharedSettings::capture(&later.flags);
        earlier.received.superseded.retain(|name, _| !repeated.0.contains_key(name));
        let flags = self.flags.clone().into_iter().chain(later.flags).collect();
        Self { flags, config: later.config.or(self.config.clone()), ..earlier }
    }

    /// Returns the values of this machine. A list adds to the inherited list, unless it is empty.
    fn merge_local(&self, file: &FlagValues) -> FlagValues {
        let mut all = self.inherited.clone();
        for (name, values) in
            FlagValues::from_iter(file.clone().into_iter().chain(self.flags.clone()))
        {
            let adds = !values.is_empty() && (name.ends_with("-arg") || name == "tls-san");
            let merged = all.entry(name).or_default();
            merged.retain(|value| adds && !values.contains(value));
            merged.extend(values);
        }
        all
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

    pub(crate) fn file_path(&self) -> Option<&Path> {
        self.config.as_deref().or(Some(Path::new(DEFAULT_FILE)).filter(|path| path.exists()))
    }

    pub(crate) fn read_file(&self) -> Result<FlagValues> {
        let Some(path) = self.file_path() else { return Ok(FlagValues::new()) };
        let bytes = ThisMachine.file(&path.to_string_lossy())?;
        let mut values = parse_file(&bytes).with_context(|| path.display().to_string())?;
        // Only a value after an equals sign can be masked, so such a list is never shown. It does
        // not stop the start if a flag replaces it.
        for key in FLAG_LISTS {
            if let Some(fault) = values.get(key).and_then(|all| describe_malformed(key, all)) {
                ensure!(self.flags.contains_key(key), "{}: {fault}", path.display());
                values.remove(key);
            }
        }
        Ok(values)
    }
}

/// The settings with which a server starts.
#[derive(Clone, PartialEq)]
pub(crate) struct ResolvedSettings {
    /// The values of this machine that apply.
    pub(crate) local: FlagValues,
    /// The shared settings among `local`.
    own: SharedSettings,
    /// The settings from the cluster that apply.
    pub(crate) received: SharedSettings,
    /// The settings of this machine that the cluster has superseded.
    pub(crate) ignored: SharedSettings,
}

/// The settings of a running server.
#[derive(Serialize, Deserialize)]
pub(crate) struct SettingsInUse {
    /// The settings that are not shared.
    pub(crate) machine: FlagValues,
    pub(crate) shared: SharedSettings,
}

impl ResolvedSettings {
    pub(crate) fn shared(&self) -> SharedSettings {
        self.received.clone().overlay(self.own.clone())
    }

    /// Returns the settings in use by this process, if it has started with these. It may have
    /// reloaded its own files since, whereas it has copies of the files of received settings.
    pub(crate) fn read_in_use(&self) -> SettingsInUse {
        SettingsInUse {
            machine: drop_shared(&self.local, |_| true),
            shared: self.received.clone().overlay(self.own.follow_reloads()),
        }
    }

    /// Returns all values. `copies` is the folder with the files of the received settings.
    pub(crate) fn merge(&self, copies: Option<&Path>) -> FlagValues {
        let mut values = self.local.clone();
        self.received.add_to(&mut values, copies);
        values
    }

    /// Parses the settings of a known server, whose node gets its name and address by default.
    pub(crate) fn parse_for(
        &self,
        server: &ServerRecord,
        copies: Option<&Path>,
    ) -> Result<SettingFlags> {
        let mut values = self.merge(copies);
        if parse(&values)?.node && server.address.is_ipv4() {
            values.entry("node-name".to_owned()).or_insert(vec![server.name.clone()]);
            values.entry("node-ip".to_owned()).or_insert(vec![server.address.to_string()]);
        }
        parse(&values)
    }
}

/// Describes a list of flags that may have a secret in a place where it would not be masked.
fn describe_malformed(key: &str, entries: &[String]) -> Option<String> {
    if entries.iter().any(|it| is_malformed(it)) {
        return Some(format!("each entry of {key} must have the form --flag=value"));
    }
    // YAML divides an unquoted entry at its commas. Only the store has flags that take a secret.
    let is_divided = |pair: &&[String]| {
        let name = name_of(&pair[1]);
        key == "store-arg"
            && Flag::find(name.trim_start_matches("experimental-")).is_none()
            && !mask_value(key, &pair.join(",")).ends_with(&pair[1])
    };
    let secret = name_of(&entries.windows(2).find(is_divided)?[0]);
    Some(format!(
        "the entry after {secret} is no flag of the store; quote an entry that has a comma"
    ))
}

/// Returns whether an entry lacks the equals sign after its name, leaves a secret to the next
/// entry, or has a second flag with a secret.
fn is_malformed(entry: &str) -> bool {
    let is_secret = |flag: &str| mask_value(&name_of(flag), "value") == SECRET_MASK;
    let value = entry.trim().split_once('=').map_or("", |it| it.1);
    name_of(entry).contains(|it: char| !it.is_ascii_alphanumeric() && !"-.".contains(it))
        || (value.is_empty() && is_secret(entry))
        || value.split([' ', ',', '\n']).skip(1).any(|it| it.starts_with("--") && is_secret(it))
        || value.split_whitespace().skip(1).any(|it| it.contains('=') && is_secret(it))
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

pub(crate) fn parse(values: &FlagValues) -> Result<SettingFlags> {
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
