//! Connects a member to the writers of its backup archives.

pub(crate) mod recorder;
mod versions;

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use archive::{
    ArchiveError, ArchiveSettings, ArchiveSource, Archiver, ClusterKeys, OpenSnapshot, PastState,
    Result,
};
use proto::archive::Position;
use store::StorageError;
use store::limits::IDENTITY_VERSION;
use tokio::runtime::Handle;

use super::Member;

/// How long the last upload may delay a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle writer waits for the source of a standby.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// A function that returns the current keys of an `engram cluster`.
pub type ReadClusterKeys = Arc<dyn Fn() -> Result<ClusterKeys> + Send + Sync>;

/// The parts of a backup that depend on the program around the member.
pub struct BackupHooks {
    /// A folder for temporary files, which is emptied at each start.
    pub scratch: std::path::PathBuf,
    /// Restores a state below the given folder, and returns its [`store::Reader::hash_restorable`].
    pub hash_restored: fn(&PastState, &Path) -> Result<u32>,
    /// The keys to archive, if any.
    pub cluster_keys: Option<ReadClusterKeys>,
}

impl Member {
    /// Starts writing the configured archives.
    pub fn start_backups(self: &Arc<Self>, hooks: BackupHooks) -> std::io::Result<()> {
        let source = Arc::new(MemberSource {
            member: Arc::downgrade(self),
            runtime: Handle::current(),
            hooks,
        });
        let archives = self.config.backup.archives.iter().zip(&self.publishing.recorder.buffers);
        let started = archives.map(|(settings, buffer)| {
            let settings =
                ArchiveSettings { scratch: source.hooks.scratch.clone(), ..settings.clone() };
            Archiver::start(settings, Arc::clone(buffer), source.clone())
        });
        let started = started.collect::<Result<_, _>>()?;
        assert!(self.archivers.set(started).is_ok(), "backups are started once");
        Ok(())
    }

    /// Returns the writers of the archives.
    pub fn archivers(&self) -> &[Archiver] {
        self.archivers.get().map_or(&[], Vec::as_slice)
    }

    /// Captures the current state for an archive, and calls `open` with it. It blocks.
    pub fn open_archive_snapshot(&self, open: OpenSnapshot<'_>) -> Result<()> {
        let exported = self.reader.with_export(|export| {
            Ok::<_, StorageError>(open(export.position(), &|output| {
                let written = self.write_snapshot(export, &|| *self.stop.borrow(), |_| output);
                let (output, checksum) = written.map_err(unavailable)?;
                Ok(output.write_all(&checksum)?)
            }))
        });
        exported.map_err(unavailable)?
    }

    /// Waits for the upload of the last changes.
    pub(super) async fn stop_backups(&self) {
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        while self.archivers().iter().filter(|archiver| !archiver.stop()).count() > 0 {
            if tokio::time::Instant::now() > deadline {
                return tracing::warn!("stopping although the backup archive does not respond");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

struct MemberSource {
    member: Weak<Member>,
    runtime: Handle,
    hooks: BackupHooks,
}

impl MemberSource {
    fn member(&self) -> Result<Arc<Member>> {
        self.member.upgrade().ok_or_else(|| unavailable("the member has stopped"))
    }

    /// Runs a future on the member's runtime, and blocks until it has finished.
    fn wait_for(&self, future: impl Future<Output = Result<()>> + Send + 'static) -> Result<()> {
        let (sender, result) = std::sync::mpsc::channel();
        self.runtime.spawn(async move { sender.send(future.await) });
        result.recv().map_err(unavailable)?
    }
}

impl ArchiveSource for MemberSource {
    fn is_leader(&self) -> bool {
        self.member().is_ok_and(|member| member.leadership().is_leader)
    }

    fn cluster_id(&self) -> Result<u64> {
        Ok(self.member()?.ids().cluster_id)
    }

    fn catch_up(&self) -> Result<()> {
        let member = self.member()?;
        member.follower.check_readable().map_err(unavailable)?;
        self.wait_for(async move { member.consensus.read_index().await.map_err(unavailable) })
    }

    fn is_upgraded(&self) -> bool {
        self.member().is_ok_and(|it| it.reader.state_machine_version() >= IDENTITY_VERSION)
    }

    fn confirm_current(&self) -> Result<()> {
        let member = self.member()?;
        self.wait_for(async move {
            let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, member.linearize()).await;
            confirmed.map_err(unavailable)?.map_err(unavailable)
        })
    }

    fn snapshot(&self, open: OpenSnapshot<'_>) -> Result<()> {
        self.member()?.open_archive_snapshot(open)
    }

    fn rehearse(&self, fetch: &dyn Fn(Position) -> Result<PastState>) -> Result<()> {
        let (position, live) = self.member()?.reader.hash_restorable().map_err(unavailable)?;
        let restored = (self.hooks.hash_restored)(&fetch(position)?, &self.hooks.scratch)?;
        if restored != live {
            let revision = position.revision;
            return Err(ArchiveError::Invalid(format!(
                "revision {revision} has the hash {live}, but is restored with {restored}"
            )));
        }
        Ok(())
    }

    fn cluster_keys(&self) -> Result<Option<ClusterKeys>> {
        self.hooks.cluster_keys.as_ref().map(|read| read()).transpose()
    }
}

fn unavailable(error: impl std::fmt::Display) -> ArchiveError {
    ArchiveError::Unavailable(error.to_string())
}
