//! The store's errors, grouped by who can handle them.
//!
//! A [`StorageError`] concerns this member's disk and stops the member.

use std::path::PathBuf;

use thiserror::Error;

/// The operating system's error number for a block that the disk cannot return. The standard
/// library has no `ErrorKind` for it.
pub const EIO: i32 = 5;

/// A failure of this member's storage. It is never part of a replicated response, and it stops the
/// member.
#[derive(Debug, Error)]
pub enum StorageError {
    /// A file operation failed.
    #[error("{path}: {action}: {source}", path = path.display())]
    File {
        /// The attempted operation, as a verb ("open", "sync").
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The engine failed an operation. Contains the engine's error message.
    #[error("storage engine: {0}")]
    Engine(String),
    /// Stored data is corrupt. The member must be replaced, or restored from a backup if it is the
    /// only member.
    #[error("damaged storage: {0}")]
    Damaged(String),
    /// A received checkpoint is incomplete or does not match its file list. Retrying the transfer
    /// may help.
    #[error("received checkpoint rejected: {0}")]
    Received(String),
    /// The log or the stored state needs a newer release than this one.
    #[error("unsupported: {0}")]
    Unsupported(String),
    /// A fault injected by a test.
    #[error("injected fault: {0}")]
    Injected(&'static str),
}

impl StorageError {
    /// Wraps a failed file operation. `action` is an infinitive ("open", "sync").
    pub fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
        source: std::io::Error,
    ) -> StorageError {
        StorageError::File { action, path: path.into(), source }
    }
}
