//! The errors of an archive.

use proto::archive::Position;

use crate::time::{InvalidTime, format_time};

/// The result of an operation on an archive.
pub type Result<T, E = ArchiveError> = std::result::Result<T, E>;

/// The reason why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A URL, key or target cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// The bucket, the folder or the member failed. A retry may help.
    #[error("{0}")]
    Unavailable(String),
    /// A file of the archive is missing or damaged.
    #[error("{file} {problem}{}", describe_last(.last))]
    Damaged {
        /// The file's path in the archive.
        file: String,
        /// The rest of a sentence that starts with the path.
        problem: String,
        /// The last point before the file that can be restored, if there is any.
        last: Option<Position>,
    },
    /// A time cannot be read.
    #[error(transparent)]
    Time(#[from] InvalidTime),
    /// A local file failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A snapshot is not a valid database.
    #[error(transparent)]
    Snapshot(#[from] bbolt::BboltError),
}

const MISSING: &str = "is missing";

impl ArchiveError {
    pub(crate) fn damaged(file: &str, problem: impl Into<String>) -> Self {
        Self::Damaged { file: file.to_owned(), problem: problem.into(), last: None }
    }

    pub(crate) fn missing(file: &str) -> Self {
        Self::damaged(file, MISSING)
    }

    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Damaged { problem, .. } if problem == MISSING)
    }

    pub(crate) fn with_last_point(mut self, point: Position) -> Self {
        if let Self::Damaged { last, .. } = &mut self {
            *last = Some(point);
        }
        self
    }
}

/// Turns a missing or damaged file into `None`, and passes any other error on.
pub(crate) fn ignore_damage<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}

fn describe_last(last: &Option<Position>) -> String {
    last.map_or_else(String::new, |Position { revision, time_ms, .. }| {
        let time = format_time(time_ms);
        format!("; the last point before it that can be restored is revision {revision}, at {time}")
    })
}
