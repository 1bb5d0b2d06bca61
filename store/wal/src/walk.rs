//! Iterates over all records of a log's files, in order.
//!
//! Invariants: all files belong to one member, and the rolling checksum continues from file to
//! file. The returned entries have consecutive indexes and non-decreasing terms. An entry with a
//! repeated index (from a new leader) replaces all entries from that index on, but never an applied
//! entry.

use std::io::{BufReader, Read, Seek};

use bytes::Bytes;
use prost::Message;

use crate::error::{RecordError, WalError};
use crate::frame::{FrameError, Frames, Next};
use crate::record::{HardState, Metadata, Record, SnapshotMark, WalEntry, record_kind as kind};
use crate::segment::{Segment, sort_segments};

/// The size of the read buffer. *Units*: bytes.
const READ_BYTES: usize = 1 << 20;

/// A summary of the whole log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The ID of the member that wrote the log.
    pub node_id: u64,
    /// The ID of the member's cluster.
    pub cluster_id: u64,
    /// The last hard state in the log.
    pub hard_state: HardState,
    /// The newest snapshot marker at or below the commit index. `None` means that the log starts at
    /// entry 1.
    pub snapshot: Option<SnapshotMark>,
    /// The torn write at the end of the log, if a crash left one.
    pub torn: Option<TornWrite>,
}

/// A last write that was never finished, so it was never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// The name of the file.
    pub file: String,
    /// The file offset of the torn record. *Units*: bytes.
    pub offset: u64,
    /// A description of how the torn write was detected.
    pub what: String,
}

/// The log entries after the last entry applied to a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// The entries in order, starting right after the requested index.
    pub entries: Vec<WalEntry>,
    /// The term of the entry at the requested index, if the files still contain it.
    pub term_before: Option<u64>,
    /// The index of the log's last entry, or 0 if it has none.
    pub last_index: u64,
}

/// Reads all files once.
///
/// *Errors*: damage; a missing file; files of several members.
pub fn survey<S: Read + Seek>(segments: &mut [Segment<S>]) -> Result<Survey, WalError> {
    let mut metadata: Option<(Bytes, Metadata)> = None;
    let mut survey = Survey::default();
    let mut marks = Vec::new();
    let mut entry_term = 0;
    survey.torn = walk(segments, &mut |record| {
        match record.kind {
            kind::METADATA => {
                let new: Metadata = decode_message(&record)?;
                match &metadata {
                    Some((known, _)) if *known != record.data => {
                        return Err(RecordError::OtherMember);
                    }
                    _ => metadata = Some((record.data, new)),
                }
            }
            kind::STATE => survey.set_hard_state(decode_message(&record)?, entry_term)?,
            kind::SNAPSHOT => marks.push(decode_message::<SnapshotMark>(&record)?),
            kind::ENTRY => entry_term = entry_term.max(decode_message::<WalEntry>(&record)?.term),
            kind::CHECKSUM => {}
            other => return Err(RecordError::UnknownKind(other)),
        }
        Ok(())
    })?;
    let Some((_, metadata)) = metadata else {
        return Err(WalError::Files("the log has no member id".to_owned()));
    };
    (survey.node_id, survey.cluster_id) = (metadata.node_id, metadata.cluster_id);
    // Compat: a marker above the commit index belongs to a snapshot that was never completed.
    let commit = survey.hard_state.commit;
    survey.snapshot = marks.into_iter().rfind(|mark| mark.index <= commit && mark.index > 0);
    Ok(survey)
}

impl Survey {
    /// Records a hard state. No checksum covers a record's kind, so a decreasing term, which a
    /// member never writes, is treated as corruption.
    fn set_hard_state(&mut self, state: HardState, entry_term: u64) -> Result<(), RecordError> {
        if state.term < self.hard_state.term || state.term < entry_term {
            return Err(RecordError::TermDecreases(state.term));
        }
        self.hard_state = state;
        Ok(())
    }
}

/// Reads the entries after index `after`.
///
/// *Errors*: the same as [`survey`], and entries that are missing or contradict each other.
pub fn entries<S: Read + Seek>(segments: &mut [Segment<S>], after: u64) -> Result<Tail, WalError> {
    let mut tail = Tail::default();
    walk(segments, &mut |record| match record.kind {
        kind::ENTRY => tail.add_entry(decode_message(&record)?, after),
        _ => Ok(()),
    })?;
    Ok(tail)
}

impl Tail {
    fn add_entry(&mut self, entry: WalEntry, after: u64) -> Result<(), RecordError> {
        self.last_index = entry.index;
        let Some(place) = entry.index.checked_sub(after).and_then(|place| place.checked_sub(1))
        else {
            if !self.entries.is_empty() {
                return Err(RecordError::AppliedEntryReplaced(entry.index));
            }
            if entry.index == after {
                self.term_before = Some(entry.term);
            }
            return Ok(());
        };
        let missing = after.saturating_add(1).saturating_add(self.entries.len() as u64);
        let place = usize::try_from(place).ok().filter(|place| *place <= self.entries.len());
        let place = place.ok_or(RecordError::Gap { index: entry.index, missing })?;
        self.entries.truncate(place);
        let term = self.entries.last().map_or(self.term_before, |last| Some(last.term));
        if term.is_some_and(|term| entry.term < term) {
            return Err(RecordError::EntryTermDecreases(entry.index));
        }
        self.entries.push(entry);
        Ok(())
    }
}

/// Visits every record, and returns the torn write at the end of the log, if any.
fn walk<S: Read + Seek>(
    segments: &mut [Segment<S>],
    visit: &mut dyn FnMut(Record) -> Result<(), RecordError>,
) -> Result<Option<TornWrite>, WalError> {
    sort_segments(segments)?;
    let files = segments.len();
    let mut crc = 0;
    for (number, segment) in segments.iter_mut().enumerate() {
        let display_name = &segment.display_name;
        let io = |error| WalError::Io { file: display_name.clone(), error };
        segment.content.rewind().map_err(io)?;
        let is_last = number + 1 == files;
        let buffered = usize::try_from(segment.bytes).unwrap_or(READ_BYTES).min(READ_BYTES);
        let content = BufReader::with_capacity(buffered, &mut segment.content);
        let mut frames = Frames::new(content, segment.bytes, is_last);
        loop {
            let offset = frames.offset();
            let damaged = |error: RecordError| WalError::Record {
                file: display_name.clone(),
                offset,
                what: error.to_string(),
            };
            match frames.next(&mut crc) {
                Ok(Next::Record(record)) => visit(record).map_err(damaged)?,
                Ok(Next::End) => break,
                Ok(Next::Torn(error)) if is_last => {
                    let what = error.to_string();
                    return Ok(Some(TornWrite { file: display_name.clone(), offset, what }));
                }
                Ok(Next::Torn(error)) | Err(FrameError::Damaged(error)) => {
                    return Err(damaged(error));
                }
                Err(FrameError::Io(error)) => return Err(io(error)),
            }
        }
    }
    Ok(None)
}

fn decode_message<M: Message + Default>(record: &Record) -> Result<M, RecordError> {
    M::decode(record.data.clone()).map_err(RecordError::InvalidData)
}
