//! The flags of `engram apiserver` that name its stores and their encryption, and the connections
//! to those stores.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use api_storage::encryption::{EncryptionConfiguration, StoreFolder};
use api_storage::storage::{EtcdOptions, EtcdStorage, EtcdTls, Storage};
use apiserver::past::PastSource;
use apiserver::serve::{self, Options};
use credentials::reload::PairFiles;

use crate::backup::point::read_private_keys;
use crate::flags::GivenFlags;

const OVERRIDES: &str = "etcd-servers-overrides";
const RELOAD: &str = "encryption-provider-config-automatic-reload";
/// The groups that always use the main store. Compat: kube-apiserver ignores their overrides.
const MAIN_STORE_GROUPS: [&str; 2] = ["apiextensions.k8s.io", "apiregistration.k8s.io"];
/// The keys that hold no API objects, each with the core resource whose store they share.
const OTHER_KEYS: [(&str, &str); 2] =
    [("/ranges/servicenodeports", "services"), ("/masterleases/", "apiServerIPInfo")];

/// The settings for the connections to the stores.
#[derive(Debug)]
pub struct StoreSetup {
    pub(super) endpoints: Vec<String>,
    /// The endpoints for the resources that are in another store, by key prefix.
    overrides: BTreeMap<String, Vec<String>>,
    options: EtcdOptions,
    encryption: Option<EncryptionConfiguration>,
    /// The path of the encryption configuration, if it is to be reloaded when it changes.
    reload_path: Option<PathBuf>,
    past: Option<PastSource>,
}

impl StoreSetup {
    /// Reads the flags and the files that they name. *Errors*: a message for the user.
    pub(super) fn read(given: &mut GivenFlags) -> Result<Self> {
        let endpoints = given.list("etcd-servers");
        if endpoints.is_empty() {
            bail!("--etcd-servers must be specified");
        }
        let overrides = read_overrides(given)?;
        let path = given.non_empty("encryption-provider-config").map(Path::new);
        let reloads = given.is_on(RELOAD, false);
        if reloads && path.is_none() {
            bail!("--{RELOAD} must be set with --encryption-provider-config");
        }
        Ok(Self {
            endpoints,
            overrides,
            past: read_past(given)?,
            options: read_options(given)?,
            encryption: path.map(EncryptionConfiguration::read).transpose()?,
            reload_path: path.filter(|_| reloads).map(Path::to_owned),
        })
    }

    /// Returns the main store, and puts the other stores into `options`. A `local` store takes the
    /// place of `--etcd-servers`.
    pub async fn connect(
        self,
        options: &mut Options,
        local: Option<Arc<dyn Storage>>,
    ) -> Result<Arc<dyn Storage>> {
        options.store_tls = self.options.tls.clone();
        let open = |flag: &str, endpoints: &[String]| -> Result<Arc<dyn Storage>> {
            let storage = EtcdStorage::remote(endpoints, self.options.clone());
            Ok(Arc::new(storage.with_context(|| format!("--{flag}={}", endpoints.join(",")))?))
        };
        let main = local.map_or_else(|| open("etcd-servers", &self.endpoints), Ok)?;
        let mut stores = BTreeMap::<Vec<String>, Vec<String>>::new();
        for (folder, endpoints) in self.overrides {
            stores.entry(endpoints).or_default().push(folder);
        }
        for (endpoints, folders) in stores {
            options.other_stores.push((folders, open(OVERRIDES, &endpoints)?));
        }
        options.past = self.past.or(options.past.take());
        options.past.iter_mut().for_each(|past| past.set_storage(&self.options.prefix, None));
        let Some(configuration) = self.encryption else { return Ok(main) };
        let main = serve::encrypted(main, &self.options.prefix, configuration);
        options
            .past
            .iter_mut()
            .for_each(|it| it.set_storage(&self.options.prefix, Some(main.clone())));
        for (_, other) in &mut options.other_stores {
            *other = Arc::new(main.wrap_another(Arc::clone(other)));
        }
        if main.start().await || self.reload_path.is_some() {
            options.kms_check = Some(main.clone());
        }
        if let Some(path) = self.reload_path {
            tokio::spawn(main.clone().follow(path));
        }
        Ok(Arc::new(main))
    }
}

fn read_past(given: &GivenFlags) -> Result<Option<PastSource>> {
    let Some(url) = given.non_empty("history-url") else { return Ok(None) };
    let keys = read_private_keys(given.non_empty("history-key-file").map(Path::new))?;
    Ok(Some(PastSource::new(url.parse().context("--history-url")?, keys, std::env::temp_dir())))
}

fn read_options(given: &GivenFlags) -> Result<EtcdOptions> {
    let file = |flag: &str| given.non_empty(flag).map(PathBuf::from);
    let (certificate, key) = (file("etcd-certfile"), file("etcd-keyfile"));
    if certificate.is_some() != key.is_some() {
        bail!("--etcd-certfile and --etcd-keyfile must be specified together");
    }
    let client = certificate.zip(key).map(|(certificate, key)| PairFiles { certificate, key });
    let tls = EtcdTls::from_files(file("etcd-cafile"), client)?;
    let mut store = EtcdOptions { tls, ..EtcdOptions::default() };
    if let Some(prefix) = given.last("etcd-prefix") {
        store.prefix = prefix.to_owned();
    }
    Ok(store)
}

fn read_overrides(given: &mut GivenFlags) -> Result<BTreeMap<String, Vec<String>>> {
    let (mut entries, mut overrides) = (given.list(OVERRIDES), BTreeMap::new());
    // Compat: an entry for one resource takes precedence over an entry for its whole group.
    entries.sort_by_key(|entry| !entry.contains("/*#"));
    for entry in entries {
        let (name, servers) = entry.split_once('#').unwrap_or_default();
        let servers: Vec<String> = servers.split(';').map(str::to_owned).collect();
        let is_complete = servers.iter().all(|server| !server.is_empty());
        let Some((group, resource)) = name.split_once('/').filter(|_| is_complete) else {
            bail!("--{OVERRIDES} invalid, must be of format: group/resource#URL;URL");
        };
        let mut folders = serve::list_store_folders();
        folders.extend(OTHER_KEYS.map(|(folder, resource)| StoreFolder {
            folder: folder.to_owned(),
            group: String::new(),
            resource: resource.to_owned(),
        }));
        folders.retain(|it| it.group == group && (resource == "*" || it.resource == resource));
        if folders.is_empty() || MAIN_STORE_GROUPS.contains(&group) {
            given.warnings.push(format!("--{OVERRIDES} has no effect on {name}"));
            continue;
        }
        overrides.extend(folders.into_iter().map(|it| (it.folder, servers.clone())));
    }
    Ok(overrides)
}
