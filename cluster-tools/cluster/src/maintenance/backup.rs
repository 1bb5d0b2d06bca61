//! Saves a cluster in a file, and defines the format of that file.
//!
//! ```text
//! the store's database, in etcd's format
//! the manifest as JSON, padded with spaces so that the next line ends at a multiple of 4096 bytes
//! the manifest's padded length in 8 bytes (big endian), then "EGBACKUP"
//! the SHA-256 of all the above
//! ```
//!
//! A backup is therefore also a snapshot that `engram util snapshot` can check and restore.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bbolt::{BboltError, TRAILER_BYTES};
use clap::Args;
use cluster_tools::ctl::SavedCluster;
use components::backup::BackupOrigin;
use proto::etcdserverpb::SnapshotRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use sha2::{Digest as _, Sha256};
use system::help;
use tokio::time::timeout;

use super::diagnosis::ClusterHealth;
use super::survey::Contact;
use crate::clock::format_time;
use crate::config_file::SettingsInUse;
use crate::folder::LocalServer;
use crate::keys::Keyring;
use crate::records::{StoreClient, unpack};
use crate::rollout::SettingsReport;
use crate::settings::{ClusterSettings, ServerRecord};
use crate::shared_settings::SharedSettings;

const VERSION: u64 = 1;
const MAGIC: &[u8; 8] = b"EGBACKUP";
const FOOTER_BYTES: usize = 16;
const BLOCK_BYTES: usize = 4096;
const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The timeout for each chunk. The member reads all its data once before it sends the first.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args)]
pub(crate) struct BackupCommand {
    /// The file to write; an earlier backup with this name is replaced
    file: PathBuf,
}

/// Everything in a backup apart from the store's data.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u64,
    pub(super) created_s: i64,
    /// A revision that is not below that of the data.
    pub(super) revision: i64,
    pub(super) cluster: ClusterSettings,
    pub(super) servers: Vec<ServerRecord>,
    /// The settings of the server that made the backup, including those from its file.
    pub(super) flags: BTreeMap<String, Vec<String>>,
    /// The shared settings among `flags`, with their files. Backups of 0.3.0 lack them.
    pub(super) settings: Option<SharedSettings>,
    pub(super) keyring: Keyring,
}

impl BackupCommand {
    pub(super) async fn run(self, local: &LocalServer) -> Result<()> {
        let saved = save(local, &self.file).await?;
        help::print_stdout(&format!(
            "Saved {} ({} KiB).\nIt holds the cluster's keys: keep it secret, on another \
             machine.\n",
            self.file.display(),
            saved.bytes >> 10
        ));
        ensure!(saved.has_quorum, ClusterHealth::NoQuorum);
        Ok(())
    }
}

/// Writes a backup, in place of an earlier one. *Durability*: the file is durable on return.
pub(super) async fn save(local: &LocalServer, path: &Path) -> Result<SavedCluster> {
    let name = path.display();
    let is_replaceable = |it: fs::Metadata| it.is_file() && (it.len() == 0 || is_backup(path));
    ensure!(
        path.symlink_metadata().map_or(true, is_replaceable),
        "{name} exists, and is not a backup"
    );
    let store = local.store().await?;
    // After this read, the local member has every write that was acknowledged before it.
    let read = store.servers().await;
    if let Err(error) = &read {
        help::print_error(&format!("the backup may lack the latest writes: no quorum ({error})"));
    }
    let part = PathBuf::from(format!("{name}.engram-part"));
    let mut file = durable::create_part(&part).with_context(|| format!("cannot write {name}"))?;
    let written = write(local, &store, &mut file).await;
    let saved = written.and_then(|()| Ok(durable::rename(&part, path)?));
    saved
        .inspect_err(|_| drop(fs::remove_file(&part)))
        .with_context(|| format!("cannot write {name}"))?;
    Ok(SavedCluster { bytes: file.metadata()?.len(), has_quorum: read.is_ok() })
}

/// Returns whether a file ends like a backup, which may still be damaged.
pub(super) fn is_backup(path: &Path) -> bool {
    File::open(path).is_ok_and(|it| find_manifest(&it).is_some())
}

/// Checks a whole backup, and returns its origin, or `None` for any other file.
pub(crate) fn read_origin(path: &Path) -> Result<Option<BackupOrigin>> {
    if find_manifest(&File::open(path)?).is_none() {
        return Ok(None);
    }
    let Manifest { created_s, servers, .. } = Manifest::read(path)?;
    let servers = servers.into_iter().map(|it| it.name).collect();
    Ok(Some(BackupOrigin { saved: format_time(created_s), servers }))
}

impl Manifest {
    /// Describes a server's cluster as it is now, without a time and a revision. The `running`
    /// settings take precedence over those of the next start, with which no server may start.
    pub(super) fn new(
        local: &LocalServer,
        servers: Vec<ServerRecord>,
        running: Option<SettingsInUse>,
    ) -> Result<Self> {
        let (given, cluster) = (&local.state.given, local.state.cluster.clone());
        let next = || given.resolve_with(&given.read_file().unwrap_or_default()).read_in_use();
        let SettingsInUse { machine: mut flags, shared: settings } = running.unwrap_or_else(next);
        settings.add_to(&mut flags, None);
        Ok(Self {
            version: VERSION,
            created_s: 0,
            revision: 0,
            cluster,
            servers,
            flags,
            settings: Some(settings),
            keyring: Keyring::load(&local.folder.0)?,
        })
    }

    /// Checks a whole backup, and returns its manifest.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let file = File::open(path)?;
        ensure!(file.metadata()?.is_file(), "it is not a file");
        let (offset, length) = match (bbolt::check_trailer(&file), find_manifest(&file)) {
            (Ok(()), Some(found)) => found,
            (Ok(()), None) => {
                bail!("it is a snapshot without keys, not a backup of a cluster")
            }
            (Err(BboltError::Io(error)), _) => bail!(error),
            (Err(_), Some(_)) => bail!("it is damaged: its checksum does not match"),
            (Err(_), None) => bail!("it is cut off, or is not a backup of a cluster"),
        };
        let mut bytes = vec![0; usize::try_from(length)?];
        file.read_exact_at(&mut bytes, offset)?;
        Self::parse(&bytes)
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let value: Value = serde_json::from_slice(bytes).context("its manifest is damaged")?;
        let version = value.get("version").and_then(Value::as_u64);
        ensure!(version <= Some(VERSION), "a newer release of Engram wrote it");
        // The parser's own message may quote a key.
        serde_json::from_value(value).map_err(|_| anyhow!("its manifest is incomplete"))
    }
}

/// Returns the offset and the length of the manifest.
fn find_manifest(file: &File) -> Option<(u64, u64)> {
    let end = file.metadata().ok()?.len().checked_sub(TRAILER_BYTES + FOOTER_BYTES as u64)?;
    let mut footer = [0; FOOTER_BYTES];
    file.read_exact_at(&mut footer, end).ok()?;
    let length = u64::from_be_bytes(footer.strip_suffix(MAGIC)?.try_into().ok()?);
    (length <= MANIFEST_BYTES_MAX).then_some((end.checked_sub(length)?, length))
}

fn warn_of_settings(report: &Result<SettingsReport>) {
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            return help::print_error(&format!(
                "the backup has the unchecked settings of the next start: {error:#}"
            ));
        }
    };
    if report.is_edited {
        help::print_error("the backup has the settings in use, without edits that do not apply");
    }
    if let Some(Err(error)) = report.in_use.as_ref().map(|it| it.shared.check_complete()) {
        help::print_error(&format!("the backup may lack a file: {error}"));
    }
}

async fn write(local: &LocalServer, store: &StoreClient, file: &mut File) -> Result<()> {
    let created_s = jiff::Timestamp::now().as_second();
    let mut client = MaintenanceClient::new(store.0.clone());
    let mut chunks = unpack(timeout(CHUNK_TIMEOUT, client.snapshot(SnapshotRequest {})).await?)?;
    while let Some(chunk) = timeout(CHUNK_TIMEOUT, chunks.message()).await?? {
        file.write_all(&chunk.blob)?;
    }
    bbolt::check_trailer(&*file).context("the store sent a damaged snapshot")?;
    let report =
        Contact::make(local, local.state.server.clone()).await.reply.map_err(anyhow::Error::msg)?;
    let settings = SettingsReport::fetch(local, &local.state.server).await;
    warn_of_settings(&settings);
    let running = settings.ok().and_then(|it| it.in_use);
    if let Err(error) = local.state.given.read_file() {
        let rest = if running.is_some() { ", except for the settings in use" } else { "" };
        help::print_error(&format!("the backup lacks the configuration file{rest}: {error:#}"));
    }
    // Order: the keys are read after the data. A rotation gives a key to all servers before any of
    // them encrypts with it, and never deletes one, so these keys decrypt all of the data.
    let manifest = Manifest::new(local, report.roster.with_former(), running)?;
    let manifest = Manifest { created_s, revision: report.revision, ..manifest };
    let mut tail = serde_json::to_vec(&manifest)?;
    tail.resize((tail.len() + FOOTER_BYTES).next_multiple_of(BLOCK_BYTES) - FOOTER_BYTES, b' ');
    tail.extend([(tail.len() as u64).to_be_bytes(), *MAGIC].concat());
    file.write_all_at(&tail, file.metadata()?.len() - TRAILER_BYTES)?;
    file.rewind()?;
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 64 * BLOCK_BYTES]);
    while let read @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..read]);
    }
    file.write_all(&hash.finalize())?;
    Ok(file.sync_all()?)
}
