//! Recovers a log: rejects it if synced data is missing, and cuts off a torn tail.
//!
//! The first invalid group ends the log. If a later group records that group as synced, the log is
//! damaged. Otherwise the process died while writing the group, so it was never acknowledged and is
//! dropped. `tail` finds those later groups.
//!
//! Invariants: recovery only reads; it never panics, whatever the input; the same bytes give the
//! same result.
//!
//! Must not know: how the log is written afterwards.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::entry::LogEntry;
use super::error::LogError;
use super::files::{LogFile, LogFiles};
use super::format::{
    ALIGNMENT_BYTES, BadSegment, FORMAT, GROUP_HEADER_BYTES, GroupHeader, LogEnd, LogOwner,
    NUMBER_MAX, RECORD_HEADER_BYTES, Record, RecordKind, SegmentHeader, position_of, records,
    segment_name, segment_number,
};
use super::newest_segment::NewestSegment;
use super::state::{LogPosition, LogState, RecordLocation};
use super::tail::{Tail, TailScan};

/// The location of an incomplete write that was dropped from the end of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The segment's file name.
    pub file: String,
    /// Where the first dropped group begins, in bytes.
    pub offset: u64,
}

/// The result of recovering a log from disk.
#[derive(Debug)]
pub(crate) struct RecoveredLog<E> {
    pub(crate) state: LogState<E>,
    /// The position at which writing resumes, or `None` if there is no segment yet.
    pub(crate) end: Option<LogEnd>,
    pub(crate) torn: Option<TornTail>,
    /// The offset in the last segment of the first group not recorded as synced, or the end.
    pub(crate) unproven_from: u64,
    /// The numbers of the segments that belong to the log, oldest first.
    pub(crate) segments: Vec<u64>,
    /// The segments after the log's end: preallocated but never started, or cut off with the torn
    /// tail.
    pub(crate) beyond: Vec<u64>,
}

impl<E: LogEntry> RecoveredLog<E> {
    /// Returns the indexes between the purged position and the first entry, if there are any.
    ///
    /// A release before 0.4.0 could remove segments before it recorded their purge. The log is
    /// usable if the state has applied the missing entries.
    pub(crate) fn missing_entries(&self) -> Option<Range<u64>> {
        let missing = self.state.purged?.index + 1..self.state.first_index();
        let has_entries = self.state.first_index() < self.state.end_index();
        (has_entries && !missing.is_empty()).then_some(missing)
    }

    /// Rejects the log if it lacks entries after `applied`, the state's last entry.
    pub(crate) fn check_first_index(
        &self,
        files: &dyn LogFiles,
        applied: Option<LogPosition>,
    ) -> Result<(), LogError> {
        let (Some(missing), Some(first)) = (self.missing_entries(), self.segments.first()) else {
            return Ok(());
        };
        if applied.is_some_and(|applied| applied.index + 1 >= missing.end) {
            return Ok(());
        }
        Err(LogError::Damaged {
            directory: files.describe(),
            file: segment_name(*first),
            offset: 0,
            problem: format!(
                "the first entry is {}, after purged {}",
                missing.end,
                missing.start - 1
            ),
        })
    }
}

/// Called for each valid record, with its segment's file name and its offset there.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&str, u64, &Record);

/// Reads the whole log. The log must belong to `owner`; `None` accepts any owner. The caller must
/// handle [`RecoveredLog::missing_entries`].
pub(crate) fn recover<E: LogEntry>(
    files: &dyn LogFiles,
    owner: Option<LogOwner>,
    cached_bytes_max: usize,
    visit: Visit<'_>,
) -> Result<RecoveredLog<E>, LogError> {
    let newest = NewestSegment::read(files)?;
    let mut numbers: Vec<u64> =
        files.list()?.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    let state = LogState::new(cached_bytes_max);
    let mut reading =
        LogRecovery { files, newest, owner, state, visit, groups: Vec::new(), proven: 0 };
    let mut cursor: Option<LogEnd> = None;
    let mut begun = Vec::new();
    for (at, number) in numbers.iter().copied().enumerate() {
        match reading.segment(number, cursor)? {
            Some(end) => {
                cursor = Some(end);
                begun.push(number);
            }
            // This segment does not continue the log. The log ends in the previous segment, unless
            // a later group shows that synced data is missing.
            None => return reading.end(cursor, begun, &numbers[at..]),
        }
    }
    reading.end(cursor, begun, &[])
}

struct LogRecovery<'a, E> {
    files: &'a dyn LogFiles,
    newest: Option<NewestSegment>,
    owner: Option<LogOwner>,
    state: LogState<E>,
    visit: Visit<'a>,
    /// The sequence and offset of each valid group in the segment that was read last.
    groups: Vec<(u64, u64)>,
    /// The highest synced sequence recorded in a valid group.
    proven: u64,
}

impl<E: LogEntry> LogRecovery<'_, E> {
    /// Reads a segment up to its first invalid group. Returns `None` if the segment does not
    /// continue the previous segment.
    fn segment(&mut self, number: u64, before: Option<LogEnd>) -> Result<Option<LogEnd>, LogError> {
        let name = segment_name(number);
        let bytes = self.read_whole(&name)?;
        let header = match SegmentHeader::decode(&bytes) {
            Ok(header) => header,
            Err(BadSegment::Format(found)) => {
                let directory = self.files.describe();
                return Err(LogError::Format { directory, found, known: FORMAT });
            }
            Err(BadSegment::Blank) => return Ok(None),
            // A header is one sector, so a crash cannot tear it: an invalid header means damage.
            Err(BadSegment::Damaged) => {
                let problem = "the segment's header is invalid".to_owned();
                return Err(self.damaged(&name, 0, problem));
            }
        };
        self.check_owner(header.owner)?;
        let follows = before.is_none_or(|end| {
            let location = (end.segment + 1, end.sequence, end.chain);
            location == (header.number, header.first_sequence, header.chain)
        });
        if header.number != number || !follows {
            return Ok(None);
        }
        let mut end = LogEnd::first_in(&header);
        self.groups.clear();
        while let Some((group, body)) = valid_group(&bytes, end) {
            // A group with valid checksums is not torn. An unknown record comes from a later
            // release, so dropping it would be unsafe.
            let found = records(&body).ok_or_else(|| {
                self.damaged(&name, end.offset, "a valid group holds an unknown record".to_owned())
            })?;
            self.groups.push((end.sequence, end.offset));
            self.proven = self.proven.max(group.synced_sequence);
            for record in &found {
                let offset = end.offset + (GROUP_HEADER_BYTES + record.at) as u64;
                self.record(&name, number, offset, record)?;
            }
            end = end.after(&group);
        }
        Ok(Some(end))
    }

    fn read_whole(&self, name: &str) -> Result<Bytes, LogError> {
        let file = self.files.open(name)?;
        Ok(read_from(&*file, 0)?)
    }

    fn check_owner(&self, found: LogOwner) -> Result<(), LogError> {
        match self.owner {
            Some(owner) if owner != found => Err(LogError::Foreign {
                directory: self.files.describe(),
                found_cluster: found.cluster_id,
                found_member: found.member_id,
                cluster: owner.cluster_id,
                member: owner.member_id,
            }),
            _ => Ok(()),
        }
    }

    fn record(
        &mut self,
        name: &str,
        segment: u64,
        offset: u64,
        record: &Record,
    ) -> Result<(), LogError> {
        (self.visit)(name, offset, record);
        let wrong = |problem: String| self.damaged(name, offset, problem);
        let position =
            position_of(&record.payload).map(|(term, index)| LogPosition { term, index });
        let position = match position {
            Some(position) if position.index > NUMBER_MAX => Err("an index that is out of range"),
            position => position.ok_or("a payload that is too short"),
        };
        match record.kind {
            RecordKind::Vote => self.state.vote = Some(record.payload.clone()),
            RecordKind::Committed => {
                self.state.committed = Some(position.map_err(|problem| wrong(problem.to_owned()))?);
            }
            RecordKind::Purge => {
                let upto = position.map_err(|problem| wrong(problem.to_owned()))?;
                self.state.purge(upto);
            }
            RecordKind::Truncate => {
                let last = record.payload.as_ref().try_into().map(u64::from_le_bytes);
                let last = last.map_err(|_| wrong("a payload that is too short".to_owned()))?;
                // The stored number is the count of indexes that are kept; 0 keeps none.
                self.state.truncate_after(last.checked_sub(1));
            }
            RecordKind::Entry => {
                let position = position.map_err(|problem| wrong(problem.to_owned()))?;
                self.entry(name, segment, offset, position, record)?;
            }
        }
        Ok(())
    }

    fn entry(
        &mut self,
        name: &str,
        segment: u64,
        offset: u64,
        position: LogPosition,
        record: &Record,
    ) -> Result<(), LogError> {
        if self.state.purged.is_some_and(|purged| position.index <= purged.index) {
            return Ok(());
        }
        // The first entry may have any index: older segments may have been removed by a purge that
        // is recorded later in the log.
        let empty = self.state.first_index() == self.state.end_index();
        if !empty && self.state.next_index() != Some(position.index) {
            let problem = format!("entry {} follows {}", position.index, self.state.end_index());
            return Err(self.damaged(name, offset, problem));
        }
        let payload_bytes = u32::try_from(record.payload.len()).unwrap_or(u32::MAX);
        self.state.push_on_disk(position, RecordLocation { segment, offset, payload_bytes });
        Ok(())
    }

    /// Finishes recovery at `cursor`, or reports damage if later groups show that the log cannot
    /// end there.
    fn end(
        self,
        cursor: Option<LogEnd>,
        segments: Vec<u64>,
        beyond: &[u64],
    ) -> Result<RecoveredLog<E>, LogError> {
        let Some(end) = cursor else {
            return self.finish_empty(beyond);
        };
        let tail = self.read_tail(end, beyond)?;
        if tail == Tail::Damaged {
            let problem = "a group that had been synced is corrupt".to_owned();
            return Err(self.damaged(&segment_name(end.segment), end.offset, problem));
        }
        self.check_last_segment(Some(end.segment))?;
        self.check_first_segment(&segments)?;
        let unproven = self.groups.iter().find(|(sequence, _)| *sequence > self.proven);
        let unproven_from = unproven.map_or(end.offset, |(_, offset)| *offset);
        let torn = (tail == Tail::Torn)
            .then(|| TornTail { file: segment_name(end.segment), offset: end.offset });
        let (state, beyond) = (self.state, beyond.to_vec());
        Ok(RecoveredLog { state, end: Some(end), torn, unproven_from, segments, beyond })
    }

    /// Finishes recovery if no segment was started. That is valid for a new log, but damage if any
    /// group records an earlier sync.
    fn finish_empty(self, beyond: &[u64]) -> Result<RecoveredLog<E>, LogError> {
        for number in beyond {
            // No value is written before the first segment's header is synced, so all of these
            // headers are real.
            let bytes = self.read_whole(&segment_name(*number))?;
            let mut headers = bytes.chunks(ALIGNMENT_BYTES).filter_map(GroupHeader::decode);
            if headers.any(|header| header.segment == *number && header.synced_sequence > 0) {
                let problem = "the segment's header is invalid".to_owned();
                return Err(self.damaged(&segment_name(*number), 0, problem));
            }
        }
        self.check_last_segment(None)?;
        let (state, beyond) = (self.state, beyond.to_vec());
        let segments = Vec::new();
        Ok(RecoveredLog { state, end: None, torn: None, unproven_from: 0, segments, beyond })
    }

    fn read_tail(&self, end: LogEnd, beyond: &[u64]) -> Result<Tail, LogError> {
        let last = self.files.open(&segment_name(end.segment))?;
        let mut scan = TailScan::start(end, &read_from(&*last, end.offset)?);
        for number in beyond {
            scan.scan_later_segment(*number, &self.read_whole(&segment_name(*number))?);
        }
        Ok(scan.tail())
    }

    fn check_last_segment(&self, last: Option<u64>) -> Result<(), LogError> {
        let Some(newest) = self.newest.filter(|it| last <= Some(it.number)) else { return Ok(()) };
        let name = segment_name(newest.number);
        let length =
            if last == Some(newest.number) { self.files.open(&name)?.length_bytes()? } else { 0 };
        if length < newest.length_bytes {
            let problem = "the newest segment is missing or was cut short (to force a new cluster \
                           from the rest, delete the file newest-segment)"
                .to_owned();
            return Err(self.damaged(&name, length, problem));
        }
        Ok(())
    }

    /// Checks that no leading segment is missing. Segments are removed only after a purge, which
    /// every later segment records at its start.
    fn check_first_segment(&self, segments: &[u64]) -> Result<(), LogError> {
        match segments.first() {
            Some(first) if *first > 1 && self.state.purged.is_none() => {
                let problem =
                    "the segments before it are missing and nothing was purged".to_owned();
                Err(self.damaged(&segment_name(*first), 0, problem))
            }
            _ => Ok(()),
        }
    }

    fn damaged(&self, file: &str, offset: u64, problem: String) -> LogError {
        LogError::Damaged {
            directory: self.files.describe(),
            file: file.to_owned(),
            offset,
            problem,
        }
    }
}

/// Returns the header and body of the group at `end`, if the group is valid and continues the log.
fn valid_group(bytes: &Bytes, end: LogEnd) -> Option<(GroupHeader, Bytes)> {
    let at = usize::try_from(end.offset).ok()?;
    let header = GroupHeader::decode(bytes.get(at..)?)?;
    let start = at + GROUP_HEADER_BYTES;
    let length = usize::try_from(header.body_bytes).ok()?;
    let stop = start.checked_add(length).filter(|stop| *stop <= bytes.len())?;
    let body = bytes.slice(start..stop);
    (end.is_continued_by(&header) && header.matches_body(&body)).then_some((header, body))
}

/// Checks that a recovery would read a segment at least as far as this record.
pub(super) fn verify_up_to(files: &dyn LogFiles, record: RecordLocation) -> io::Result<()> {
    let name = segment_name(record.segment);
    let bytes = read_from(&*files.open(&name)?, 0)?;
    let first = SegmentHeader::decode(&bytes).ok().map(|header| LogEnd::first_in(&header));
    let ends = std::iter::successors(first, |end| Some(end.after(&valid_group(&bytes, *end)?.0)));
    match ends.last().map_or(0, |end| end.offset) {
        offset if offset > record.offset => Ok(()),
        offset => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{name} is corrupt at {offset}"),
        )),
    }
}

fn read_from(file: &dyn LogFile, offset: u64) -> io::Result<Bytes> {
    let length = file.length_bytes()?.saturating_sub(offset);
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_at(&mut bytes, offset)?;
    Ok(Bytes::from(bytes))
}

/// Reads one entry's record back and checks it.
///
/// *Errors*: `InvalidData` when the bytes are not the record that was written there.
pub(crate) fn read_entry<E: LogEntry>(
    file: &dyn LogFile,
    location: RecordLocation,
    index: u64,
) -> io::Result<E> {
    let length = RECORD_HEADER_BYTES + location.payload_bytes as usize;
    let mut bytes = vec![0; length];
    file.read_at(&mut bytes, location.offset)?;
    let record = super::format::record_at(&Bytes::from(bytes), 0)
        .filter(|record| record.kind == RecordKind::Entry && record.payload.len() >= 16);
    let entry = record.and_then(|record| {
        // The record and the entry inside it both carry a term and index. They must agree, because
        // Raft uses the entry's.
        let (term, at) = position_of(&record.payload)?;
        let entry = E::decode(record.payload.slice(16..))?;
        (at == index && (entry.term(), entry.index()) == (term, index)).then_some(entry)
    });
    entry.ok_or_else(|| {
        let RecordLocation { segment, offset, .. } = location;
        let problem = format!("entry {index} in {} at {offset} is corrupt", segment_name(segment));
        io::Error::new(io::ErrorKind::InvalidData, problem)
    })
}
