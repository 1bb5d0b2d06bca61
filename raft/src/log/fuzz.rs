//! The fuzzing entry point for the Raft log: no input may cause a panic.
//!
//! The first input byte selects how the rest is used: as a raw segment; as a segment whose
//! checksums are corrected here, because a fuzzer cannot guess them; or as records that are
//! arranged here into groups and segments, because a fuzzer's mutations do not preserve length
//! fields.
//!
//! ```text
//! input     kind u8, length u16, data; repeated
//! kind 0    ends the group     data: its synced sequence u64, its sequence u64; both optional
//! kind 6    ends the segment   even a segment without groups
//! kind 7    sets next numbers  data: the segment's number u64, the group's sequence u64, the salt
//! other     a record of this kind with this payload
//! ```

use std::io;
use std::sync::Arc;

use super::codec::{decode_vote, encode_vote};
use super::entry::LogEntry as _;
use super::error::LogError;
use super::format::{
    ALIGNMENT_BYTES, GROUP_HEADER_BYTES, GROUP_MAGIC, LogOwner, NUMBER_MAX, RECORD_HEADER_BYTES,
    SegmentHeader, segment_name, u32_at, u64_at,
};
use super::handle::{Driver, Log, LogLimits, LogStart};
use super::inspect::inspect_files;
use super::memory_files::MemoryLogFiles;
use super::recover::TornTail;
use super::seal::seal;
use super::state::LogPosition;
use crate::types::{Entry, Payload, log_id, vote};

/// The owner that the logs in fuzz inputs must have.
pub const FUZZ_OWNER: LogOwner = LogOwner { cluster_id: 7, member_id: 9 };
/// The log limits for fuzzing: small segments, so that appends start new segments, and almost no
/// cache, so that entries are read from the files.
const LIMITS: LogLimits =
    LogLimits { segment_bytes: 8 * 1024, cached_bytes_max: 200, unsynced_bytes_max: 1 << 20 };
/// The maximum total size of the files built from one input. Three input bytes can produce a group
/// of 512 bytes. *Units*: bytes.
const LAID_OUT_BYTES_MAX: usize = 256 * 1024;

/// The zero padding after a segment's groups, because segments are preallocated. *Units*: bytes.
const AHEAD_BYTES: usize = 3 * ALIGNMENT_BYTES;

const GROUP_ENDS: u8 = 0;
const SEGMENT_ENDS: u8 = 6;
const NUMBERS: u8 = 7;

/// Opens a log built from the fuzz input, reads all of it, and then appends to it.
pub fn fuzz_read(data: &[u8]) {
    let Some((how, rest)) = data.split_first() else { return };
    let segments = match how % 3 {
        0 => vec![(1, rest.to_vec())],
        1 => {
            let mut segment = rest.to_vec();
            seal(&mut segment, None);
            vec![(1, segment)]
        }
        _ => build_segments(rest),
    };
    let files = MemoryLogFiles::new();
    let mut bytes = 0;
    for (number, segment) in segments {
        bytes += segment.len();
        files.place(&segment_name(number), segment);
    }
    check(&files, bytes);
}

/// Checks that a second open gives the same log, and that a third sees an entry appended before it.
fn check(files: &MemoryLogFiles, bytes: usize) {
    let mut records = 0;
    let inspected = inspect_files(files, |_| records += 1);
    assert!(records * RECORD_HEADER_BYTES <= bytes, "no byte is read as two records");
    let Ok((log, driver, _)) = open(files) else { return };
    assert!(inspected.is_ok(), "a log that opens can be inspected");
    let found = Contents::of(&log);
    drop((log, driver));
    let (log, mut driver, torn) = open(files).expect("a recovered log reopens");
    assert!(torn.is_none(), "a torn end is cut once");
    assert!(Contents::of(&log) == found, "a second recovery gives the same log");
    let index = found.last.map_or(0, |last| last.index + 1);
    let entry = Entry { log_id: log_id(u64::MAX, index), payload: Payload::Blank };
    let voted = encode_vote(&vote(u64::MAX, 9, true));
    log.save_vote(voted.clone(), Box::new(|_| ())).expect("an open log takes a vote");
    let appended = log.append([entry], Box::new(|_| ()));
    assert!(appended.is_ok() == (index <= NUMBER_MAX), "the next entry is accepted");
    if appended.is_err() {
        return;
    }
    driver.step_untimed();
    drop((log, driver));
    let (log, ..) = open(files).expect("the written log reopens");
    assert!(log.vote() == Some(voted), "the vote was written");
    let last = LogPosition { term: u64::MAX, index };
    assert!(log.ends() == (found.purged, Some(last)), "the entry was written");
}

type OpenLog = (Log<Entry>, Driver<Entry>, Option<TornTail>);

fn open(files: &MemoryLogFiles) -> Result<OpenLog, LogError> {
    Log::open(Arc::new(files.clone()), FUZZ_OWNER, LIMITS, LogStart::default())
}

/// The complete readable contents of a log.
#[derive(PartialEq)]
struct Contents {
    vote: Option<Vec<u8>>,
    committed: Option<LogPosition>,
    purged: Option<LogPosition>,
    last: Option<LogPosition>,
    entries: Result<Vec<Entry>, io::ErrorKind>,
}

impl Contents {
    fn of(log: &Log<Entry>) -> Self {
        let vote = log.vote().map(|bytes| bytes.to_vec());
        if let Some((bytes, vote)) = vote.as_deref().and_then(|b| Some((b, decode_vote(b)?))) {
            assert!(encode_vote(&vote) == bytes, "a vote has only one encoding");
        }
        let (purged, last) = log.ends();
        let read = log.read(log.first_index(), u64::MAX, usize::MAX);
        let entries = read.map_err(|error| error.kind());
        for (at, entry) in entries.iter().flatten().enumerate() {
            assert!(entry.index() == log.first_index() + at as u64, "an entry is in its place");
            if let Payload::Normal(batch) = &entry.payload {
                let _ = batch.take();
            }
        }
        if let (Ok(entries), Some(last)) = (&entries, last.filter(|last| Some(*last) != purged)) {
            let read = entries.last().map(|entry| (entry.term(), entry.index()));
            assert!(read == Some((last.term, last.index)), "the reported last entry can be read");
        }
        Self { vote, committed: log.committed(), purged, last, entries }
    }
}

/// Builds the segments that a fuzz input describes, and returns the number and bytes of each.
fn build_segments(mut rest: &[u8]) -> Vec<(u64, Vec<u8>)> {
    let mut layout = Layout { number: 1, sequence: 1, ..Layout::default() };
    while let [kind, low, high, more @ ..] = rest
        && layout.bytes < LAID_OUT_BYTES_MAX
    {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(more.len());
        let (data, after) = more.split_at(length);
        match *kind {
            GROUP_ENDS => layout.end_group(data),
            SEGMENT_ENDS => layout.end_segment(),
            NUMBERS => {
                layout.number = number(data, 0).unwrap_or(layout.number);
                layout.sequence = number(data, 8).unwrap_or(layout.sequence);
                layout.salt = data.get(16..20).map_or(layout.salt, |salt| u32_at(salt, 0));
            }
            kind => layout.record(kind, data),
        }
        rest = after;
    }
    if !layout.body.is_empty() || !layout.segment.is_empty() {
        layout.end_segment();
    }
    layout.segments
}

/// The segments built so far from a fuzz input.
#[derive(Default)]
struct Layout {
    segments: Vec<(u64, Vec<u8>)>,
    /// The total size of the finished segments and the segment being built. *Units*: bytes.
    bytes: usize,
    number: u64,
    sequence: u64,
    salt: u32,
    /// The checksum that the next segment must continue from. `None` before the first segment,
    /// which may start with any value.
    chain: Option<u32>,
    segment: Vec<u8>,
    body: Vec<u8>,
}

impl Layout {
    fn record(&mut self, kind: u8, payload: &[u8]) {
        let length = u32::try_from(payload.len()).expect("the length fits in a u16");
        self.body.extend(length.to_le_bytes());
        self.body.extend([kind, 0, 0, 0, 0]);
        self.body.extend(payload);
        self.bytes += RECORD_HEADER_BYTES + payload.len();
    }

    fn end_group(&mut self, data: &[u8]) {
        self.begin_segment();
        let synced = number(data, 0).unwrap_or(self.sequence.saturating_sub(1));
        let sequence = number(data, 8).unwrap_or(self.sequence);
        let length = u32::try_from(self.body.len()).expect("an input is far below 4 GiB");
        let segment = &mut self.segment;
        segment.extend(GROUP_MAGIC);
        segment.extend(length.to_le_bytes());
        for field in [self.number, sequence, synced] {
            segment.extend(field.to_le_bytes());
        }
        // The chain and the checksums are filled in when the segment is sealed.
        segment.extend([0; 8]);
        segment.extend(self.salt.to_le_bytes());
        segment.extend([0; GROUP_HEADER_BYTES - 44]);
        segment.append(&mut self.body);
        segment.resize(segment.len().next_multiple_of(ALIGNMENT_BYTES), 0);
        self.bytes += ALIGNMENT_BYTES;
        self.sequence = sequence.wrapping_add(1);
    }

    fn begin_segment(&mut self) {
        if self.segment.is_empty() {
            let (number, first_sequence) = (self.number, self.sequence);
            let header = SegmentHeader {
                owner: FUZZ_OWNER,
                number,
                first_sequence,
                chain: 0,
                salt: self.salt,
            };
            self.segment = header.encode();
            self.bytes += ALIGNMENT_BYTES + AHEAD_BYTES;
        }
    }

    fn end_segment(&mut self) {
        if !self.body.is_empty() {
            self.end_group(&[]);
        }
        self.begin_segment();
        let mut segment = std::mem::take(&mut self.segment);
        segment.resize(segment.len() + AHEAD_BYTES, 0);
        self.chain = Some(seal(&mut segment, self.chain));
        self.segments.push((self.number, segment));
        self.number = self.number.wrapping_add(1);
    }
}

fn number(data: &[u8], at: usize) -> Option<u64> {
    (data.len() >= at + 8).then(|| u64_at(data, at))
}

#[cfg(test)]
mod tests {
    use super::super::format::{RecordKind, position_bytes};
    use super::*;

    /// Encodes one element of a structured fuzz input.
    fn part(kind: u8, data: &[u8]) -> Vec<u8> {
        let length = u16::try_from(data.len()).expect("short").to_le_bytes();
        [&[kind][..], &length, data].concat()
    }

    /// Opens the log that a structured fuzz input describes.
    fn open_input(parts: &[u8]) -> Result<OpenLog, LogError> {
        let files = MemoryLogFiles::new();
        for (number, segment) in build_segments(parts) {
            files.place(&segment_name(number), segment);
        }
        open(&files)
    }

    #[test]
    fn out_of_range_numbers_are_reported_as_damage_despite_valid_checksums() {
        let numbers = |segment: u64, sequence: u64| {
            let data = [segment.to_le_bytes(), sequence.to_le_bytes()].concat();
            [part(NUMBERS, &data), part(SEGMENT_ENDS, &[])].concat()
        };
        let record = |kind, index| part(kind as u8, &position_bytes(1, index));
        assert!(open_input(&numbers(1, NUMBER_MAX)).is_ok());
        assert!(open_input(&record(RecordKind::Entry, NUMBER_MAX)).is_ok());
        let invalid_inputs = [
            numbers(0, 1),
            numbers(1, 0),
            numbers(1, u64::MAX),
            numbers(u64::MAX, 1),
            record(RecordKind::Entry, u64::MAX),
            record(RecordKind::Purge, u64::MAX),
            record(RecordKind::Committed, NUMBER_MAX + 1),
        ];
        for (case, parts) in invalid_inputs.iter().enumerate() {
            let error = open_input(parts).err();
            assert!(matches!(error, Some(LogError::Damaged { .. })), "case {case}: {error:?}");
        }
    }

    #[test]
    fn structured_fuzz_input_builds_a_valid_log() {
        let parts = [
            part(RecordKind::Vote as u8, &[7]),
            part(SEGMENT_ENDS, &[]),
            part(RecordKind::Committed as u8, &position_bytes(1, 2)),
            part(GROUP_ENDS, &[]),
            part(RecordKind::Committed as u8, &position_bytes(1, 3)),
        ];
        let (log, _, torn) = open_input(&parts.concat()).expect("sound");
        assert!(torn.is_none());
        assert_eq!(log.vote().as_deref(), Some(&[7][..]));
        assert_eq!(log.committed(), Some(LogPosition { term: 1, index: 3 }));
    }
}
