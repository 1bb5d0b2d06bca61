//! Tests reading whole etcd logs, both intact and corrupt.

extern crate engram_etcd_wal as etcd_wal;

use std::io::Cursor;

use bytes::Bytes;
use etcd_wal::{
    HardState, Segment, SegmentName, SnapshotMark, Survey, Tail, WalEntry, WalError, entries,
    record_kind, seal, survey,
};
use prost::Message as _;

fn entry(index: u64, term: u64, data: &str) -> (i64, Bytes) {
    let data = Bytes::copy_from_slice(data.as_bytes());
    let entry = WalEntry { index, term, data, ..WalEntry::default() };
    (record_kind::ENTRY, entry.encode_to_vec().into())
}

fn state(term: u64, commit: u64) -> (i64, Bytes) {
    let state = HardState { term, vote: 9, commit };
    (record_kind::STATE, state.encode_to_vec().into())
}

fn mark(index: u64) -> (i64, Bytes) {
    (record_kind::SNAPSHOT, SnapshotMark { index, term: 1 }.encode_to_vec().into())
}

/// Returns the records that start each file: the previous checksum, and the member and cluster IDs.
fn head() -> [(i64, Bytes); 2] {
    let metadata = Bytes::from_static(&[8, 9, 16, 77]);
    [(record_kind::CHECKSUM, Bytes::new()), (record_kind::METADATA, metadata)]
}

fn file(crc: &mut u32, records: &[(i64, Bytes)]) -> Vec<u8> {
    seal(crc, &[&head()[..], records].concat())
}

/// Returns a log of two files. It has five entries, of which a later leader replaced the fourth and
/// fifth, and then a sixth.
fn log() -> Vec<Vec<u8>> {
    let mut crc = 0;
    let first = [
        (record_kind::SNAPSHOT, Bytes::new()),
        entry(1, 1, "one"),
        state(1, 1),
        entry(2, 1, "two"),
        entry(3, 1, "three"),
        entry(4, 1, "never"),
        entry(5, 1, "never either"),
        entry(4, 2, "four"),
        state(2, 3),
        mark(2),
        mark(4),
    ];
    let second = [state(2, 3), entry(5, 2, "five"), entry(6, 2, "six")];
    vec![file(&mut crc, &first), file(&mut crc, &second)]
}

fn segments(files: &[Vec<u8>]) -> Vec<Segment<Cursor<Vec<u8>>>> {
    let segment = |(sequence, bytes): (usize, &Vec<u8>)| Segment {
        display_name: format!("file {sequence}"),
        name: SegmentName { sequence: sequence as u64, first_index: 0 },
        bytes: bytes.len() as u64,
        content: Cursor::new(bytes.clone()),
    };
    files.iter().enumerate().map(segment).collect()
}

fn read(files: &[Vec<u8>], after: u64) -> Result<(Survey, Tail), WalError> {
    let mut segments = segments(files);
    Ok((survey(&mut segments)?, entries(&mut segments, after)?))
}

fn texts(tail: &Tail) -> Vec<(u64, &str)> {
    let text = |entry: &'_ WalEntry| entry.index;
    let data = tail.entries.iter().map(|entry| std::str::from_utf8(&entry.data).expect("text"));
    tail.entries.iter().map(text).zip(data).collect()
}

#[test]
fn entries_of_a_later_leader_replace_earlier_entries_at_the_same_index() {
    let (survey, tail) = read(&log(), 1).expect("sound");
    assert_eq!(texts(&tail), [(2, "two"), (3, "three"), (4, "four"), (5, "five"), (6, "six")]);
    assert_eq!((tail.term_before, tail.last_index), (Some(1), 6));
    assert_eq!((survey.node_id, survey.cluster_id, survey.torn), (9, 77, None));
    assert_eq!(survey.hard_state, HardState { term: 2, vote: 9, commit: 3 });
    // The marker at index 4 is above the commit index, so its snapshot was never completed.
    assert_eq!(survey.snapshot.map(|mark| mark.index), Some(2));
}

#[test]
fn reading_past_the_last_entry_returns_no_entries() {
    for after in [6, 7, u64::MAX] {
        let (_, tail) = read(&log(), after).expect("sound");
        assert_eq!((tail.entries.len(), tail.last_index), (0, 6));
    }
}

#[test]
fn preallocated_zeros_mark_the_end_of_a_file() {
    let mut files = log();
    for file in &mut files {
        file.resize(file.len() + 4096, 0);
    }
    assert_eq!(texts(&read(&files, 0).expect("sound").1).len(), 6);
}

#[test]
fn truncating_the_last_file_loses_only_whole_trailing_entries() {
    let files = log();
    let (_, whole) = read(&files, 0).expect("sound");
    for length in 0..files[1].len() {
        let cut = [files[0].clone(), files[1][..length].to_vec()];
        let (survey, tail) = read(&cut, 0).expect("a torn end is tolerated");
        assert!(tail.entries.len() < whole.entries.len(), "cut at {length}");
        assert_eq!(tail.entries[..4], whole.entries[..4], "cut at {length}");
        let is_boundary = survey.torn.is_none();
        assert!(is_boundary || survey.torn.is_some_and(|torn| torn.offset < length as u64));
    }
}

#[test]
fn truncating_an_earlier_file_is_reported_as_corruption() {
    let files = log();
    let mut taken = 0;
    for length in 0..files[0].len() {
        let cut = [files[0][..length].to_vec(), files[1].clone()];
        match read(&cut, 0) {
            Err(_) => {}
            // Even an empty first file must fail, because the log would then start at entry 5.
            Ok((_, tail)) => panic!("cut at {length}: {tail:?}"),
        }
        taken += 1;
    }
    assert!(taken > 100, "the file is long enough to be cut often");
}

#[test]
fn zeroed_record_length_is_reported_as_corruption() {
    let files = log();
    let mut crc = 0;
    let begin = file(&mut crc, &[]).len();
    let mut zeroed = files.clone();
    zeroed[1][begin..begin + 8].fill(0);
    assert!(error(&zeroed, 0).contains("overwritten"));
}

/// Returns the entries, commit index and member ID that a restart would use, or `None` if
/// corruption is detected.
fn outcome(files: &[Vec<u8>]) -> Option<(Vec<WalEntry>, u64, u64)> {
    let (survey, tail) = read(files, 0).ok()?;
    let commit = survey.hard_state.commit;
    (survey.torn.is_none() && commit <= tail.last_index).then_some((
        tail.entries,
        commit,
        survey.node_id,
    ))
}

#[test]
fn flipped_bit_never_silently_changes_the_entries() {
    let files = log();
    let sound = outcome(&files).expect("sound");
    for number in [0, 1] {
        for at in 0..files[number].len() {
            for bit in 0..8 {
                let mut flipped = files.clone();
                flipped[number][at] ^= 1 << bit;
                if let Some(other) = outcome(&flipped) {
                    // Flips in padding, or in the kind of a redundant record, go undetected but
                    // must not change the result.
                    assert_eq!(other.0, sound.0, "file {number} at {at} bit {bit}");
                    assert_eq!(other.2, sound.2, "file {number} at {at} bit {bit}");
                }
            }
        }
    }
}

#[test]
fn torn_sector_is_tolerated_only_in_the_last_file() {
    let long = "x".repeat(3000);
    let mut crc = 0;
    let head = [(record_kind::SNAPSHOT, Bytes::new()), entry(1, 1, "one"), state(1, 1)];
    let first = file(&mut crc, &head);
    let second = file(&mut crc, &[entry(2, 1, "two"), entry(3, 1, &long)]);
    let mut torn = second.clone();
    torn[1024..1536].fill(0);
    let files = [first.clone(), torn.clone()];
    let (survey, tail) = read(&files, 0).expect("a write that was never finished");
    assert_eq!(texts(&tail), [(1, "one"), (2, "two")]);
    assert!(survey.torn.is_some());
    // A torn sector is corruption if another file follows, because the write must have completed.
    let third = file(&mut crc, &[entry(4, 1, "four")]);
    assert!(read(&[first.clone(), torn, third], 0).is_err());
    // Altered bytes that are not an all-zero sector are corruption, even in the last file.
    let mut altered = second;
    altered[1024..1535].fill(b'y');
    assert!(read(&[first, altered], 0).is_err());
}

fn error(files: &[Vec<u8>], after: u64) -> String {
    read(files, after).expect_err("damaged").to_string()
}

#[test]
fn errors_identify_missing_entries_and_files() {
    let mut crc = 0;
    let first = file(&mut crc, &[entry(1, 1, "one"), entry(3, 1, "three")]);
    assert!(error(&[first], 0).contains("found entry 3, but 2 is missing"));
    let mut crc = 0;
    let late = file(&mut crc, &[entry(7, 1, "seven")]);
    assert!(error(std::slice::from_ref(&late), 3).contains("found entry 7, but 4 is missing"));
    assert!(read(&[late], 6).is_ok());
    let mut missing = segments(&log());
    missing[1].name.sequence = 2;
    let error = survey(&mut missing).expect_err("a file is missing").to_string();
    assert!(error.contains("between file 0 and file 1"), "{error}");
    assert!(survey(&mut segments(&[])).is_err(), "no file at all");
}

#[test]
fn files_from_another_log_or_member_are_rejected() {
    let mut other = log();
    // A file from another log has a different starting checksum.
    let mut crc = 7;
    other[1] = file(&mut crc, &[entry(5, 2, "five")]);
    assert!(error(&other, 0).contains("does not continue"));
    // The checksum continues correctly, but the file belongs to another member.
    let mut crc = 0;
    let first = file(&mut crc, &[entry(1, 1, "one")]);
    let stranger = [
        (record_kind::CHECKSUM, Bytes::new()),
        (record_kind::METADATA, Bytes::from_static(&[8, 10, 16, 77])),
    ];
    let second = seal(&mut crc, &stranger);
    assert!(error(&[first, second], 0).contains("different members"));
    assert!(error(&[b"a text that is no log at all".to_vec()], 0).contains("no member id"));
    assert!(error(&[vec![1, 0, 0, 0, 0, 0, 0, 0, 0xff]], 0).contains("no record"));
}

#[test]
fn decreasing_entry_terms_are_rejected() {
    let mut crc = 0;
    let file = file(&mut crc, &[entry(1, 3, "one"), entry(2, 2, "two")]);
    assert!(error(&[file], 0).contains("earlier term"));
}
