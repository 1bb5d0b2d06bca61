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

/// The reason why one record is corrupt, or does not fit the records before it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("the last record's length is cut off")]
    LengthCutOff,
    #[error("the record's length is overwritten")]
    LengthOverwritten,
    #[error("a record of {record_bytes} bytes, where {left} are left")]
    TooLong { record_bytes: u64, left: u64 },
    #[error("the last record is cut off")]
    CutOff,
    #[error("no record: {0}")]
    InvalidRecord(prost::DecodeError),
    #[error("cannot be read: {0}")]
    InvalidData(prost::DecodeError),
    #[error("the file does not continue the previous one")]
    BrokenChain,
    #[error("the record's checksum differs")]
    Checksum,
    #[error("a record of the unknown kind {0}")]
    UnknownKind(i64),
    #[error("the log's files belong to different members")]
    OtherMember,
    #[error("the member's term decreases to {0}, but terms never decrease")]
    TermDecreases(u64),
    #[error("entry {0} is overwritten, although it has already been applied")]
    AppliedEntryReplaced(u64),
    #[error("found entry {index}, but {missing} is missing")]
    Gap { index: u64, missing: u64 },
    #[error("entry {0} has an earlier term than the one before")]
    EntryTermDecreases(u64),
}
