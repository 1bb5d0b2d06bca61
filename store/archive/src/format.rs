//! The names and the bytes of an archive's files. `docs/reference/archive-format.md` describes
//! them.

use std::io::Write;

use bytes::Bytes;
use prost::Message;
use proto::archive::{Change, ChangesHeader, Position};
use sha2::{Digest as _, Sha256};

use crate::error::{ArchiveError, Result};
use crate::keys::{PrivateKeys, PublicKeys};

const MAGIC: &[u8; 7] = b"ENGRARC";
const VERSION: u8 = 1;
/// The size of a record with its padding and its checksum.
pub(crate) const RECORD_BYTES: usize = 256;
const CHECKED_BYTES: usize = RECORD_BYTES - 32;

pub(crate) const HEAD: &str = "head";
pub(crate) const CLOCK: &str = "clock";
pub(crate) const KEYS: &str = "keys";
pub(crate) const CHANGES: &str = "changes";
pub(crate) const SNAPSHOTS: &str = "snapshots";
const CHECKSUMS: &str = "checksums";

/// Returns a name that sorts by time, and that no other writer chooses.
pub(crate) fn new_timeline_name() -> String {
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    format!("{time}-{:08x}", rand::random::<u32>())
}

/// Returns the time at which a timeline began, or `None` if the name is not that of a timeline.
pub(crate) fn parse_timeline_name(name: &str) -> Option<i64> {
    let (time, random) = name.split_once('-')?;
    let is_valid = time.len() == 16 && random.len() == 8 && u32::from_str_radix(random, 16).is_ok();
    Some(time.parse::<jiff::Timestamp>().ok().filter(|_| is_valid)?.as_millisecond())
}

/// Returns the path of the snapshot at a position, or of the changes that follow it.
pub(crate) fn file_path(timeline: &str, folder: &str, position: Position) -> String {
    let Position { index, revision, time_ms, digest } = position;
    let path = format!("{timeline}/{folder}/{index:012}-{revision}-{digest:016x}");
    // Members can disagree on a time, but must choose the same name for the next changes.
    if folder == CHANGES { path } else { format!("{path}-{time_ms}") }
}

/// Reverses [`file_path`]. Returns `None` for any other path.
pub(crate) fn parse_file_path(timeline: &str, folder: &str, path: &str) -> Option<Position> {
    let mut parts = path.rsplit('/').next()?.split('-');
    let position = Position {
        index: parts.next()?.parse().ok()?,
        revision: parts.next()?.parse().ok()?,
        digest: u64::from_str_radix(parts.next()?, 16).ok()?,
        time_ms: parts.next().unwrap_or("0").parse().ok()?,
    };
    (file_path(timeline, folder, position) == path).then_some(position)
}

/// The size and the hash of a snapshot as it is stored, which are the name of an empty file. They
/// reveal a missing or altered snapshot without the private key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SnapshotChecksum {
    pub(crate) position: Position,
    pub(crate) bytes: u64,
    hash: u128,
}

impl SnapshotChecksum {
    /// Calculates the checksum of the bytes that `fill` writes to `output`.
    pub(crate) fn measure(
        position: Position,
        output: &mut dyn Write,
        fill: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<Self> {
        let mut hashed = HashedOutput { output, hash: Sha256::new(), bytes: 0 };
        fill(&mut hashed)?;
        let hash = u128::from_be_bytes(*hashed.hash.finalize().first_chunk().expect("32 bytes"));
        Ok(Self { position, bytes: hashed.bytes, hash })
    }

    pub(crate) fn path(&self, timeline: &str) -> String {
        format!(
            "{}-{}-{:032x}",
            file_path(timeline, CHECKSUMS, self.position),
            self.bytes,
            self.hash
        )
    }

    /// Reverses [`Self::path`]. Returns `None` for any other path.
    pub(crate) fn parse(timeline: &str, path: &str) -> Option<Self> {
        let mut parts = path.rsplitn(3, '-');
        let (hash, bytes) =
            (u128::from_str_radix(parts.next()?, 16).ok()?, parts.next()?.parse().ok()?);
        let position = parse_file_path(timeline, CHECKSUMS, parts.next()?)?;
        Some(Self { position, bytes, hash }).filter(|it| it.path(timeline) == path)
    }
}

struct HashedOutput<'a> {
    output: &'a mut dyn Write,
    hash: Sha256,
    bytes: u64,
}

impl Write for HashedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let written = self.output.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.output.flush()
    }
}

pub(crate) fn encode_record(record: &impl Message) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &[VERSION], &record.encode_length_delimited_to_vec()].concat();
    assert!(bytes.len() <= CHECKED_BYTES, "a record has only fields of a bounded size");
    bytes.resize(CHECKED_BYTES, 0);
    bytes.extend(Sha256::digest(&bytes));
    bytes
}

/// Decodes the record at the start of a file.
pub(crate) fn decode_record<T: Message + Default>(file: &str, bytes: &[u8]) -> Result<T> {
    let record = bytes.get(..RECORD_BYTES).ok_or_else(|| truncated(file))?;
    let (checked, checksum) = record.split_at(CHECKED_BYTES);
    match checked.strip_prefix(MAGIC).filter(|_| Sha256::digest(checked)[..] == *checksum) {
        Some([VERSION, rest @ ..]) => T::decode_length_delimited(rest).map_err(|_| altered(file)),
        Some(_) => Err(too_new(file)),
        None => Err(altered(file)),
    }
}

/// Builds a file from length-delimited changes.
pub(crate) fn encode_changes(
    [start, end]: [Position; 2],
    changes: &[u8],
    keys: &PublicKeys,
) -> Result<Vec<u8>> {
    let body = keys.seal_bytes(changes)?;
    let header = ChangesHeader {
        start: Some(start),
        end: Some(end),
        body_bytes: body.len() as u64,
        body_sha256: Sha256::digest(&body).to_vec().into(),
    };
    Ok([encode_record(&header), body].concat())
}

/// Decodes the header of a file of changes, and compares it with the file's name and size.
pub(crate) fn decode_header(
    file: &str,
    start: Position,
    size: u64,
    bytes: &[u8],
) -> Result<ChangesHeader> {
    let header: ChangesHeader = decode_record(file, bytes)?;
    let named = header.start.map(|it| Position { time_ms: 0, ..it });
    if named != Some(start) || header.end.is_none_or(|end| end.index <= start.index) {
        return Err(ArchiveError::damaged(file, "has the content of another file"));
    }
    check_size(file, size, header.body_bytes.saturating_add(RECORD_BYTES as u64))?;
    Ok(header)
}

pub(crate) fn check_size(file: &str, size: u64, expected: u64) -> Result<()> {
    match size.cmp(&expected) {
        std::cmp::Ordering::Less => Err(truncated(file)),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(altered(file)),
    }
}

/// Checks a whole file of changes, and returns its end and its changes.
pub(crate) fn decode_changes(
    file: &str,
    start: Position,
    bytes: &[u8],
    keys: &PrivateKeys,
) -> Result<(Position, Vec<Change>)> {
    let header = decode_header(file, start, bytes.len() as u64, bytes)?;
    let body = &bytes[RECORD_BYTES..];
    if Sha256::digest(body)[..] != header.body_sha256 {
        return Err(altered(file));
    }
    let (mut plain, mut changes) = (Bytes::from(keys.unseal_bytes(file, body)?), Vec::new());
    while !plain.is_empty() {
        let change = Change::decode_length_delimited(&mut plain).map_err(|_| altered(file))?;
        if change.effects.iter().any(|effect| effect.kind.is_none()) {
            return Err(too_new(file));
        }
        changes.push(change);
    }
    Ok((header.end.unwrap_or_default(), changes))
}

fn truncated(file: &str) -> ArchiveError {
    ArchiveError::damaged(file, "is truncated")
}

fn altered(file: &str) -> ArchiveError {
    ArchiveError::damaged(file, "was altered: its checksum does not match")
}

fn too_new(file: &str) -> ArchiveError {
    ArchiveError::Invalid(format!("{file} was written by a newer release of Engram"))
}
