//! The ways to name a point in an archive.

use proto::archive::Position;

use crate::time::format_time;

/// A point in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The newest state.
    Latest,
    /// The state at this Unix time in milliseconds.
    Time(i64),
    /// The last state that had this revision.
    Revision(i64),
    /// The last state with at most this log index and this revision.
    Exact(u64, i64),
}

impl Target {
    /// Returns whether a position is not after the target.
    pub(crate) fn includes(self, position: Position) -> bool {
        match self {
            Self::Latest => true,
            Self::Time(time_ms) => position.time_ms <= time_ms,
            Self::Revision(revision) => position.revision <= revision,
            Self::Exact(index, revision) => {
                position.index <= index && position.revision <= revision
            }
        }
    }

    /// Returns whether a position is not before the target.
    pub(crate) fn is_reached_at(self, position: Position) -> bool {
        match self {
            Self::Latest => false,
            Self::Time(time_ms) => position.time_ms >= time_ms,
            Self::Revision(revision) => position.revision >= revision,
            Self::Exact(index, revision) => {
                position.index >= index && position.revision >= revision
            }
        }
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Latest => f.write_str("the latest state"),
            Self::Time(time_ms) => f.write_str(&format_time(time_ms)),
            Self::Revision(revision) | Self::Exact(_, revision) => write!(f, "revision {revision}"),
        }
    }
}
