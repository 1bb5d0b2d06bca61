//! The names and the bytes of an archive's files. `docs/reference/archive-format.md` describes
//! them. The differences of format 1 are in `read/format1.rs`, except where a comment names it.

use std::io::Write;

use bytes::Bytes;
use prost::Message;
use proto::archive::{Change, ChangesHeader, Position};
use sha2::{Digest as _, Sha256};

use crate::error::{ArchiveError, Result};
use crate::keys::{PrivateKeys, PublicKeys};
use crate::storage::Storage;

const MAGIC: &[u8; 7] = b"ENGRARC";
const VERSION: u8 = 2;
/// The size of the record at the start of a file of changes, and the least size of any record.
pub(crate) const RECORD_BYTES: usize = 256;
const HASH_BYTES: usize = 32;
const DIGEST_BYTES: usize = 8;

/// Order: this name sorts before all others, so that one list can skip the merged batches.
pub(crate) const BATCHES: &str = "batches";
pub(crate) const CHANGES: &str = "changes";
pub(crate) const CHECKSUMS: &str = "checksums";
pub(crate) const HEAD: &str = "head";
/// A folder with nothing but a head that release 0.3.0 rejects as too new.
pub(crate) const GUARD: &str = "19700101T000000Z-00000002";
pub(crate) const KEYS: &str = "keys";
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// The name of a top-level folder. The order of names is the order in which they were chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FolderName {
    /// One more than the highest number that the writer saw in the archive. Format 1 has 0.
    pub(crate) number: u64,
    pub(crate) path: String,
}

impl FolderName {
    pub(crate) fn new(timeline: &str, number: u64, random: u32) -> Self {
        Self { number, path: format!("{timeline}.{number:06}-{random:08x}") }
    }

    /// Returns `None` for a folder that is no part of an archive.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (timeline, rest) = path.split_once('.').unwrap_or((path, ""));
        let (time, random) = timeline.split_once('-')?;
        time.parse::<jiff::Timestamp>().ok().filter(|_| time.len() == 16)?;
        u32::from_str_radix(random, 16).ok().filter(|_| random.len() == 8)?;
        if timeline == path {
            return Some(Self { number: 0, path: path.to_owned() });
        }
        let (number, random) = rest.split_once('-')?;
        let name = Self::new(timeline, number.parse().ok()?, u32::from_str_radix(random, 16).ok()?);
        Some(name).filter(|it| it.path == path && it.number > 0)
    }

    pub(crate) fn timeline(&self) -> &str {
        self.path.split('.').next().unwrap_or_default()
    }

    pub(crate) fn is_format_1(&self) -> bool {
        self.number == 0
    }

    pub(crate) fn join(&self, file: &str) -> String {
        format!("{}/{file}", self.path)
    }
}

/// The time in the name is only for people.
pub(crate) fn name_timeline(time_ms: i64, random: u32) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms.max(0)).unwrap_or_default();
    format!("{}-{random:08x}", time.strftime("%Y%m%dT%H%M%SZ"))
}

pub(crate) fn format_position(Position { index, revision, digest, .. }: Position) -> String {
    format!("{index:012}-{revision}-{digest:016x}")
}

pub(crate) fn parse_position<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Position> {
    Some(Position {
        index: fields.next()?.parse().ok()?,
        revision: fields.next()?.parse().ok()?,
        digest: u64::from_str_radix(fields.next()?, 16).ok()?,
        time_ms: 0,
    })
}

/// Returns whether two positions name one state. Members can disagree on its time.
pub(crate) fn is_same_state(one: Position, other: Position) -> bool {
    Position { time_ms: other.time_ms, ..one } == other
}

/// A snapshot that was listed, or that a checksum or a head names.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    pub(crate) path: String,
    pub(crate) position: Position,
    /// The uptime at which the snapshot was taken. Format 1 has none.
    pub(crate) uptime_ms: Option<u64>,
    /// It is `None` if the file is missing.
    pub(crate) bytes: Option<u64>,
    /// It is `None` if the writer stopped between the snapshot and its checksum.
    pub(crate) checksum: Option<SnapshotChecksum>,
}

impl SnapshotFile {
    pub(crate) fn new(folder: &str, position: Position, uptime_ms: Option<u64>) -> Self {
        let uptime = uptime_ms.map(|it| format!("-{it}")).unwrap_or_default();
        let (name, time_ms) = (format_position(position), position.time_ms.max(0));
        let path = format!("{folder}/{SNAPSHOTS}/{name}{uptime}-{time_ms}");
        Self { path, position, uptime_ms, bytes: None, checksum: None }
    }

    /// Parses the path of a snapshot, or of its checksum.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let [folder, kind, name] = Vec::from_iter(path.split('/'))[..] else { return None };
        let mut fields = name.split('-');
        let checksum = match kind {
            CHECKSUMS => Some(SnapshotChecksum {
                hash: u128::from_str_radix(fields.next_back()?, 16).ok()?,
                bytes: fields.next_back()?.parse().ok()?,
            }),
            _ => None,
        };
        let time_ms = fields.next_back()?.parse().ok()?;
        let position = Position { time_ms, ..parse_position(&mut fields)? };
        let uptime_ms = fields.next().map(str::parse).transpose().ok()?;
        let file = Self { checksum, ..Self::new(folder, position, uptime_ms) };
        (file.checksum_path().as_ref().unwrap_or(&file.path) == path).then_some(file)
    }

    pub(crate) fn checksum_path(&self) -> Option<String> {
        let SnapshotChecksum { bytes, hash } = self.checksum?;
        Some(format!("{}-{bytes}-{hash:032x}", self.path.replacen(SNAPSHOTS, CHECKSUMS, 1)))
    }

    /// Checks that the file exists, and has the size that its checksum names.
    pub(crate) fn check_size(&self) -> Result<()> {
        let bytes = self.bytes.ok_or_else(|| ArchiveError::missing(&self.path))?;
        check_size(&self.path, bytes, self.checksum.map_or(bytes.max(1), |it| it.bytes))
    }
}

/// The size and the hash of a snapshot as it is stored, which are the name of an empty file. They
/// reveal a missing or altered snapshot without the private key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SnapshotChecksum {
    bytes: u64,
    hash: u128,
}

impl SnapshotChecksum {
    /// Calculates the checksum of the bytes that `fill` writes to `output`.
    pub(crate) fn measure(
        output: &mut dyn Write,
        fill: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<Self> {
        let mut hashed = HashedOutput { output, hash: Sha256::new(), bytes: 0 };
        fill(&mut hashed)?;
        let hash = u128::from_be_bytes(*hashed.hash.finalize().first_chunk().expect("32 bytes"));
        Ok(Self { bytes: hashed.bytes, hash })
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

/// Consecutive log entries, as a file of changes holds them.
#[derive(Default)]
pub(crate) struct Entries {
    pub(crate) start: Position,
    /// The position after each entry.
    pub(crate) ends: Vec<Position>,
    /// The length-delimited changes.
    pub(crate) changes: Vec<u8>,
}

impl Entries {
    pub(crate) fn end(&self) -> Position {
        self.ends.last().copied().unwrap_or(self.start)
    }

    /// Returns the memory that the entries need.
    pub(crate) fn bytes(&self) -> usize {
        self.changes.len() + size_of_val(&self.ends[..])
    }

    /// Returns the path and the content of a file in `folder`.
    pub(crate) fn encode(&self, folder: &str, keys: &PublicKeys) -> Result<(String, Vec<u8>)> {
        let mut body = Vec::from_iter(self.ends.iter().flat_map(|it| it.digest.to_be_bytes()));
        body.extend(keys.seal_bytes(&self.changes)?);
        let header = ChangesHeader {
            start: Some(self.start),
            end: Some(self.end()),
            body_bytes: body.len() as u64,
            body_sha256: Sha256::digest(&body).to_vec().into(),
        };
        let (file, times) = ([encode_record(&header), body].concat(), self.ends.iter());
        let times = times.map(|it| it.time_ms);
        let times = [times.clone().min(), times.max()].map(Option::unwrap_or_default);
        Ok((name_changes(folder, [self.start, self.end()], times, file.len() as u64), file))
    }
}

fn name_changes(folder: &str, [start, end]: [Position; 2], times: [i64; 2], bytes: u64) -> String {
    let [min, max, last] = [times[0], times[1], end.time_ms].map(|it| it.max(0));
    let (start, end) = (format_position(start), format_position(end));
    format!("{folder}/{start}-{end}-{last}-{min}-{max}-{bytes}")
}

/// A listed file with the changes between two positions.
#[derive(Clone, Debug)]
pub(crate) struct ChangesFile {
    pub(crate) path: String,
    pub(crate) start: Position,
    /// The end of the changes that belong to the timeline. It is an estimate if `times` is `None`.
    pub(crate) end: Position,
    /// The earliest and the latest time of the changes.
    pub(crate) times: Option<[i64; 2]>,
    pub(crate) bytes: u64,
    /// The size that the file had when it was written. Format 1 has none.
    pub(crate) written_bytes: Option<u64>,
}

impl ChangesFile {
    pub(crate) fn parse(path: &str, bytes: u64) -> Option<Self> {
        let (folder, name) = path.rsplit_once('/')?;
        let mut fields = name.split('-');
        let (start, end) = (parse_position(&mut fields)?, parse_position(&mut fields)?);
        let numbers = fields.map(|it| it.parse::<i64>().ok()).collect::<Option<Vec<_>>>()?;
        let [time_ms, min, max, written] = numbers[..] else { return None };
        let (end, written) = (Position { time_ms, ..end }, written.cast_unsigned());
        let is_valid = matches!(folder.split_once('/')?.1, BATCHES | CHANGES)
            && start.index < end.index
            && name_changes(folder, [start, end], [min, max], written) == path;
        let (path, times, written_bytes) = (path.to_owned(), Some([min, max]), Some(written));
        is_valid.then_some(Self { path, start, end, times, bytes, written_bytes })
    }

    pub(crate) fn is_format_1(&self) -> bool {
        self.written_bytes.is_none()
    }

    pub(crate) fn check_size(&self) -> Result<()> {
        check_size(&self.path, self.bytes, self.written_bytes.unwrap_or(self.bytes))
    }

    /// Returns the offset after the digest of an entry of this file.
    pub(crate) fn find_digest_end(&self, index: u64) -> u64 {
        let digests = (index - self.start.index).saturating_mul(DIGEST_BYTES as u64);
        digests.saturating_add(RECORD_BYTES as u64)
    }

    /// Returns whether the file passes through a position. `bytes` is the start of the file.
    pub(crate) fn has_digest(&self, bytes: &[u8], position: Position) -> bool {
        let before = bytes.get(..self.find_digest_end(position.index) as usize);
        before.is_some_and(|it| it.ends_with(&position.digest.to_be_bytes()))
    }

    /// Decodes the header, compares it with the file's name and size, and returns it.
    pub(crate) fn decode_header(&self, bytes: &[u8], size: u64) -> Result<ChangesHeader> {
        let path = &self.path;
        let header: ChangesHeader = decode_record(path, &bytes[..bytes.len().min(RECORD_BYTES)])?;
        let end_min = if self.times.is_some() { self.end.index } else { self.start.index + 1 };
        if !header.start.is_some_and(|start| is_same_state(start, self.start))
            || header.end.is_none_or(|end| end.index < end_min)
        {
            return Err(ArchiveError::damaged(path, "has the content of another file"));
        }
        check_size(path, size, header.body_bytes.saturating_add(RECORD_BYTES as u64))?;
        Ok(header)
    }

    /// Checks the whole file, and returns its end and the changes after the position `from`.
    ///
    /// *Errors*: the file is damaged, or does not pass through `from` and its own end.
    pub(crate) fn decode(
        &self,
        bytes: &[u8],
        from: Position,
        keys: &PrivateKeys,
    ) -> Result<(Position, Vec<Change>)> {
        let (path, header) = (&self.path, self.decode_header(bytes, bytes.len() as u64)?);
        if Sha256::digest(&bytes[RECORD_BYTES..])[..] != header.body_sha256 {
            return Err(altered(path));
        }
        let written_end = header.end.unwrap_or_default();
        let end = if self.times.is_some() { self.end } else { written_end };
        let passes = |it: Position| match it.index == self.start.index {
            true => it.digest == self.start.digest,
            false => self.is_format_1() || self.has_digest(bytes, it),
        };
        if !passes(from) || !passes(end) {
            return Err(ArchiveError::damaged(path, "belongs to another history"));
        }
        let digests_until = if self.is_format_1() { self.start } else { written_end };
        let sealed = bytes.get(self.find_digest_end(digests_until.index) as usize..);
        let mut plain = Bytes::from(keys.unseal_bytes(path, sealed.ok_or_else(|| altered(path))?)?);
        let mut changes = Vec::new();
        while !plain.is_empty() {
            let change = Change::decode_length_delimited(&mut plain).map_err(|_| altered(path))?;
            if change.effects.iter().any(|effect| effect.kind.is_none()) {
                return Err(too_new(path));
            }
            changes
                .extend(Some(change).filter(|it| from.index < it.index && it.index <= end.index));
        }
        Ok((end, changes))
    }
}

/// Reads and checks the headers of files of changes.
pub(crate) fn read_headers(storage: &Storage, files: &[ChangesFile]) -> Vec<Result<ChangesHeader>> {
    let paths = Vec::from_iter(files.iter().map(|file| file.path.clone()));
    let starts = storage.get_many(&paths, RECORD_BYTES as u64);
    Vec::from_iter(files.iter().zip(starts).map(|(file, start)| {
        // A request for a range of an empty file fails.
        let (bytes, size) = if file.bytes == 0 { Default::default() } else { start? };
        file.decode_header(&bytes, size)
    }))
}

pub(crate) fn encode_record(record: &impl Message) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], &[VERSION], &record.encode_length_delimited_to_vec()].concat();
    bytes.resize(bytes.len().max(RECORD_BYTES - HASH_BYTES), 0);
    bytes.extend(Sha256::digest(&bytes));
    bytes
}

pub(crate) fn decode_record<T: Message + Default>(file: &str, record: &[u8]) -> Result<T> {
    if record.len() < RECORD_BYTES {
        return Err(truncated(file));
    }
    let (checked, checksum) = record.split_at(record.len() - HASH_BYTES);
    match checked.strip_prefix(MAGIC).filter(|_| Sha256::digest(checked)[..] == *checksum) {
        Some([1..=VERSION, rest @ ..]) => {
            T::decode_length_delimited(rest).map_err(|_| altered(file))
        }
        Some(_) => Err(too_new(file)),
        None => Err(altered(file)),
    }
}

fn check_size(file: &str, size: u64, expected: u64) -> Result<()> {
    match size.cmp(&expected) {
        std::cmp::Ordering::Less => Err(truncated(file)),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(altered(file)),
    }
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
