//! Lists or verifies the records of a stopped member's log. Read-only.
//!
//! Must not know: how results are printed.

use std::path::Path;

use bytes::Bytes;

use super::codec::decode_vote;
use super::entry::LogEntry;
use super::error::LogError;
use super::files::{LogFiles, RealLogFiles};
use super::format::{Record, RecordKind, position_of};
use super::recover::{TornTail, recover};
use super::state::LogPosition;
use super::storage::last_log_id;

/// A description of one record in the log's files.
#[derive(Debug, Clone)]
pub struct InspectedRecord {
    /// The segment's file name.
    pub file: String,
    /// Where the record begins in the file, in bytes.
    pub offset: u64,
    /// The record's type.
    pub kind: RecordKind,
    /// Term and index, for the kinds that have them.
    pub position: Option<LogPosition>,
    /// The length of the record's payload, in bytes.
    pub payload_bytes: usize,
}

/// A summary of a log's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    /// The number of valid records.
    pub records: u64,
    /// The index of the first entry and one past the last.
    pub entries: std::ops::Range<u64>,
    /// The ID of the last entry, counted as the store does. The entry may have been purged.
    pub last: store::LogId,
    /// The position up to which the log was purged.
    pub purged: Option<LogPosition>,
    /// The entries between the purged position and the first entry, if there are any. The member
    /// starts only if its state has applied them.
    pub missing: Option<std::ops::Range<u64>>,
    /// The last recorded commit position.
    pub committed: Option<LogPosition>,
    /// A torn last write: it will be dropped when the member starts.
    pub torn: Option<TornTail>,
}

/// A placeholder entry type. Inspection needs only the locations of entries, not their contents.
#[derive(Clone)]
struct Opaque;

impl LogEntry for Opaque {
    fn term(&self) -> u64 {
        0
    }

    fn index(&self) -> u64 {
        0
    }

    fn encoded_len(&self) -> usize {
        0
    }

    fn encode(&self, _to: &mut Vec<u8>) {}

    fn bytes(&self) -> usize {
        0
    }

    fn decode(_bytes: Bytes) -> Option<Self> {
        Some(Self)
    }
}

/// Calls `visit` for every valid record, oldest first.
///
/// *Errors*: the log is damaged; the records before the damage have been visited. A running
/// member's log may look torn.
pub fn inspect(
    directory: &Path,
    visit: impl FnMut(InspectedRecord),
) -> Result<LogReport, LogError> {
    inspect_files(&RealLogFiles::open_read_only(directory)?, visit)
}

/// Runs [`inspect`] on any implementation of the log's files.
pub fn inspect_files(
    files: &dyn LogFiles,
    mut visit: impl FnMut(InspectedRecord),
) -> Result<LogReport, LogError> {
    let mut records = 0;
    let mut show = |file: &str, offset: u64, record: &Record| {
        records += 1;
        let has_position =
            matches!(record.kind, RecordKind::Entry | RecordKind::Committed | RecordKind::Purge);
        let position = position_of(&record.payload).filter(|_| has_position);
        visit(InspectedRecord {
            file: file.to_owned(),
            offset,
            kind: record.kind,
            position: position.map(|(term, index)| LogPosition { term, index }),
            payload_bytes: record.payload.len(),
        });
    };
    let recovered = recover::<Opaque>(files, None, 0, &mut show)?;
    let state = &recovered.state;
    Ok(LogReport {
        records,
        entries: state.first_index()..state.end_index(),
        last: last_log_id(state.last()),
        purged: state.purged,
        missing: recovered.missing_entries(),
        committed: state.committed,
        torn: recovered.torn,
    })
}

/// Returns the term of the last vote, or `None` if the log has no readable vote.
///
/// *Errors*: the log is damaged, or has [missing entries](LogReport::missing).
pub fn voted_term(files: &dyn LogFiles) -> Result<Option<u64>, LogError> {
    let recovered = recover::<Opaque>(files, None, 0, &mut |_, _, _| ())?;
    recovered.check_first_index(files, None)?;
    let vote = recovered.state.vote.as_ref().and_then(|vote| decode_vote(vote));
    Ok(vote.map(|vote| vote.leader_id.term))
}

/// Verifies every checksum of a log and the checksum chain between its groups.
pub fn verify(directory: &Path) -> Result<LogReport, LogError> {
    inspect(directory, |_| ())
}
