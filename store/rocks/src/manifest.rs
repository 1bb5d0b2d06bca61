//! Checks a database's manifest before RocksDB reads it, and while the database is open.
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
    find_invalid_record(&path, false).unwrap_or(Ok(()))
}

/// Verifies the checksums of the manifest of an open database.
pub(crate) fn verify(database: &Path) -> Result<(), StorageError> {
    let pointer = database.join(POINTER);
    let read_name =
        || fs::read_to_string(&pointer).map_err(|error| required_file_error(&pointer, error));
    let name = read_name()?;
    let path = database.join(name.trim_end());
    let read = || find_invalid_record(&path, true).map_err(|it| required_file_error(&path, it))?;
    // RocksDB can append to the manifest during a read, or replace it.
    match read().or_else(|_| read()) {
        Err(error) if read_name()? == name => Err(error),
        _ => Ok(()),
    }
}

/// Converts the error of reading a file that must exist. A damaged pointer gives an invalid name.
pub(crate) fn required_file_error(path: &Path, error: io::Error) -> StorageError {
    use io::ErrorKind::{InvalidData, InvalidInput, IsADirectory, NotFound};
    let is_wrong = matches!(error.kind(), NotFound | InvalidData | InvalidInput | IsADirectory);
    if is_wrong || error.raw_os_error() == Some(store::EIO) {
        StorageError::Damaged(format!("{}: {error}", path.display()))
    } else {
        StorageError::file("read", path, error)
    }
}

/// Reads a manifest up to its first invalid record. The last record may be incomplete.
fn find_invalid_record(
    path: &Path,
    verifies_checksums: bool,
) -> io::Result<Result<(), StorageError>> {
    let mut file = File::open(path)?;
    let mut block = Vec::new();
    for number in 0.. {
        block.clear();
        let length = file.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)?;
        let damaged = |at: usize, problem: &str| {
            let (path, at) = (path.display(), number * BLOCK_BYTES + at as u64);
            Ok(Err(StorageError::Damaged(format!("{path}: byte {at}: {problem}"))))
        };
        let mut at = 0;
        while let Some(&[_, _, _, _, low, high, kind]) = block.get(at..at + HEADER_BYTES) {
            if kind == NO_RECORD {
                break;
            }
            if !KINDS.contains(&kind) {
                return damaged(at + HEADER_BYTES - 1, &format!("no record has the kind {kind}"));
            }
            let end = at + HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
            if verifies_checksums && !block.get(at..end).is_none_or(has_valid_checksum) {
                return damaged(at, "the checksum does not match");
            }
            at = end;
        }
        // The file may grow meanwhile, and the next read would then begin inside a block.
        if (length as u64) < BLOCK_BYTES {
            break;
        }
    }
    Ok(Ok(()))
}

/// *Source*: RocksDB's `log_writer.cc`. The checksum covers the kind and the data, and is masked.
fn has_valid_checksum(record: &[u8]) -> bool {
    let checksum = crc32c::crc32c(&record[HEADER_BYTES - 1..]);
    record.starts_with(&checksum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes())
}
