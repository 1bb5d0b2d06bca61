//! Seeds for fuzzing the Raft log. The first byte of an input selects whether the rest is a raw
//! segment, a segment whose checksums are corrected first, or records from which a log is built.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use raft::log::{FUZZ_OWNER, Log, LogEntry, LogLimits, LogStart, MemoryLogFiles, RecordKind};
use raft_proto::log::entry::Payload;

const LIMITS: LogLimits =
    LogLimits { segment_bytes: 8 * 1024, cached_bytes_max: 200, unsynced_bytes_max: 1 << 20 };
const FIRST: &str = "0000000000000001.log";
/// Markers in the input that control the log's layout and are not record kinds.
const GROUP_ENDS: u8 = 0;
const SEGMENT_ENDS: u8 = 6;
const NUMBERS: u8 = 7;

/// Returns logs with a few entries, in all three input forms.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for segment in segments() {
        seeds.push([&[0][..], &segment].concat());
        seeds.push([&[1][..], &segment].concat());
    }
    let parts = parts();
    for until in 1..=parts.len() {
        seeds.push([vec![2], parts[..until].iter().flat_map(framed).collect()].concat());
    }
    seeds
}

/// Returns segments with one entry, two entries, and so on.
fn segments() -> Vec<Vec<u8>> {
    let files = MemoryLogFiles::new();
    let opened =
        Log::<FuzzEntry>::open(Arc::new(files.clone()), FUZZ_OWNER, LIMITS, LogStart::default());
    let (log, mut driver, _) = opened.expect("an empty log opens");
    let mut segments = Vec::new();
    for index in 1..=4 {
        let entry = FuzzEntry { index, payload: vec![index as u8; 40] };
        log.append(vec![entry], Box::new(|_| ())).expect("entries that follow");
        driver.step_untimed();
        segments.extend(files.bytes(FIRST).map(|mut segment| {
            // A segment is preallocated with zeros. Keep only a few of them, so that mutations hit
            // the actual records.
            let end = segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            segment.truncate(end.next_multiple_of(512) + 512);
            segment
        }));
    }
    segments
}

/// Returns the parts of three segments with records of every kind.
fn parts() -> Vec<(u8, Vec<u8>)> {
    let position = |index: u64| [1_u64.to_le_bytes(), index.to_le_bytes()].concat();
    let entry = |index| {
        let mut record = position(index);
        FuzzEntry { index, payload: vec![7; 5] }.encode(&mut record);
        (RecordKind::Entry as u8, record)
    };
    let vote = (RecordKind::Vote as u8, [&[1][..], &position(9), &[1]].concat());
    let at = |kind: RecordKind, index| (kind as u8, position(index));
    let ends = |kind| (kind, Vec::new());
    vec![
        vote,
        entry(0),
        ends(GROUP_ENDS),
        entry(1),
        at(RecordKind::Committed, 0),
        entry(2),
        ends(GROUP_ENDS),
        (RecordKind::Truncate as u8, 2_u64.to_le_bytes().to_vec()),
        ends(SEGMENT_ENDS),
        entry(2),
        at(RecordKind::Purge, 0),
        ends(GROUP_ENDS),
        (GROUP_ENDS, [3_u64.to_le_bytes(), 5_u64.to_le_bytes()].concat()),
        ends(SEGMENT_ENDS),
        (NUMBERS, [&3_u64.to_le_bytes()[..], &6_u64.to_le_bytes(), b"salt"].concat()),
        entry(3),
    ]
}

fn framed((kind, data): &(u8, Vec<u8>)) -> Vec<u8> {
    let length = u16::try_from(data.len()).expect("short records").to_le_bytes();
    [&[*kind][..], &length, data].concat()
}

/// A log entry whose batch payload is arbitrary bytes.
#[derive(Debug, Clone)]
struct FuzzEntry {
    index: u64,
    payload: Vec<u8>,
}

impl FuzzEntry {
    fn message(&self) -> raft_proto::log::Entry {
        let payload = Some(Payload::Batch(self.payload.clone().into()));
        raft_proto::log::Entry { term: 1, index: self.index, payload }
    }
}

impl LogEntry for FuzzEntry {
    fn term(&self) -> u64 {
        1
    }

    fn index(&self) -> u64 {
        self.index
    }

    fn encoded_len(&self) -> usize {
        self.message().encoded_len()
    }

    fn encode(&self, to: &mut Vec<u8>) {
        self.message().encode(to).expect("a vector grows");
    }

    fn bytes(&self) -> usize {
        self.payload.len() + 8
    }

    fn decode(_: Bytes) -> Option<Self> {
        None
    }
}
