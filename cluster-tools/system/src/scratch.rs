//! Temporary folders that are removed even if a signal stops the process.
//!
//! Invariant: the process still ends by that signal. Only a command that does not handle signals
//! itself may create such a folder.

use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::process::Signal;
use signal_hook::low_level::{emulate_default_handler, pipe};
use tempfile::TempDir;

use crate::signals::is_ignored;

/// The name under which the binary must call [`run_cleaner`].
pub const CLEANER_NAME: &str = "engram-scratch-cleaner";

const STOP_SIGNALS: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::HUP];

static OPEN_FOLDERS: Mutex<OpenFolders> =
    Mutex::new(OpenFolders { has_handlers: false, folders: Vec::new() });

/// A folder in `$TMPDIR` that only its owner can enter. Dropping this value removes it.
pub struct ScratchFolder(PathBuf);

struct OpenFolders {
    has_handlers: bool,
    folders: Vec<TempDir>,
}

impl ScratchFolder {
    /// Creates a folder whose name starts with `prefix`.
    pub fn create(prefix: &str) -> io::Result<Self> {
        let mut open = lock_folders();
        if !open.has_handlers {
            install_handlers()?;
            open.has_handlers = true;
        }
        let private = Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix(prefix).permissions(private).tempdir()?;
        let path = folder.path().to_owned();
        open.folders.push(folder);
        Ok(Self(path))
    }

    /// Returns the folder's path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        lock_folders().folders.retain(|it| it.path() != self.path());
    }
}

fn lock_folders() -> MutexGuard<'static, OpenFolders> {
    OPEN_FOLDERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn install_handlers() -> io::Result<()> {
    let (mut reader, writer) = UnixStream::pair()?;
    let received = Arc::new(AtomicUsize::new(0));
    let number = Arc::clone(&received);
    std::thread::Builder::new().name("scratch".to_owned()).spawn(move || {
        if reader.read_exact(&mut [0]).is_ok() {
            remove_all_and_stop(number.load(Ordering::SeqCst) as i32);
        }
    })?;
    for signal in STOP_SIGNALS {
        if !is_ignored(signal) {
            // Order: the number is stored before the thread wakes up.
            let raw = signal.as_raw();
            signal_hook::flag::register_usize(raw, Arc::clone(&received), raw as usize)?;
            pipe::register(raw, writer.try_clone()?)?;
        }
    }
    Ok(())
}

fn remove_all_and_stop(signal: i32) {
    // The lock is held to the end, so the command waits instead of reporting missing files.
    let open = lock_folders();
    let paths = || open.folders.iter().map(TempDir::path);
    // Order: most files go first, because a second signal can kill the cleaner while it starts.
    remove_all(paths());
    // `exec` ends all other threads, which could create a removed folder again.
    let mut cleaner = Command::new("/proc/self/exe");
    drop(cleaner.arg0(CLEANER_NAME).arg(signal.to_string()).args(paths()).exec());
    drop(emulate_default_handler(signal));
}

/// Continues a process that a signal has stopped. The arguments are that signal and the folders.
pub fn run_cleaner(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    for signal in STOP_SIGNALS {
        // A second signal must not interrupt the removal.
        drop(signal_hook::flag::register(signal.as_raw(), Arc::default()));
    }
    if let Some(signal) = args.next().and_then(|it| it.to_str()?.parse().ok()) {
        remove_all(args);
        drop(emulate_default_handler(signal));
    }
    ExitCode::FAILURE
}

fn remove_all(paths: impl Iterator<Item = impl AsRef<Path>>) {
    paths.for_each(|path| drop(fs::remove_dir_all(path)));
}
