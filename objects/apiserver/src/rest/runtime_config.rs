//! `--runtime-config`: disables built-in APIs.
//!
//! Invariant: a disabled API is missing from discovery and its paths return 404; its stored objects
//! remain. Compat: the most specific key wins, and custom resources are not affected.

use std::collections::BTreeMap;

use registry::ServedResource;
use schema::types::Schema;

/// The enabled or disabled state of APIs, keyed by a wildcard, `group/version` or
/// `group/version/resource`.
#[derive(Debug, Clone, Default)]
pub struct RuntimeConfig(BTreeMap<String, bool>);

/// An entry of `--runtime-config` whose value is not a boolean.
#[derive(Debug, thiserror::Error)]
#[error("--runtime-config: invalid value of {key}: {value}")]
pub struct InvalidSwitch {
    key: String,
    value: String,
}

impl RuntimeConfig {
    /// Reads entries of the form `key`, `key=true` or `key=false`.
    ///
    /// *Errors*: an invalid value.
    pub fn parse(entries: &[String]) -> Result<Self, InvalidSwitch> {
        let mut switches = BTreeMap::new();
        for entry in entries {
            let (key, value) = entry.split_once('=').unwrap_or((entry, ""));
            let is_on = match value.trim() {
                "" | "1" | "t" | "T" | "TRUE" | "true" | "True" => true,
                "0" | "f" | "F" | "FALSE" | "false" | "False" => false,
                _ => return Err(InvalidSwitch { key: key.to_owned(), value: value.to_owned() }),
            };
            // Compat: the core group has several spellings.
            let key = match key.trim() {
                "api/legacy" => "/v1".to_owned(),
                key => match key.strip_prefix("api/").unwrap_or(key) {
                    core if core == "v1" || core.starts_with("v1/") => format!("/{core}"),
                    _ => key.to_owned(),
                },
            };
            switches.insert(key, is_on);
        }
        Ok(RuntimeConfig(switches))
    }

    /// Returns the entries that have no effect, because they name no API that Engram has.
    pub fn unknown_keys(&self) -> impl Iterator<Item = (&str, bool)> {
        let is_known = |key: &String| {
            let mut resources = Schema::builtin().resources().iter();
            resources.any(|it| keys(&it.group, &it.version, &it.plural).contains(key))
        };
        // This wildcard is satisfied even if no API matches it.
        let wanted = self.0.iter().filter(|(key, is_on)| **is_on || *key != "api/alpha");
        wanted.filter(move |(key, _)| !is_known(key)).map(|(key, is_on)| (key.as_str(), *is_on))
    }

    /// Returns whether a resource is enabled.
    pub(crate) fn serves(&self, resource: &ServedResource) -> bool {
        if self.0.is_empty() || resource.custom.is_some() {
            return true;
        }
        let facts = &resource.facts;
        let find = |keys: &[String]| keys.iter().find_map(|key| self.0.get(key)).copied();
        let own = keys(&facts.group, &facts.version, &facts.plural);
        // Kubernetes lacks `batch/v1beta1`, so an operator who disables CronJobs names only `v1`.
        if facts.group == "batch" && find(&keys("batch", "v1", &facts.plural)) == Some(false) {
            return find(&own[..2]).unwrap_or(false);
        }
        find(&own).unwrap_or(true)
    }
}

/// Returns the keys that apply to a resource, the most specific first.
fn keys(group: &str, version: &str, plural: &str) -> [String; 4] {
    let level = ["alpha", "beta"].into_iter().find(|it| version.contains(it)).unwrap_or("ga");
    [
        format!("{group}/{version}/{plural}"),
        format!("{group}/{version}"),
        format!("api/{level}"),
        "api/all".to_owned(),
    ]
}
