//! `engram dev --from`: starts a private copy of another cluster.
//!
//! Invariant: the marker file exists before the first object is copied, so a fork is isolated at
//! every later start too, with or without the flag.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api_storage::encryption::EncryptionConfiguration;
use api_storage::storage::Storage;
use apiserver::past::{ForkReport, copy_cluster, isolate_fork};
use apiserver::serve;
use archive::{Archive, Journal, JournalQuery, Timeline};
use clap::Args;
use components::backup::point::{PointFlags, open_archive};
use system::help;

/// The file with the [`ForkReport`]. It is empty during the copy.
pub(super) const MARKER_FILE: &str = "fork.json";

/// A function that finds the `EncryptionConfiguration` of a backup file or an archive.
pub(crate) type FindEncryption = fn(&Path, Option<(&Archive, &Timeline)>) -> Option<String>;

type ForkSource = (Journal, Option<EncryptionConfiguration>);

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Fork")]
pub(super) struct ForkFlags {
    /// Start as a private copy of a cluster, from its archive, its backup or an etcd snapshot
    #[arg(long, value_name = "SOURCE")]
    #[arg(conflicts_with_all = ["containers", "no_kubernetes", "sim_nodes"])]
    from: Option<String>,
    #[command(flatten)]
    point: PointFlags,
    /// The original's file for encryption at rest, with which its Secrets are read
    #[arg(long, value_name = "FILE", requires = "from")]
    encryption_provider_config: Option<PathBuf>,
    #[arg(skip)]
    source: Arc<Mutex<Option<ForkSource>>>,
    #[arg(skip)]
    pub(super) report: Arc<OnceLock<ForkReport>>,
}

impl ForkFlags {
    pub(super) fn is_fork(&self) -> bool {
        self.from.is_some() || self.report.get().is_some()
    }

    /// Checks the flags against the data directory, and reads the report of an earlier copy.
    pub(super) fn check(&self, data_dir: &Path) -> Result<()> {
        let folder = data_dir.display();
        let has_point = self.point != PointFlags::default();
        ensure!(
            self.from.is_some() || !has_point,
            "--at, --revision, --timeline and --key-file need --from"
        );
        let marker = data_dir.join(MARKER_FILE);
        if marker.exists() {
            let report = serde_json::from_slice(&std::fs::read(marker)?).ok();
            let report = report.with_context(|| {
                format!("the copy to {folder} is incomplete: remove that folder")
            })?;
            self.report.get_or_init(|| report);
        }
        let is_used = ["n1", "kubernetes", "kubeconfig", MARKER_FILE]
            .iter()
            .any(|it| data_dir.join(it).exists());
        ensure!(
            self.from.is_none() || !is_used,
            "{folder} holds a cluster: start it without --from, or choose another --data-dir"
        );
        Ok(())
    }

    /// Reads the source, if there is one.
    pub(super) fn load(&self, data_dir: &Path, find_encryption: FindEncryption) -> Result<()> {
        let Some(from) = &self.from else { return Ok(()) };
        let (journal, found) = if let Some(path) = self.point.find_file(from)? {
            let journal = File::open(path)
                .map_err(Into::into)
                .and_then(|it| Journal::from_snapshot(it, data_dir));
            (journal.with_context(|| format!("cannot read {from}"))?, find_encryption(path, None))
        } else {
            let archive = open_archive(from, self.point.key_file.as_deref(), data_dir)?;
            let (all, until, timeline) =
                (archive.timelines()?, self.point.target(), self.point.timeline.as_deref());
            let found = find_encryption(
                Path::new(from),
                Some((&archive, Timeline::choose_to_restore(&all, timeline, until)?)),
            );
            let query = JournalQuery {
                since_ms: None,
                until,
                timeline,
                live_revision: 0,
                wants: &|_| true,
                timeout: Duration::MAX,
            };
            (archive.journal(&query)?, found)
        };
        journal.notes.iter().for_each(|note| help::print_error(note));
        let encryption = match &self.encryption_provider_config {
            Some(path) => Some(EncryptionConfiguration::read(path)?),
            None => found.as_deref().map(EncryptionConfiguration::parse).transpose()?,
        };
        *self.source.lock().expect("no thread panics with the lock") = Some((journal, encryption));
        Ok(durable::create(&data_dir.join(MARKER_FILE), "")?)
    }

    /// Copies the objects at the first start, and isolates the API server of a fork.
    pub(super) async fn start(
        &self,
        data_dir: &Path,
        storage: &dyn Storage,
        options: &mut serve::Options,
    ) -> Result<()> {
        let source = self.source.lock().expect("no thread panics with the lock").take();
        if let Some((journal, encryption)) = source {
            let copied = copy_cluster(
                journal,
                encryption.map(|it| (it, serve::list_store_folders())),
                storage,
            )
            .await;
            let report = copied
                .map_err(|status| anyhow::anyhow!("cannot copy the source: {}", status.message))?;
            if report.undecryptable > 0 {
                help::print_error(&format!(
                    "{} encrypted objects are left out; --encryption-provider-config or --key-file would decrypt them",
                    report.undecryptable
                ));
            }
            durable::replace(&data_dir.join(MARKER_FILE), &serde_json::to_string(&report)?)?;
            self.report.get_or_init(|| report);
        }
        if let Some(report) = self.report.get() {
            options.admission.disabled.extend(isolate_fork());
            report.service_cidr.iter().for_each(|range| options.service_cidr.clone_from(range));
            if let Some(range) = &report.node_ports {
                options.node_ports = range.parse()?;
            }
        }
        Ok(())
    }
}
