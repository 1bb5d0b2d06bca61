//! Tests that recovery rejects a corrupt log, truncates a torn tail, and never guesses.
//!
//! Must not know: openraft.

use std::sync::Arc;

use bytes::Bytes;

use super::support::{ManualLog, OWNER, Plain, SMALL, entry};
use engram_raft::log::{Log, LogEntry, LogError, LogFiles, LogOwner, LogStart, MemoryLogFiles};

/// Returns a log with three synced groups, where no later group records the sync of the last one.
fn three_groups() -> (MemoryLogFiles, Vec<Plain>) {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=3 {
        manual_log.append(vec![entry(1, index, 40)]);
        manual_log.sync();
    }
    let all = manual_log.all();
    (files, all)
}

const FIRST: &str = "0000000000000001.log";

/// The size of each test group: group header 48, record header 9, position 16 and entry 56 bytes.
/// The groups start at offsets 512, 1024 and 1536.
const GROUP_BYTES: usize = 48 + 9 + 16 + 16 + 40;

#[test]
fn bit_flip_in_a_group_recorded_as_synced_is_corruption() {
    let (files, _) = three_groups();
    for group in [512, 1024] {
        for at in group..group + GROUP_BYTES {
            let copy = files.fork(|| true);
            copy.damage(FIRST, at, 0x10);
            let error = ManualLog::open(&copy).err();
            let Some(LogError::Damaged { file, offset, .. }) = error else {
                panic!("byte {at}: {error:?}");
            };
            assert_eq!((file.as_str(), offset), (FIRST, group as u64), "byte {at}");
        }
    }
}

#[test]
fn bit_flip_in_the_last_group_truncates_it_if_its_sync_is_unrecorded() {
    let (files, all) = three_groups();
    for at in 1536..1536 + GROUP_BYTES {
        let copy = files.fork(|| true);
        copy.damage(FIRST, at, 0x01);
        let manual_log = ManualLog::open(&copy).expect("a torn tail is not corruption");
        assert_eq!(manual_log.all(), all[..2], "byte {at}");
    }
}

#[test]
fn bit_flip_in_the_last_group_is_corruption_once_its_sync_is_recorded() {
    let (files, _) = three_groups();
    let mut manual_log = ManualLog::open(&files).expect("a valid log");
    manual_log.append(vec![entry(1, 4, 40)]);
    manual_log.sync();
    manual_log.driver.run_idle_work();
    drop(manual_log);
    for at in 2048..2048 + GROUP_BYTES {
        let copy = files.fork(|| true);
        copy.damage(FIRST, at, 0x80);
        let error = ManualLog::open(&copy).err();
        assert!(matches!(error, Some(LogError::Damaged { .. })), "byte {at}: {error:?}");
    }
}

#[test]
fn write_torn_at_any_offset_is_truncated_and_the_log_stays_usable() {
    let (files, all) = three_groups();
    let before = files.bytes(FIRST).expect("the segment");
    let mut manual_log = ManualLog::open(&files).expect("a valid log");
    manual_log.append(vec![entry(1, 4, 600), entry(1, 5, 600)]);
    manual_log.sync();
    drop(manual_log);
    let after = files.bytes(FIRST).expect("the segment");
    let end = after.iter().rposition(|byte| *byte != 0).expect("some bytes") + 1;
    for torn_at in 2048..end {
        let copy = files.fork(|| true);
        let mut torn = before.clone();
        torn[..torn_at].copy_from_slice(&after[..torn_at]);
        copy.place(FIRST, torn);
        let mut manual_log = ManualLog::open(&copy).expect("a torn tail is not corruption");
        assert_eq!(manual_log.all(), all, "torn at {torn_at}");
        let durable = manual_log.append(vec![entry(2, 4, 30)]);
        manual_log.sync();
        assert!(durable.load(std::sync::atomic::Ordering::Acquire));
        let again = ManualLog::open(&copy.fork(|| false)).expect("a valid log");
        assert_eq!(again.all().last(), Some(&entry(2, 4, 30)), "torn at {torn_at}");
    }
}

#[test]
fn torn_log_tail_is_reported() {
    let (files, _) = three_groups();
    assert!(!ManualLog::open(&files).expect("a valid log").torn);
    files.damage(FIRST, 1536 + 60, 0xff);
    assert!(ManualLog::open(&files).expect("a torn log").torn);
}

#[test]
fn log_of_another_member_is_rejected_with_the_owner_id() {
    let (files, _) = three_groups();
    let stranger = LogOwner { cluster_id: OWNER.cluster_id, member_id: 0xbad };
    let error = ManualLog::open_as(&files, stranger).err().expect("a foreign log").to_string();
    assert!(error.contains("belongs to member 9 of cluster 7"), "{error}");
    assert!(error.contains("--data-dir"), "{error}");
}

#[test]
fn lost_vote_record_is_corruption_and_no_older_vote_is_used() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    let vote = |text: &'static str| bytes::Bytes::from_static(text.as_bytes());
    for (index, text) in [(1, "for one"), (2, "for another")] {
        manual_log.log.save_vote(vote(text), Box::new(drop)).expect("taken");
        manual_log.sync();
        if index == 1 {
            manual_log.append(vec![entry(1, 1, 40)]);
            manual_log.sync();
        }
    }
    manual_log.driver.run_idle_work();
    drop(manual_log);
    let whole = files.bytes(FIRST).expect("the segment");
    // The offsets of the two vote groups. Each group starts at a sector boundary; the entry's group
    // lies between them, and the sync mark follows them.
    for group in [512, 1536] {
        assert_eq!(whole[group + 48 + 4], 2, "a group with a vote");
        for fill in [0, 0xff] {
            let copy = files.fork(|| true);
            let mut lost = whole.clone();
            lost[group..group + 512].fill(fill);
            copy.place(FIRST, lost);
            let error = ManualLog::open(&copy).err();
            let Some(LogError::Damaged { offset, .. }) = error else {
                panic!("the vote at {group} is lost: {error:?}");
            };
            assert_eq!(offset, group as u64);
        }
    }
    let manual_log = ManualLog::open(&files).expect("a valid log");
    assert_eq!(manual_log.log.vote(), Some(vote("for another")));
}

#[test]
fn corruption_error_names_the_file_the_offset_and_the_fix() {
    let (files, _) = three_groups();
    files.damage(FIRST, 512 + 70, 1);
    let error = ManualLog::open(&files).err().expect("damage").to_string();
    for part in [FIRST, "offset 512", "must be replaced"] {
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn newer_log_format_is_rejected_with_its_version() {
    let (files, _) = three_groups();
    let mut bytes = files.bytes(FIRST).expect("the segment");
    bytes[8] = 2;
    let crc = crc32c::crc32c(&bytes[..60]).to_le_bytes();
    bytes[60..64].copy_from_slice(&crc);
    files.place(FIRST, bytes);
    let error = ManualLog::open(&files).err();
    assert!(matches!(error, Some(LogError::Format { found: 2, .. })), "{error:?}");
}

#[test]
fn missing_middle_segment_is_corruption() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=40 {
        manual_log.append(vec![entry(1, index, 1000)]);
        manual_log.sync();
    }
    drop(manual_log);
    files.remove("0000000000000002.log").expect("there are several segments");
    assert!(matches!(ManualLog::open(&files).err(), Some(LogError::Damaged { .. })));
}

/// Writes the checksum of the range `covered` into `bytes` at offset `at`.
fn seal(bytes: &mut [u8], covered: std::ops::Range<usize>, at: usize) {
    let crc = crc32c::crc32c(&bytes[covered]).to_le_bytes();
    bytes[at..at + 4].copy_from_slice(&crc);
}

#[test]
fn valid_group_with_an_unknown_record_kind_is_rejected_not_truncated() {
    let (files, _) = three_groups();
    let mut bytes = files.bytes(FIRST).expect("the segment");
    let (group, record, end) = (1536, 1536 + 48, 1536 + GROUP_BYTES);
    bytes[record + 4] = 99;
    let kind_and_payload = [&[99], &bytes[record + 9..end]].concat();
    let crc = crc32c::crc32c(&kind_and_payload).to_le_bytes();
    bytes[record + 5..record + 9].copy_from_slice(&crc);
    seal(&mut bytes, record..end, group + 36);
    seal(&mut bytes, group..group + 44, group + 44);
    files.place(FIRST, bytes);
    let error = ManualLog::open(&files).err();
    assert!(matches!(error, Some(LogError::Damaged { offset: 1536, .. })), "{error:?}");
}

#[test]
fn missing_first_segment_is_corruption_if_nothing_was_purged() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=20 {
        manual_log.append(vec![entry(1, index, 1000)]);
        manual_log.sync();
    }
    drop(manual_log);
    files.remove(FIRST).expect("the first segment");
    let error = ManualLog::open(&files).err().expect("entries are missing").to_string();
    assert!(error.contains("0000000000000002.log"), "{error}");
}

#[test]
fn bit_flip_in_a_segment_header_is_corruption_without_a_recorded_sync() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(1, 1, 40)]);
    manual_log.sync();
    for at in 0..64 {
        let copy = files.fork(|| true);
        copy.damage(FIRST, at, 0x10);
        let error = ManualLog::open(&copy).err();
        assert!(matches!(error, Some(LogError::Damaged { .. })), "byte {at}: {error:?}");
    }
}

#[test]
fn torn_log_tail_is_reported_only_once() {
    let (files, _) = three_groups();
    files.damage(FIRST, 1536 + 60, 0xff);
    assert!(ManualLog::open(&files).expect("a torn log").torn);
    assert!(!ManualLog::open(&files).expect("it was cut").torn, "the tail was erased");
}

#[test]
fn garbage_segment_files_open_as_empty_or_fail_without_a_panic() {
    for fill in [0u8, 1, 0x47, 0xff] {
        for length in [0usize, 1, 63, 64, 511, 512, 513, 5000] {
            let files = MemoryLogFiles::new();
            files.place(FIRST, vec![fill; length]);
            let opened = ManualLog::open(&files).err();
            if fill == 0 || length == 0 {
                assert!(opened.is_none(), "nothing in it was ever synced: {opened:?}");
            } else {
                assert!(matches!(opened, Some(LogError::Damaged { offset: 0, .. })), "{opened:?}");
            }
        }
    }
}

/// An entry whose encoded index differs from the index that it reports.
#[derive(Debug, Clone)]
struct MislabeledEntry(Plain);

impl LogEntry for MislabeledEntry {
    fn term(&self) -> u64 {
        self.0.term
    }

    fn index(&self) -> u64 {
        self.0.index
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn encode(&self, to: &mut Vec<u8>) {
        Plain { index: 2, ..self.0.clone() }.encode(to);
    }

    fn bytes(&self) -> usize {
        self.0.bytes()
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        Plain::decode(bytes).map(Self)
    }
}

#[test]
fn reading_an_entry_with_a_mismatched_index_fails() {
    let files = MemoryLogFiles::new();
    let open = || {
        Log::<MislabeledEntry>::open(Arc::new(files.clone()), OWNER, SMALL, LogStart::default())
            .expect("opens")
    };
    let (log, mut driver, _) = open();
    for index in 1..=2 {
        log.append([MislabeledEntry(entry(1, index, 40))], Box::new(|_| ())).expect("follows");
    }
    driver.step_untimed();
    drop((log, driver));
    let (log, _driver, _) = open();
    let error = log.read(1, 2, usize::MAX).expect_err("the encoded index is 2");
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert_eq!(log.read(2, 3, usize::MAX).expect("that is entry 2").len(), 1);
}

#[test]
fn append_rejects_an_out_of_range_index() {
    let manual_log = ManualLog::open(&MemoryLogFiles::new()).expect("a new log");
    let beyond = Plain { term: 1, index: u64::MAX, payload: Vec::new() };
    let error = manual_log.log.append([beyond], Box::new(|_| ()));
    assert_eq!(error.expect_err("rejected").kind(), std::io::ErrorKind::InvalidInput);
}

/// Returns an open log of several segments, and their names.
fn several_segments(files: &MemoryLogFiles) -> (ManualLog, Vec<String>) {
    let mut manual_log = ManualLog::open(files).expect("a new log");
    for index in 1..=40 {
        manual_log.append(vec![entry(1, index, 400)]);
        manual_log.sync();
    }
    let mut names = files.list().expect("a list");
    names.retain(|name| name.ends_with(".log"));
    names.sort();
    assert!(names.len() > 2);
    (manual_log, names)
}

#[test]
fn deleted_or_shortened_segments_are_corruption() {
    let files = MemoryLogFiles::new();
    let (_, names) = several_segments(&files);
    for (at, name) in names.iter().enumerate() {
        let copy = files.fork(|| true);
        names[at..].iter().for_each(|name| copy.remove(name).expect("removed"));
        assert!(matches!(ManualLog::open(&copy), Err(LogError::Damaged { .. })), "from {name}");
        for length in [0, 512, 1100] {
            let copy = files.fork(|| true);
            copy.place(name, files.bytes(name).expect("a segment")[..length].to_vec());
            let opened = ManualLog::open(&copy);
            assert!(matches!(opened, Err(LogError::Damaged { .. })), "{name} cut at {length}");
        }
    }
}

#[test]
fn open_log_finds_damage_in_each_segment_although_it_caches_entries() {
    let files = MemoryLogFiles::new();
    let (manual_log, names) = several_segments(&files);
    for (number, name) in (1..).zip(&names) {
        for offset in [20, 520, 1200] {
            assert_eq!(manual_log.log.verify_segment(number + 1).unwrap(), Some(number));
            files.damage(name, offset, 1);
            assert!(manual_log.log.verify_segment(number + 1).is_err(), "{name} at {offset}");
            files.damage(name, offset, 1);
        }
    }
}
