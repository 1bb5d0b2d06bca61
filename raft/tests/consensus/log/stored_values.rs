//! Tests that recovery does not take a stored value for a group header, and still finds damage in
//! logs with and without a salt.
//!
//! Must not know: openraft.

use engram_raft::log::{LogError, LogFiles, LogPosition, LogStart, MemoryLogFiles};

use super::support::{ManualLog, OWNER, Plain, entry};

const FIRST: &str = "0000000000000001.log";
/// The offset of an entry's value in a group: both headers, and the term and index twice.
const VALUE_AT: usize = 48 + 9 + 16 + 16;

fn number_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// Returns a value of six sectors that each begin with the header of an unsalted group. That group
/// records the sync of the group `synced`.
fn headers_as_a_value(segment: u64, synced: u64) -> Vec<u8> {
    let mut sector = b"GRP\x01\0\0\0\0".to_vec();
    sector.extend([segment, synced + 1, synced].map(u64::to_le_bytes).concat());
    sector.resize(44, 0);
    sector.extend(crc32c::crc32c(&sector).to_le_bytes());
    sector.resize(512, 0);
    [vec![0; 512 - VALUE_AT], sector.repeat(6)].concat()
}

fn segment_names(files: &MemoryLogFiles) -> Vec<String> {
    files.list().expect("a list").into_iter().filter(|name| name.ends_with(".log")).collect()
}

/// Returns the offsets of a segment's groups, followed by the offset of its end.
fn group_offsets(bytes: &[u8]) -> Vec<usize> {
    let mut offsets = vec![512];
    for sequence in number_at(bytes, 40).. {
        let at = offsets[offsets.len() - 1];
        if !bytes[at..].starts_with(b"GRP\x01") || number_at(bytes, at + 16) != sequence {
            break;
        }
        let body_bytes = (number_at(bytes, at) >> 32) as usize;
        offsets.push(at + (48 + body_bytes).next_multiple_of(512));
    }
    offsets
}

/// Returns the number of the last segment, and the sequence of the next group.
fn end_of(files: &MemoryLogFiles) -> (u64, u64) {
    let bytes = files.bytes(&segment_names(files).pop().expect("a segment")).expect("listed");
    (number_at(&bytes, 32), number_at(&bytes, 40) + group_offsets(&bytes).len() as u64 - 1)
}

/// Rewrites a log as if a release before 0.4.0 had written the group `first` and all later ones.
fn remove_salt(files: &MemoryLogFiles, first: u64) {
    let mut last_crc = None;
    for name in segment_names(files) {
        let mut bytes = files.bytes(&name).expect("listed");
        let mut chain: [u8; 4] = last_crc.unwrap_or(bytes[48..52].try_into().expect("four bytes"));
        bytes[48..52].copy_from_slice(&chain);
        if number_at(&bytes, 40) >= first {
            bytes[52..56].fill(0);
        }
        let crc = crc32c::crc32c(&bytes[..60]);
        bytes[60..64].copy_from_slice(&crc.to_le_bytes());
        for pair in group_offsets(&bytes).windows(2) {
            let header = &mut bytes[pair[0]..pair[0] + 48];
            header[32..36].copy_from_slice(&chain);
            if number_at(header, 16) >= first {
                header[40..44].fill(0);
            }
            chain = crc32c::crc32c(&header[..44]).to_le_bytes();
            header[44..].copy_from_slice(&chain);
        }
        last_crc = Some(chain);
        files.place(&name, bytes);
    }
}

/// Stores `value` until the last segment is a recycled one, with `value` after its end.
fn log_with_recycled_segments(value: &[u8]) -> (MemoryLogFiles, Vec<Plain>) {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=6 {
        manual_log.append(vec![Plain { term: 1, index, payload: value.to_vec() }]);
        manual_log.sync();
    }
    manual_log.log.purge(LogPosition { term: 1, index: 5 }).expect("an open log");
    manual_log.sync();
    let (segment, _) = end_of(&files);
    for index in 7.. {
        manual_log.append(vec![entry(1, index, 40)]);
        manual_log.sync();
        if end_of(&files).0 > segment {
            break;
        }
    }
    let last = files.bytes(&segment_names(&files).pop().expect("a segment")).expect("listed");
    let end = group_offsets(&last).pop().expect("the end");
    assert!(last[end..].chunks(512).any(|sector| value.ends_with(sector) && sector[0] == b'G'));
    (files, manual_log.all())
}

#[test]
fn value_in_a_recycled_segment_is_not_read_as_a_group_header() {
    // The layout does not depend on the value, so a first run shows which numbers would fit.
    let (segment, sequence) = end_of(&log_with_recycled_segments(&headers_as_a_value(0, 0)).0);
    let (files, all) = log_with_recycled_segments(&headers_as_a_value(segment, sequence));
    let manual_log = ManualLog::open(&files).expect("a valid log");
    assert!(!manual_log.torn);
    assert_eq!(manual_log.all(), all);
}

#[test]
fn value_in_a_segment_that_was_renamed_but_not_started_is_not_read_as_a_group_header() {
    let (segment, sequence) = end_of(&log_with_recycled_segments(&headers_as_a_value(0, 0)).0);
    let (files, all) = log_with_recycled_segments(&headers_as_a_value(segment + 1, sequence));
    let spare = files.list().expect("a list").into_iter().find(|name| name.starts_with("spare-"));
    files.rename(&spare.expect("a spare"), &format!("{:016x}.log", segment + 1)).expect("renamed");
    assert_eq!(ManualLog::open(&files).expect("a valid log").all(), all);
}

#[test]
fn value_with_impossible_numbers_is_not_read_as_a_group_header_in_an_unsalted_log() {
    let (segment, _) = end_of(&log_with_recycled_segments(&headers_as_a_value(0, 0)).0);
    let (files, all) = log_with_recycled_segments(&headers_as_a_value(segment, 1_000_000));
    remove_salt(&files, 1);
    assert_eq!(ManualLog::open(&files).expect("a valid log").all(), all);
}

/// Returns a log of one segment with a group for each of `count` entries.
fn small_groups(count: u64) -> MemoryLogFiles {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=count {
        manual_log.append(vec![entry(1, index, 40)]);
        manual_log.sync();
    }
    files
}

/// Writes a value of headers as the second entry, and calls `check` with every result of a power
/// failure during that write.
fn tear_a_value(files: &MemoryLogFiles, check: impl Fn(u8, MemoryLogFiles)) {
    let mut manual_log = ManualLog::open(files).expect("a valid log");
    let (segment, sequence) = end_of(files);
    let payload = headers_as_a_value(segment, sequence);
    manual_log.append(vec![Plain { term: 1, index: 2, payload }]);
    let before = files.bytes(FIRST).expect("the segment");
    let start = group_offsets(&before).pop().expect("the end");
    manual_log.sync();
    for kept in 0..0x7f_u8 {
        let mut torn = files.bytes(FIRST).expect("the segment");
        for sector in (0..7).filter(|sector| kept & (1 << sector) == 0) {
            torn[start + sector * 512..][..512].fill(0);
        }
        let copy = files.fork(|| true);
        copy.place(FIRST, torn);
        check(kept, copy);
    }
}

fn assert_only_the_first_entry(kept: u8, files: MemoryLogFiles) {
    let opened = ManualLog::open(&files).unwrap_or_else(|error| panic!("{kept:07b}: {error}"));
    assert_eq!(opened.all(), [entry(1, 1, 40)]);
}

#[test]
fn value_in_a_torn_write_is_not_read_as_a_group_header() {
    tear_a_value(&small_groups(1), assert_only_the_first_entry);
}

#[test]
fn unsalted_log_gets_a_salt_before_its_next_value() {
    let files = small_groups(1);
    remove_salt(&files, 1);
    tear_a_value(&files, assert_only_the_first_entry);
}

#[test]
fn value_after_the_intact_header_of_a_torn_write_is_skipped_in_an_unsalted_log() {
    tear_a_value(&small_groups(1), |kept, files| {
        if kept & 1 == 1 {
            remove_salt(&files, 1);
            assert_only_the_first_entry(kept, files);
        }
    });
}

#[test]
fn salt_depends_on_the_seed_and_is_kept_across_starts() {
    let salt_after_start = |files: &MemoryLogFiles, seed| {
        let start = LogStart { seed, applied: None };
        let mut manual_log = ManualLog::open_with(files, OWNER, start).expect("a valid log");
        manual_log.append(vec![entry(1, manual_log.all().len() as u64 + 1, 40)]);
        manual_log.sync();
        let bytes = files.bytes(FIRST).expect("the segment");
        let last = group_offsets(&bytes).into_iter().nth_back(1).expect("a group");
        bytes[last + 40..last + 44].to_vec()
    };
    let files = MemoryLogFiles::new();
    let salt = salt_after_start(&files, 1);
    assert_eq!(salt_after_start(&files, 2), salt);
    assert_ne!(salt_after_start(&MemoryLogFiles::new(), 2), salt);
}

/// Checks that a flipped bit at this offset in the group at `group` is reported as damage.
fn assert_damage_is_found(files: &MemoryLogFiles, group: usize, offset: usize) {
    let copy = files.fork(|| true);
    copy.damage(FIRST, group + offset, 1);
    let error = ManualLog::open(&copy).err();
    let is_found =
        matches!(error, Some(LogError::Damaged { offset, .. }) if offset == group as u64);
    assert!(is_found, "group at {group}, byte {offset}: {error:?}");
}

#[test]
fn damage_is_found_before_and_after_an_upgrade() {
    let files = small_groups(3);
    remove_salt(&files, 1);
    assert_damage_is_found(&files, 1024, 20);
    let mut manual_log = ManualLog::open(&files).expect("a valid log");
    for index in 4..=5 {
        manual_log.append(vec![entry(1, index, 40)]);
        manual_log.sync();
    }
    // Three groups have no salt, one introduces it, and the sync of the next is recorded.
    for group in 1..=5 {
        assert_damage_is_found(&files, group * 512, 20);
        assert_damage_is_found(&files, group * 512, 40);
    }
}

#[test]
fn log_that_an_earlier_release_continued_opens_and_its_damage_is_found() {
    let files = small_groups(5);
    remove_salt(&files, 3);
    for group in 1..=4 {
        assert_damage_is_found(&files, group * 512, VALUE_AT);
    }
    assert_damage_is_found(&files, 4 * 512, 20);
    assert_eq!(ManualLog::open(&files).expect("a valid log").all().len(), 5);
}
