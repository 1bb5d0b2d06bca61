//! The errors of reading and writing a database file.

/// An error in reading or writing a bbolt file.
#[derive(Debug, thiserror::Error)]
pub enum BboltError {
    /// Reading or writing the file failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file is not a bbolt database: it is too short, or both meta pages are invalid.
    #[error("not a bbolt database: {0}")]
    NotADatabase(String),
    /// A page is inconsistent in itself or with another page. Retrying does not help.
    #[error("page {page}: {what}")]
    Damaged {
        /// The page's number.
        page: u64,
        /// A description of the damage.
        what: String,
    },
    /// A bucket has an entry that is not in etcd's format.
    #[error("bucket {bucket}: {what}")]
    Row {
        /// The bucket's name.
        bucket: &'static str,
        /// A description of the problem with the entry.
        what: String,
    },
    /// The checksum at the end of a snapshot is missing or does not match.
    #[error("{0}")]
    Checksum(String),
    /// The caller passed entries that are out of order or too large.
    #[error("cannot write: {0}")]
    Unwritable(String),
}

impl BboltError {
    pub(crate) fn damaged(page: u64, what: impl Into<String>) -> Self {
        Self::Damaged { page, what: what.into() }
    }

    pub(crate) fn row(bucket: &'static str, what: impl Into<String>) -> Self {
        Self::Row { bucket, what: what.into() }
    }
}
