//! Explains where each setting of a server comes from, and which local settings have no effect.

use anyhow::Result;
use node::ranges::RangeList;
use serde::Serialize;
use server::config::mask_value;

use crate::folder::ServerState;
use crate::shared_settings::{FLAG_LISTS, FlagValues, list_values, name_of, split_shared};

/// One value of a setting, without secrets.
#[derive(Serialize)]
pub(crate) struct SettingRow {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(super) origin: &'static str,
    pub(super) shared: bool,
}

/// Lists the settings with which a server would start now.
pub(crate) fn list_settings(state: &ServerState) -> Result<Vec<SettingRow>> {
    let ServerState { given, server, cluster, .. } = state;
    let file = given.read_file()?;
    let resolved = given.resolve_with(&file);
    let sources = [("flag", &given.flags), ("file", &file), ("inherited", &resolved.local)];
    let mut rows = Vec::new();
    for entry @ (name, value) in list_values(&resolved.merge(None)) {
        let source = sources.iter().find(|it| has(it.1, entry) && has(&resolved.local, entry));
        rows.push(SettingRow {
            name: name.to_owned(),
            value: mask_value(name, value),
            origin: source.map_or("cluster", |it| it.0),
            shared: split_shared(name, value).is_some() || is_fixed_for_all(name),
        });
    }
    for (name, value) in [
        ("name", server.name.clone()),
        ("address", server.address.to_string()),
        ("api-port", server.api_port.to_string()),
        ("client-port", server.client_port.to_string()),
        ("peer-port", server.peer_port.to_string()),
        ("certificate-lifetime", format!("{}s", cluster.certificate_lifetime_s)),
        ("store-only", cluster.store_only.to_string()),
        ("pod-range", RangeList(cluster.pod_ranges.clone()).to_string()),
        ("service-range", RangeList(cluster.service_ranges.clone()).to_string()),
        ("load-balancer-range", RangeList(cluster.load_balancer_ranges.clone()).to_string()),
    ] {
        if !value.is_empty() && rows.iter().all(|it| it.name != name) {
            let shared = split_shared(name, &value).is_some() || is_fixed_for_all(name);
            rows.push(SettingRow { name: name.to_owned(), value, origin: "setup", shared });
        }
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(rows)
}

/// Describes the policy files and the lines of a server's configuration file that have no effect.
pub(super) fn describe_ignored(ServerState { given, server, .. }: &ServerState) -> Vec<String> {
    let Ok(file) = given.read_file() else { return Vec::new() };
    let resolved = given.resolve_with(&file);
    let files = resolved.received.0.iter().filter_map(|(name, setting)| {
        setting.read_originals(name).filter(|own| own != setting)?;
        Some(format!(
            "{} ignores its own file for {name}, and uses the cluster's. To change that, \
             apply the setting there with --set or --unset.",
            server.name
        ))
    });
    let Some(path) = given.file_path() else { return files.collect() };
    let ignored = list_values(&file).filter(|entry| !has(&resolved.local, *entry));
    let notes = ignored.map(|(key, value)| {
        let cause = match given.flags.contains_key(key) {
            true => format!("its stored flag --{key} replaces it"),
            false => "the cluster's setting was changed later".to_owned(),
        };
        // Nothing has validated this name, so the value may be a secret that it does not mask.
        let value = if FLAG_LISTS.contains(&key) { name_of(value) } else { mask_value(key, value) };
        format!("{} ignores {key}: {value} in {}, because {cause}.", server.name, path.display())
    });
    notes.chain(files).collect()
}

fn has(flags: &FlagValues, entry: (&str, &str)) -> bool {
    list_values(flags).any(|it| it == entry)
}

fn is_fixed_for_all(name: &str) -> bool {
    name == "store-only" || name.ends_with("-range")
}
