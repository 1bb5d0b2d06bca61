//! The settings that can change, and that all servers of a cluster should have in common.
//!
//! Each entry of a list is a setting of its own, such as `apiserver-arg=audit-policy-file`, so that
//! a change of one entry leaves the others alone. A setting includes the files that it names.
//!
//! Must not know: the store, and other servers.

mod files;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, bail, ensure};
use credentials::digest::sha256_hex;
use credentials::reload::list_accepted;
use serde::{Deserialize, Serialize};
use serde_json::json;
use server::config::mask_value;

use self::files::PolicyFiles;

/// The values of flags, by their names without leading dashes.
pub(crate) type FlagValues = BTreeMap<String, Vec<String>>;

/// The limit on the settings as JSON. Their encrypted form must fit into one write to the store.
const BYTES_MAX: usize = 1 << 20;
const SINGLE_VALUES: [&str; 3] = ["backup-public-key", "backup-url", "certificate-lifetime"];
const NAME_LISTS: [&str; 2] = ["disable", "tls-san"];
pub(crate) const FLAG_LISTS: [&str; 3] = ["apiserver-arg", "controllers-arg", "store-arg"];
/// The flags of the parts that describe one machine, or name a key that must stay on it.
const MACHINE_FLAGS: [&str; 11] = [
    "advertise-port",
    "distributed-tracing-instance-id",
    "external-hostname",
    "history-key-file",
    "history-url",
    "leader-priority",
    "listen-metrics-urls",
    "local-backup-dir",
    "local-backup-max-bytes",
    "log-outputs",
    "min-free-disk-bytes",
];

/// Shared settings by name. They may contain secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedSettings(pub(crate) BTreeMap<String, SharedSetting>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedSetting {
    /// *Shape*: empty for an entry of [`NAME_LISTS`]. Paths are absolute.
    values: Vec<String>,
    files: PolicyFiles,
}

impl SharedSettings {
    /// Selects the shared settings among these flags, and reads their files.
    pub(crate) fn capture(flags: &FlagValues) -> Self {
        let mut all = Self::default();
        for (key, text) in list_values(flags) {
            let Some((name, value)) = split_shared(key, text) else { continue };
            let setting = all.0.entry(name.clone()).or_default();
            setting.values.extend(value.map(|value| setting.files.capture(&name, value)));
        }
        all
    }

    /// Returns these settings with the last content that this process has accepted from each file.
    pub(crate) fn follow_reloads(&self) -> Self {
        // The member looks for a new revocation list only in a handshake.
        let lists = self.0.iter().filter(|(name, _)| name.ends_with("crl-file"));
        for path in lists.flat_map(|(_, it)| &it.values).map(Path::new).filter(|it| it.is_file()) {
            // After an error, the last valid list stays accepted.
            drop(server::tls::load_revoked_serials(path));
        }
        let (mut all, accepted) = (self.clone(), list_accepted());
        for (name, setting) in &mut all.0 {
            setting.files = setting.files.follow_reloads(name, &setting.values, &accepted);
        }
        all
    }

    /// Returns these settings, with those of `later` taking precedence.
    pub(crate) fn overlay(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }

    /// Adds the settings to `flags`. With `copies`, they name the files that [`Self::write_files`]
    /// creates in that folder.
    pub(crate) fn add_to(&self, flags: &mut FlagValues, copies: Option<&Path>) {
        for (name, setting) in &self.0 {
            let values = setting.values.iter().map(|value| match copies {
                Some(folder) => setting.files.redirect(name, value, &folder.join(setting.digest())),
                None => value.clone(),
            });
            let (key, entry) = name.split_once('=').unwrap_or((name, ""));
            let list = flags.entry(key.to_owned()).or_default();
            match key {
                _ if NAME_LISTS.contains(&key) => list.push(entry.to_owned()),
                _ if FLAG_LISTS.contains(&key) => {
                    list.extend(values.map(|value| format!("{entry}={value}")));
                }
                _ => list.extend(values),
            }
        }
    }

    /// Writes the missing copies of the files. Their paths depend on their content, so that this
    /// never changes a file that a running server uses.
    pub(crate) fn write_files(&self, copies: &Path) -> Result<()> {
        self.write_copies(copies, false)
    }

    /// Also undoes edits of the copies, which only a starting server may do.
    pub(crate) fn reset_files(&self, copies: &Path) -> Result<()> {
        self.write_copies(copies, true)
    }

    fn write_copies(&self, copies: &Path, undoes_edits: bool) -> Result<()> {
        let mut all = self.0.iter();
        all.try_for_each(|(name, it)| it.files.write(name, &copies.join(it.digest()), undoes_edits))
    }

    /// Returns the original paths of the files whose copies have changed since they were written.
    pub(crate) fn list_edited_copies(&self, copies: &Path) -> Vec<String> {
        // These copies were written, so their contents can be decoded.
        let all = self.0.iter().filter_map(|(name, it)| {
            it.files.list_outdated_copies(name, &copies.join(it.digest())).ok()
        });
        all.flatten().map(|(path, _)| path.to_owned()).collect()
    }

    /// Removes the copies that belong to other settings.
    pub(crate) fn remove_other_files(&self, copies: &Path) {
        let used = Vec::from_iter(self.0.values().map(|it| copies.join(it.digest())));
        for entry in std::fs::read_dir(copies).into_iter().flatten().flatten() {
            if !used.contains(&entry.path()) {
                // The next start repeats a removal that fails.
                drop(std::fs::remove_dir_all(entry.path()));
            }
        }
    }

    /// Rejects settings that cannot be passed on whole.
    pub(crate) fn check_complete(&self) -> Result<()> {
        for (name, setting) in &self.0 {
            if let Some((path, cause)) = setting.files.find_missing() {
                bail!("{name}: cannot share {path}: {cause}");
            }
        }
        let is_small = json!(self).to_string().len() <= BYTES_MAX;
        ensure!(is_small, "the settings and their files exceed 1 MiB in base64");
        Ok(())
    }

    /// Returns the names of the settings that differ from those of `other`.
    pub(crate) fn list_differences<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let names = self.0.keys().chain(other.0.keys());
        names.filter(|name| self.0.get(*name) != other.0.get(*name)).map(String::as_str).collect()
    }

    /// Returns the settings that all have, if they differ at most in the names of certificates.
    pub(crate) fn find_common(all: &[Self]) -> Option<Self> {
        let mut common = all.first()?.clone();
        for name in all.iter().flat_map(|it| it.list_differences(&all[0])) {
            name.strip_prefix("tls-san=")?;
            common.0.remove(name);
        }
        Some(common)
    }

    /// Replaces each value for which all of `current` have the same other value.
    pub(crate) fn replace_agreed(&self, current: &[Self]) -> Self {
        let mut updated = self.clone();
        let Some(first) = current.first() else { return updated };
        for name in self.list_differences(first) {
            let value = first.0.get(name);
            if current.iter().all(|it| it.0.get(name) == value) {
                updated.0.remove(name);
                updated.0.extend(value.map(|it| (name.to_owned(), it.clone())));
            }
        }
        updated
    }

    /// Describes the value of a setting, without secrets.
    pub(crate) fn describe(&self, name: &str) -> String {
        let Some(setting) = self.0.get(name) else { return "not set".to_owned() };
        let flag = name.rsplit('=').next().unwrap_or(name);
        let text = Vec::from_iter(setting.values.iter().map(|it| mask_value(flag, it))).join(" ");
        match (setting.values.is_empty(), setting.files.is_empty()) {
            (true, _) => "set".to_owned(),
            (false, true) => text,
            (false, false) => format!("{text} (content {:.6})", setting.digest()),
        }
    }

    /// Returns the names of the built-in parts that are turned off.
    pub(crate) fn list_disabled(&self) -> Vec<String> {
        self.0.keys().filter_map(|name| name.strip_prefix("disable=")).map(str::to_owned).collect()
    }
}

impl SharedSetting {
    /// Returns the setting with the files that its paths name on this machine, if it has files and
    /// all are here. Files of other users do not count, because anyone might have created them.
    pub(crate) fn read_originals(&self, name: &str) -> Option<Self> {
        let mut files = PolicyFiles::default();
        let values = self.values.iter().map(|value| files.capture(name, value)).collect();
        let is_usable = !files.is_empty() && files.find_missing().is_none() && files.are_trusted();
        is_usable.then_some(Self { values, files })
    }

    pub(crate) fn digest_without_files(&self) -> String {
        sha256_hex(json!(self.values).to_string().as_bytes())
    }

    pub(crate) fn digest(&self) -> String {
        // This is stored, so it must not depend on the fields that a later release adds.
        sha256_hex(json!([self.values, self.files]).to_string().as_bytes())
    }
}

/// Returns the name and the value of the shared setting that one value of the flag `key` makes.
pub(crate) fn split_shared<'a>(key: &str, text: &'a str) -> Option<(String, Option<&'a str>)> {
    if SINGLE_VALUES.contains(&key) {
        return Some((key.to_owned(), Some(text)));
    }
    if NAME_LISTS.contains(&key) {
        return Some((format!("{key}={}", text.trim().to_lowercase()), None));
    }
    let flag = name_of(text);
    let value = text.trim().split_once('=').map_or("true", |(_, value)| value);
    let is_shared = FLAG_LISTS.contains(&key) && !MACHINE_FLAGS.contains(&&*flag);
    is_shared.then(|| (format!("{key}={flag}"), Some(value)))
}

/// Returns each value with the name of its flag. Lists of names are split at commas.
pub(crate) fn list_values(flags: &FlagValues) -> impl Iterator<Item = (&str, &str)> {
    flags.iter().flat_map(|(key, values)| {
        let is_separator = |it| it == ',' && NAME_LISTS.contains(&key.as_str());
        values.iter().flat_map(move |it| it.split(is_separator)).map(|it| (key.as_str(), it))
    })
}

/// Returns the flags without the shared settings for whose names `is_dropped` holds.
pub(crate) fn drop_shared(flags: &FlagValues, is_dropped: impl Fn(&str) -> bool) -> FlagValues {
    let mut kept = FlagValues::new();
    for (key, text) in list_values(flags) {
        if !split_shared(key, text).is_some_and(|(name, _)| is_dropped(&name)) {
            kept.entry(key.to_owned()).or_default().push(text.to_owned());
        }
    }
    kept
}

/// Returns the name in a flag of a part, such as `v` for `--v=2`.
pub(crate) fn name_of(flag: &str) -> String {
    flag.trim().trim_start_matches('-').split('=').next().unwrap_or_default().replace('_', "-")
}
