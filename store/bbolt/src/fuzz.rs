//! The fuzzing entry point: no input may cause a panic.
//!
//! The first byte of an input selects how the rest is used: as a file; as a file whose meta page
//! checksums are repaired first, because a fuzzer cannot guess them; or as entries that are written
//! into a valid file, because a fuzzer cannot keep pages valid while it mutates their contents.
//!
//! ```text
//! rows  bucket u8, key length u8, value length u16, key, value; repeated
//! ```

use std::collections::BTreeMap;
use std::io::Cursor;

use crate::error::BboltError;
use crate::etcd::{self, names};
use crate::page::{META_PAGE_BYTES, Meta};
use crate::reader::{Database, SECOND_META};
use crate::trailer::check_trailer;
use crate::writer::BboltWriter;

/// The buckets into which fuzzed entries are written, indexed by bucket number.
pub const FUZZ_BUCKETS: [&str; 11] = [
    names::KEY,
    names::META,
    names::LEASE,
    names::ALARM,
    names::AUTH,
    names::AUTH_USERS,
    names::AUTH_ROLES,
    names::MEMBERS,
    names::MEMBERS_REMOVED,
    names::CLUSTER,
    "of somebody else",
];

/// Runs every read operation of this crate on the fuzzer's input.
pub fn fuzz_read(data: &[u8]) {
    let Some((mode, rest)) = data.split_first() else { return };
    match mode % 3 {
        0 => read(rest),
        1 => {
            let mut file = rest.to_vec();
            seal(&mut file);
            read(&file);
        }
        _ => {
            let Ok(file) = build_file(rest) else { return };
            Database::open(&file[..])
                .and_then(|file| file.check())
                .expect("a written file is valid");
            read(&file);
        }
    }
}

/// Builds a file from encoded entries. If two entries have the same key, the later one wins.
fn build_file(mut rest: &[u8]) -> Result<Vec<u8>, BboltError> {
    let mut buckets: BTreeMap<&str, BTreeMap<&[u8], &[u8]>> = BTreeMap::new();
    while let [bucket, key, low, high, more @ ..] = rest {
        let (key, more) = more.split_at(usize::from(*key).min(more.len()));
        let length = usize::from(u16::from_le_bytes([*low, *high]));
        let (value, after) = more.split_at(length.min(more.len()));
        let bucket = FUZZ_BUCKETS[usize::from(*bucket) % FUZZ_BUCKETS.len()];
        buckets.entry(bucket).or_default().insert(key, value);
        rest = after;
    }
    let mut writer = BboltWriter::new(Cursor::new(Vec::new()))?;
    for (name, rows) in buckets {
        writer.whole_bucket(name.as_bytes(), rows)?;
    }
    Ok(writer.finish()?.0.into_inner())
}

/// Repairs the checksums of the meta pages: at the start of the file, and at every offset where the
/// second may be.
fn seal(file: &mut [u8]) {
    for offset in [0].into_iter().chain(SECOND_META) {
        let page = usize::try_from(offset).ok().and_then(|offset| file.get_mut(offset..));
        if let Some(page) = page.and_then(|page| page.first_chunk_mut::<META_PAGE_BYTES>())
            && Meta::has_magic(page)
        {
            Meta::seal(page);
        }
    }
}

fn read(data: &[u8]) {
    let _ = check_trailer(&data);
    let Ok(database) = Database::open(data) else { return };
    let _ = database.check();
    let _ = etcd::contents(&database);
    let _ = etcd::summary(&database);
    let mut rows = 0_u64;
    let _ = etcd::each_change(&database, &mut |change| {
        rows += change.value.len() as u64;
        Ok::<_, BboltError>(())
    });
    assert!(rows <= data.len() as u64, "no byte is read as two rows");
}
