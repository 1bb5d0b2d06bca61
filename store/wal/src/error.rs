//! Errors from reading etcd's write-ahead log.

/// The reason why an etcd log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Reading a file failed.
    #[error("{file}: {error}")]
    Io {
        /// The file's name.
        file: String,
        /// The operating system's error.
        error: std::io::Error,
    },
    /// A record is corrupt. Retrying does not help.
    #[error("{file} at {offset}: {what}")]
    Record {
        /// The file's name.
        file: String,
        /// The file offset of the record. *Units*: bytes.
        offset: u64,
        /// A description of the corruption.
        what: String,
    },
    /// The files do not belong together, or some are missing.
    #[error("{0}")]
    Files(String),
    /// Entries contradict each other, or some are missing.
    #[error("{0}")]
    Entries(String),
}
