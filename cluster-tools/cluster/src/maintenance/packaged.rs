//! Reads the files of the package's single control plane, `engram-control-plane.target`, and
//! translates its settings into those of a server.
//!
//! Invariant: a flag that has an effect is kept or causes an error, and is never dropped silently.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use api_storage::encryption::EncryptionConfiguration;
use components::apiserver;
use components::controllers;
use components::flags::{Flag, GivenFlags};
use serde_json::Value;
use server::config::decode_text;

const STORE_URL: &str = "unix:///run/engram-control-plane/store.sock";
const CONTROLLERS: &str = "*,bootstrap-signer-controller,token-cleaner-controller,-simulated-nodes";
/// The flags of the components that are settings of a server. A later row takes precedence.
const RENAMED: [(&str, &str); 7] = [
    ("bind-address", "address"),
    ("advertise-address", "address"),
    ("secure-port", "api-port"),
    ("external-hostname", "tls-san"),
    ("service-cluster-ip-range", "service-range"),
    ("cluster-cidr", "pod-range"),
    ("load-balancer-range", "load-balancer-range"),
];

/// A single control plane, given by the root of the file system that it is installed in.
pub(super) struct PackagedControlPlane<'a>(pub(super) &'a Path);

pub(super) struct PackagedSettings {
    /// The values of the flags of `engram cluster init`.
    pub(super) flags: BTreeMap<String, Vec<String>>,
    pub(super) encryption: Option<Value>,
}

impl PackagedControlPlane<'_> {
    pub(super) fn store_dir(&self) -> PathBuf {
        self.0.join("var/lib/engram/control-plane-store")
    }

    pub(super) fn cert_dir(&self) -> PathBuf {
        self.0.join("var/lib/engram/kubernetes")
    }

    pub(super) fn settings_file(&self) -> PathBuf {
        self.0.join("etc/engram/control-plane.env")
    }

    pub(super) fn has_data(&self) -> bool {
        self.store_dir().join("member/state").is_dir()
    }

    pub(super) fn read_settings(&self) -> Result<PackagedSettings> {
        let variables = read_environment(&self.settings_file())?;
        let get = |name: &str| variables.get(name).map_or("", String::as_str);
        ensure!(
            get("STORE_URLS") == STORE_URL,
            "STORE_URLS must name the control plane's own store, not {:?}",
            get("STORE_URLS")
        );
        let read = |name, tables| read_flags(get(name), tables).context(name);
        let mut api = read("APISERVER_FLAGS", &apiserver::flags::TABLES[..])?;
        let mut manager = read("CONTROLLERS_FLAGS", &controllers::TABLES[..])?;
        // A server's controllers have no port: the API server has their metrics and health checks.
        manager.retain(|name, _| !["bind-address", "secure-port"].contains(name));
        if get("CONTROLLERS") != CONTROLLERS {
            manager.entry("controllers").or_default().insert(0, get("CONTROLLERS").to_owned());
        }
        // A server always reloads its encryption configuration.
        api.remove("encryption-provider-config-automatic-reload");
        let path = api.remove("encryption-provider-config").and_then(|mut paths| paths.pop());
        let encryption =
            path.map(|it| read_encryption(&self.0.join(it.trim_start_matches('/')))).transpose()?;

        let mut flags = BTreeMap::from([
            ("service-range", vec![get("SERVICE_RANGE").to_owned()]),
            ("pod-range", vec![get("POD_RANGE").to_owned()]),
        ]);
        for (flag, setting) in RENAMED {
            let value = api.remove(flag).or(manager.remove(flag)).and_then(|mut all| all.pop());
            flags.extend(
                value.filter(|it| it != "0.0.0.0" && it != "::").map(|it| (setting, vec![it])),
            );
        }
        for (setting, given) in [("apiserver-arg", api), ("controllers-arg", manager)] {
            let args = given
                .iter()
                .flat_map(|(name, all)| all.iter().map(move |it| format!("--{name}={it}")));
            flags.insert(setting, args.collect());
        }
        flags.insert("store-arg", self.read_store_flags()?);
        let flags = flags.into_iter().filter(|(_, values)| !values.is_empty());
        Ok(PackagedSettings {
            flags: flags.map(|(name, all)| (name.to_owned(), all)).collect(),
            encryption,
        })
    }

    fn read_store_flags(&self) -> Result<Vec<String>> {
        let path = self.0.join("etc/engram/control-plane-store.env");
        let variables = if path.exists() { read_environment(&path)? } else { BTreeMap::new() };
        let flags =
            variables.iter().filter(|(_, value)| !value.is_empty()).filter_map(|(name, value)| {
                Some(format!(
                    "--{}={value}",
                    name.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-")
                ))
            });
        Ok(flags.collect())
    }
}

fn read_encryption(path: &Path) -> Result<Value> {
    EncryptionConfiguration::read(path)?;
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    Ok(serde_saphyr::from_str_with_options(&decode_text(&std::fs::read(path)?)?, options)?)
}

/// Returns the values of the flags in a command line that have an effect.
fn read_flags(
    line: &str,
    tables: &[&'static [Flag]],
) -> Result<BTreeMap<&'static str, Vec<String>>> {
    let mut values = GivenFlags::read(&split_words(line)?, tables)?.into_values();
    values.values_mut().for_each(|all| all.retain(|value| !value.is_empty()));
    Ok(values)
}

fn read_environment(path: &Path) -> Result<BTreeMap<String, String>> {
    let read = || parse_environment(&decode_text(&std::fs::read(path)?)?);
    read().with_context(|| format!("cannot read {}", path.display()))
}

/// Parses an `EnvironmentFile`. *Source*: systemd.exec(5).
fn parse_environment(text: &str) -> Result<BTreeMap<String, String>> {
    let (text, mut variables) = (text.replace("\r\n", "\n"), BTreeMap::new());
    let mut rest = text.trim_start();
    while let Some(line) = rest.lines().next() {
        let Some((name, _)) = line.split_once('=').filter(|_| !line.starts_with(['#', ';'])) else {
            rest = rest[line.len()..].trim_start();
            continue;
        };
        let (mut chars, mut value) = (rest[name.len() + 1..].chars(), String::new());
        // Quotes are special only before the first unquoted character.
        let mut is_bare = false;
        while let Some(next) = chars.next().filter(|it| *it != '\n') {
            match next {
                ' ' | '\t' if !is_bare => continue,
                '"' | '\'' if !is_bare => {
                    read_quoted(&mut chars, next, &mut value).context(name.to_owned())?;
                    continue;
                }
                '\\' => value.extend(chars.next().filter(|it| *it != '\n')),
                _ => value.push(next),
            }
            is_bare = true;
        }
        variables.insert(name.trim().to_owned(), value.trim().to_owned());
        rest = chars.as_str().trim_start();
    }
    Ok(variables)
}

/// Splits a variable as systemd does for `$NAME` in a command line.
fn split_words(line: &str) -> Result<Vec<String>> {
    let (mut chars, mut words, mut word) = (line.chars(), Vec::new(), None::<String>);
    while let Some(next) = chars.next() {
        match next {
            '"' | '\'' => read_quoted(&mut chars, next, word.get_or_insert_default())?,
            '\\' => word.get_or_insert_default().extend(chars.next()),
            _ if next.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(next),
        }
    }
    Ok(words.into_iter().chain(word).collect())
}

fn read_quoted(chars: &mut std::str::Chars<'_>, quote: char, text: &mut String) -> Result<()> {
    while let Some(next) = chars.next() {
        match next {
            _ if next == quote => return Ok(()),
            '\\' if quote == '"' && chars.as_str().starts_with(['"', '\\', '`', '$', '\n']) => {
                text.extend(chars.next().filter(|it| *it != '\n'));
            }
            _ => text.push(next),
        }
    }
    bail!("a closing {quote} is missing")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_files_are_read_as_systemd_reads_them() {
        let text =
            "# it's A=0\r\nA = \"--a=1 \\\r\n --b='x y'\"\r\n;B=1\nB=--c \\\n \"z\" \nC=\nno value";
        let variables = parse_environment(text).expect("valid");
        let words: Vec<_> = variables.values().map(|it| split_words(it).expect("valid")).collect();
        assert_eq!(words, [&["--a=1", "--b=x y"][..], &["--c", "z"], &[]]);
        assert!(parse_environment("A=\"open\nB=1\n").is_err());
    }
}
