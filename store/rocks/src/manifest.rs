//! Checks a database's manifest before RocksDB reads it.
//!
//! ```text
//! blocks of 32 KiB, each of records: checksum (4 bytes), length (2), kind (1), data
//! ```
//!
//! RocksDB 11.8 loops forever on a manifest record whose type is valid only in WAL files, and a
//! single flipped bit can produce such a record. RocksDB detects all other damage itself.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use store::StorageError;

/// The file that names the current manifest.
const POINTER: &str = "CURRENT";
const BLOCK_BYTES: u64 = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The record type of space that was never written.
const NO_RECORD: u8 = 0;
/// The valid record types: a full record, and the first, middle and last fragment of a record.
const KINDS: std::ops::RangeInclusive<u8> = 1..=4;

/// Rejects a manifest on which RocksDB would loop forever.
///
/// *Errors*: `Damaged`. An unreadable or missing manifest is left for RocksDB to report.
pub(crate) fn check(database: &Path) -> Result<(), StorageError> {
    let Ok(name) = fs::read_to_string(database.join(POINTER)) else { return Ok(()) };
    let path = database.join(name.trim_end());
    match find_invalid_record_type(&path) {
        Ok(Some((at, kind))) => {
            let path = path.display();
            Err(StorageError::Damaged(format!("{path}: byte {at}: no record has the kind {kind}")))
        }
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Returns the offset and value of the first record type that is invalid in a manifest.
fn find_invalid_record_type(path: &Path) -> io::Result<Option<(u64, u8)>> {
    let mut file = File::open(path)?;
    let mut block = Vec::new();
    for number in 0.. {
        block.clear();
        if file.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? == 0 {
            break;
        }
        let mut at = 0;
        while let Some(&[_, _, _, _, low, high, kind]) = block.get(at..at + HEADER_BYTES) {
            if kind == NO_RECORD {
                break;
            }
            if !KINDS.contains(&kind) {
                return Ok(Some((number * BLOCK_BYTES + (at + HEADER_BYTES - 1) as u64, kind)));
            }
            at += HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
        }
    }
    Ok(None)
}
