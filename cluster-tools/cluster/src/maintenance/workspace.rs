//! Exchanges the files of a server, whether or not it runs.
//!
//! ```text
//! .maintenance/             locked by the command that works in it
//! .maintenance/pause        while this file is locked, the server stays stopped
//! .maintenance/staging/     the new files, which are discarded after a crash
//! .maintenance/committed/   the new files, while the old files move out
//! .maintenance/outgoing/    the old files, on their way to old-TIME/
//! .maintenance/incoming/    the new files, while they move in
//! ```
//!
//! Invariant: the rename of `staging` is the commit. Before it, a crash changes nothing, and a
//! paused server resumes. After it, the next holder of the folder's lock completes the exchange.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use member::repair::CONTACTS_FILE;
use system::help;

use crate::folder::{FolderLock, LocalServer, ServerFolder, ServerState};
use crate::keys::Keyring;
use crate::parts::ServerParts;

const WORKSPACE: &str = ".maintenance";
const STATE_FILES: [&str; 3] = ["server.json", "keyring.json", "store"];
const DERIVED_FILES: [&str; 3] = ["pki", "kubeconfig", CONTACTS_FILE];
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PAUSE_TIMEOUT: Duration = Duration::from_secs(120);

/// The exclusive right to exchange the files of a server.
pub(super) struct Workspace {
    folder: ServerFolder,
    path: PathBuf,
    /// The folder's lock, once the server is known to be stopped. Order: released before `pause`.
    folder_lock: Option<FolderLock>,
    pause: Option<File>,
    _lock: File,
}

impl Workspace {
    /// Opens the workspace, and completes or discards the work of an interrupted command.
    pub(super) fn open(folder: &ServerFolder) -> Result<Self> {
        let folder_lock = (!is_locked(&folder.0)).then(|| lock_folder(folder)).transpose()?;
        let path = folder.0.join(WORKSPACE);
        let lock = durable::make_folder(&path).and_then(|()| File::open(&path));
        let lock = lock.with_context(|| format!("cannot open {}", path.display()))?;
        ensure!(lock.try_lock().is_ok(), "another command is changing {folder}");
        ignore_missing(fs::remove_dir_all(path.join("staging")))?;
        Ok(Self { folder: folder.clone(), path, folder_lock, pause: None, _lock: lock })
    }

    /// Returns whether the server was running when the workspace was opened.
    pub(super) fn has_running_server(&self) -> bool {
        self.folder_lock.is_none() || self.pause.is_some()
    }

    /// Writes the settings and the keys of the new server, and checks that its parts accept them.
    pub(super) fn stage(&self, state: ServerState, keyring: &Keyring) -> Result<LocalServer> {
        let mut staged = LocalServer { folder: ServerFolder(self.path.join("staging")), state };
        durable::make_folder(&staged.folder.0)?;
        keyring.save(&staged.folder.0)?;
        ServerParts::read(&mut staged)?;
        staged.save().map(|()| staged)
    }

    /// Stops the server if it runs. It starts again by itself when the workspace is dropped.
    pub(super) async fn pause_server(&mut self) -> Result<()> {
        if self.folder_lock.is_some() {
            return Ok(());
        }
        self.pause.insert(File::create(self.path.join("pause"))?).lock()?;
        let began = Instant::now();
        while is_locked(&self.folder.0) {
            ensure!(began.elapsed() < PAUSE_TIMEOUT, "the server in {} does not stop", self.folder);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.folder_lock = Some(self.folder.lock()?);
        Ok(())
    }

    /// Sets the server's files aside, and puts the staged files in their place.
    pub(super) async fn commit(mut self) -> Result<()> {
        self.pause_server().await?;
        let staging = self.path.join("staging");
        for path in [&staging.join("store"), &staging, &self.folder.0] {
            File::open(path)?.sync_all()?;
        }
        move_durably(&staging, &self.path.join("committed"))?;
        complete_exchange(&self.folder)
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        // The next command removes whatever remains.
        drop(fs::remove_dir_all(self.path.join("staging")));
        if self.pause.is_some() {
            // Order: the paused server takes the folder's lock as soon as the file is gone.
            self.folder_lock = None;
        }
        drop(fs::remove_file(self.path.join("pause")));
        drop(fs::remove_dir(&self.path));
    }
}

/// Locks a server's folder once no command has paused it, and completes an interrupted exchange.
pub(crate) fn lock_folder(folder: &ServerFolder) -> Result<FolderLock> {
    // A killed command releases its locks in any order, so the workspace counts too.
    let workspace = folder.0.join(WORKSPACE);
    while workspace.join("pause").exists() && (is_pause_requested(folder) || is_locked(&workspace))
    {
        std::thread::sleep(POLL_INTERVAL);
    }
    let lock = folder.lock()?;
    complete_exchange(folder).map(|()| lock)
}

pub(super) fn is_pause_requested(folder: &ServerFolder) -> bool {
    is_locked(&folder.0.join(WORKSPACE).join("pause"))
}

/// Moves the files of a server into a new folder `old-TIME`. The caller holds the folder's lock.
pub(crate) fn set_aside(folder: &ServerFolder) -> Result<()> {
    let workspace = folder.0.join(WORKSPACE);
    let outgoing = workspace.join("outgoing");
    durable::make_folder(&outgoing)?;
    File::open(&workspace)?.sync_all()?;
    for name in STATE_FILES.into_iter().chain(DERIVED_FILES) {
        move_durably(&folder.0.join(name), &outgoing.join(name))?;
    }
    if fs::remove_dir(&outgoing).is_err() {
        let old =
            folder.0.join(format!("old-{}", jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S%.3f")));
        move_durably(&outgoing, &old)?;
        help::print_stdout(&format!("The server's former data is in {}.\n", old.display()));
    }
    // The workspace stays if it holds other files.
    drop(fs::remove_dir(workspace));
    Ok(())
}

fn complete_exchange(folder: &ServerFolder) -> Result<()> {
    let [committed, outgoing, incoming] =
        ["committed", "outgoing", "incoming"].map(|name| folder.0.join(WORKSPACE).join(name));
    if committed.exists() || outgoing.exists() {
        set_aside(folder)?;
        move_durably(&committed, &incoming)?;
    }
    for name in STATE_FILES {
        move_durably(&incoming.join(name), &folder.0.join(name))?;
    }
    Ok(ignore_missing(fs::remove_dir_all(incoming))?)
}

/// Renames a file or folder if it exists, and syncs both parents.
fn move_durably(from: &Path, to: &Path) -> Result<()> {
    let mut parents = [to, from].into_iter().filter_map(Path::parent);
    let moved =
        fs::rename(from, to).and_then(|()| parents.try_for_each(|it| File::open(it)?.sync_all()));
    ignore_missing(moved)
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

pub(crate) fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
