//! Damaged files: each causes an error, never a panic or an endless loop.

use std::io::Cursor;

use engram_bbolt::etcd::{self, Contents};
use engram_bbolt::{BboltError, BboltWriter, BucketValue, Database, check_trailer, fuzz_read};
use proptest::prelude::*;

const PAGE: usize = 4096;

/// Builds a valid database of a few pages, with branches, an overflowing entry and etcd's buckets.
fn valid_database() -> Vec<u8> {
    let (file, _) = etcd::write(Cursor::new(Vec::new()), |rows| {
        for main in 1..400_i64 {
            let name = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
            rows.row(&name, &vec![b'v'; if main == 200 { 10_000 } else { 40 }])?;
        }
        Ok::<_, BboltError>(Contents { term: 1, ..Contents::default() })
    })
    .expect("written");
    file.into_inner()
}

fn check_error(file: &[u8]) -> String {
    let checked = Database::open(file).and_then(|database| database.check());
    checked.expect_err("the file is damaged").to_string()
}

/// Returns the offset of the first page with the given flags.
fn page_of_kind(file: &[u8], kind: u8) -> usize {
    let at = (2 * PAGE..file.len()).step_by(PAGE).find(|at| file[at + 8] == kind);
    at.expect("the sample has one")
}

#[test]
fn the_sample_database_is_valid() {
    Database::open(valid_database().as_slice()).and_then(|file| file.check()).expect("sound");
}

#[test]
fn a_truncated_file_is_rejected() {
    let file = valid_database();
    for length in (0..file.len()).step_by(512) {
        let message = check_error(&file[..length]);
        assert!(
            message.contains("cut off") || message.contains("not a bbolt database"),
            "{length}: {message}"
        );
    }
}

#[test]
fn one_valid_meta_page_is_enough_to_open_a_file() {
    let mut file = valid_database();
    file[20] ^= 1;
    Database::open(file.as_slice()).and_then(|file| file.check()).expect("the second is sound");
    file[PAGE + 16] ^= 1;
    assert!(check_error(&file).contains("not a bbolt database"), "{}", check_error(&file));
}

#[test]
fn a_branch_that_points_to_itself_is_rejected() {
    let mut file = valid_database();
    let branch = page_of_kind(&file, 1);
    let own = (branch / PAGE) as u64;
    file[branch + 16 + 8..branch + 16 + 16].copy_from_slice(&own.to_le_bytes());
    assert!(check_error(&file).contains("is referred to twice"), "{}", check_error(&file));
}

#[test]
fn references_to_pages_outside_the_file_are_rejected() {
    for page in [0_u64, 1, 1 << 40, u64::MAX] {
        let mut file = valid_database();
        let branch = page_of_kind(&file, 1);
        file[branch + 16 + 8..branch + 16 + 16].copy_from_slice(&page.to_le_bytes());
        assert!(
            check_error(&file).contains("is outside the valid page range"),
            "{}",
            check_error(&file)
        );
    }
}

#[test]
fn a_page_with_an_excessive_overflow_or_element_count_is_rejected() {
    let mut file = valid_database();
    let leaf = page_of_kind(&file, 2);
    file[leaf + 12..leaf + 16].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(check_error(&file).contains("claims to be"), "{}", check_error(&file));
    let mut file = valid_database();
    file[leaf + 10..leaf + 12].copy_from_slice(&u16::MAX.to_le_bytes());
    assert!(check_error(&file).contains("row"), "{}", check_error(&file));
}

#[test]
fn overlapping_entries_are_rejected() {
    let mut file = valid_database();
    let leaf = page_of_kind(&file, 2);
    // Make the second entry overlap the bytes of the first.
    let (first, second) = (leaf + 16, leaf + 32);
    let position = u32::from_le_bytes(file[first + 4..first + 8].try_into().expect("four"));
    file[second + 4..second + 8].copy_from_slice(&(position - 16).to_le_bytes());
    let message = check_error(&file);
    assert!(message.contains("overlaps") || message.contains("out of order"), "{message}");
}

#[test]
fn an_invalid_freelist_is_rejected() {
    let mut file = valid_database();
    let list = 2 * PAGE;
    file[list + 10] = 1;
    file[list + 16] = 3;
    assert!(check_error(&file).contains("page 3"), "{}", check_error(&file));
    file[list + 10..list + 12].copy_from_slice(&u16::MAX.to_le_bytes());
    file[list + 16..list + 24].copy_from_slice(&u64::MAX.to_le_bytes());
    assert!(check_error(&file).contains("more free pages than"), "{}", check_error(&file));
}

#[test]
fn a_nested_inline_bucket_is_read() {
    // bbolt stores small buckets inline in their parent's entry. This one is built by hand.
    let mut inline = vec![0; 16];
    inline.extend([0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 0, 0, 0, 0, 0]);
    inline.extend([0, 0, 0, 0, 16, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0]);
    inline.extend(b"kvv");
    let mut writer = BboltWriter::new(Cursor::new(Vec::new())).expect("writes to memory");
    writer.whole_bucket(b"small", [(b"x", &inline)]).expect("sorted");
    let mut file = writer.finish().expect("written").0.into_inner();
    // Set the bucket flag on entry `x`.
    let leaf = page_of_kind(&file, 2);
    file[leaf + 16] = 1;
    let database = Database::open(file.as_slice()).expect("sound");
    database.check().expect("sound");
    let outer = database.bucket(b"small").expect("sound").expect("it is there");
    let mut read = Vec::new();
    database
        .rows(&outer, &mut |_, row| {
            let BucketValue::Bucket(inner) = row else { panic!("x is a bucket") };
            database.rows(&inner, &mut |key, row| {
                let BucketValue::Value(value) = row else { panic!("k is a value") };
                read.push((key.to_vec(), value.to_vec()));
                Ok::<_, BboltError>(())
            })
        })
        .expect("sound");
    assert_eq!(read, [(b"k".to_vec(), b"vv".to_vec())]);
}

#[test]
fn a_missing_or_wrong_snapshot_checksum_is_rejected() {
    use sha2::Digest as _;
    let mut file = valid_database();
    let missing = check_trailer(&file.as_slice()).expect_err("there is none");
    assert_eq!(missing.to_string(), "snapshot missing hash but --skip-hash-check=false");
    let hash = sha2::Sha256::digest(&file);
    file.extend_from_slice(&hash);
    check_trailer(&file.as_slice()).expect("it fits");
    file[9000] ^= 1;
    let differs = check_trailer(&file.as_slice()).expect_err("a bit differs").to_string();
    assert!(differs.starts_with("expected sha256 ["), "{differs}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn altered_bytes_never_panic(
        changes in prop::collection::vec((0..12_usize, 0..512_usize, any::<u8>()), 1..12),
        cut in any::<prop::sample::Index>(),
        whole in any::<bool>(),
    ) {
        let mut file = valid_database();
        for (page, at, byte) in changes {
            let at = page * PAGE + at;
            if at < file.len() {
                file[at] = byte;
            }
        }
        if !whole {
            file.truncate(cut.index(file.len()));
        }
        for how in 0..3 {
            fuzz_read(&[&[how][..], &file].concat());
        }
    }

    #[test]
    fn any_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..9000)) {
        fuzz_read(&bytes);
    }
}
