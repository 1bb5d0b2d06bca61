//! Lists the files of a timeline.
//!
//! Invariant: a timeline is one history without gaps. A gap in its files is therefore damage.

use proto::archive::{Position, TimelineHead};

use crate::bucket::Bucket;
use crate::error::Result;
use crate::format::{self, CHANGES, HEAD, KEYS, RECORD_BYTES, SNAPSHOTS, SnapshotChecksum};
use crate::keys::is_encrypted;
use crate::time::format_time;

/// A point in the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The newest state.
    Latest,
    /// The state at this Unix time in milliseconds.
    Time(i64),
    /// The last state that had this revision.
    Revision(i64),
    /// The last state with at most this log index and this revision.
    Exact(u64, i64),
}

impl Target {
    /// Returns whether a position is not after the target.
    pub(crate) fn includes(self, position: Position) -> bool {
        match self {
            Self::Latest => true,
            Self::Time(time_ms) => position.time_ms <= time_ms,
            Self::Revision(revision) => position.revision <= revision,
            Self::Exact(index, revision) => {
                position.index <= index && position.revision <= revision
            }
        }
    }

    /// Returns whether a position is not before the target.
    pub(crate) fn is_reached_at(self, position: Position) -> bool {
        match self {
            Self::Latest => false,
            Self::Time(time_ms) => position.time_ms >= time_ms,
            Self::Revision(revision) => position.revision >= revision,
            Self::Exact(index, revision) => {
                position.index >= index && position.revision >= revision
            }
        }
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Latest => f.write_str("the latest state"),
            Self::Time(time_ms) => f.write_str(&format_time(time_ms)),
            Self::Revision(revision) | Self::Exact(_, revision) => write!(f, "revision {revision}"),
        }
    }
}

/// A snapshot at a position, or the changes that follow a position.
#[derive(Clone, Debug)]
pub(crate) struct ArchiveFile {
    pub(crate) path: String,
    pub(crate) position: Position,
    pub(crate) bytes: u64,
}

/// The files of one history.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The name of the timeline's folder.
    pub name: String,
    /// The writer's latest record, or the default if that is missing or damaged.
    pub head: TimelineHead,
    /// The newest position that is known to have been written.
    pub end: Position,
    /// Both lists are sorted by index.
    pub(crate) snapshots: Vec<ArchiveFile>,
    pub(crate) changes: Vec<ArchiveFile>,
    pub(crate) checksums: Vec<SnapshotChecksum>,
    pub(crate) has_keys: bool,
}

impl Timeline {
    pub(crate) fn list_names(bucket: &Bucket) -> Result<Vec<String>> {
        let mut names = bucket.list_folders()?;
        names.retain(|name| format::parse_timeline_name(name).is_some());
        names.sort();
        Ok(names)
    }

    pub(crate) fn list_all(bucket: &Bucket) -> Result<Vec<Self>> {
        let all = Self::list_names(bucket)?.into_iter().map(|name| Self::list(bucket, &name));
        let mut all = all.collect::<Result<Vec<_>>>()?;
        all.retain(|timeline| timeline.end != Position::default());
        all.sort_by_key(|it| it.start().unwrap_or(it.end).time_ms);
        Ok(all)
    }

    pub(crate) fn read_head(bucket: &Bucket, name: &str) -> Result<TimelineHead> {
        let path = format!("{name}/{HEAD}");
        format::decode_record(&path, &bucket.get(&path)?)
    }

    pub(crate) fn list(bucket: &Bucket, name: &str) -> Result<Self> {
        // Order: the head is read first, so that it names no file that is newer than the list.
        let head = ignore_damage(Self::read_head(bucket, name))?.unwrap_or_default();
        let files = bucket.list(name)?;
        let [snapshots, changes] = [SNAPSHOTS, CHANGES].map(|folder| {
            let mut files = Vec::from_iter(files.iter().filter_map(|(path, bytes)| {
                let position = format::parse_file_path(name, folder, path)?;
                Some(ArchiveFile { path: path.clone(), position, bytes: *bytes })
            }));
            files.sort_by_key(|file| snapshot_order(file.position));
            files
        });
        let last = &changes[changes.len().saturating_sub(1)..];
        let written = read_ends(bucket, last).pop().map(ignore_damage).transpose()?.flatten();
        let named = last.iter().chain(snapshots.last()).map(|file| file.position);
        let end = named.chain(head.end).chain(written).max_by_key(|end| end.index);
        let checksums =
            files.iter().filter_map(|it| SnapshotChecksum::parse(name, &it.0)).collect();
        let (keys, end) = (format!("{name}/{KEYS}"), end.unwrap_or_default());
        let has_keys = files.iter().any(|(path, bytes)| *path == keys && *bytes > 0);
        Ok(Self { name: name.to_owned(), head, end, snapshots, changes, checksums, has_keys })
    }

    /// Returns the total size of the files.
    pub fn bytes(&self) -> u64 {
        self.snapshots.iter().chain(&self.changes).map(|file| file.bytes).sum()
    }

    /// Returns the snapshots, including those whose files are missing.
    pub(crate) fn expected_snapshots(&self) -> Vec<ArchiveFile> {
        let listed = self.snapshots.last().map(|file| snapshot_order(file.position));
        let newest = self.head.snapshot.filter(|it| Some(snapshot_order(*it)) > listed);
        let named =
            self.checksums.iter().map(|it| it.position).chain(newest).map(|position| ArchiveFile {
                path: format::file_path(&self.name, SNAPSHOTS, position),
                position,
                bytes: 0,
            });
        let mut all = Vec::from_iter(self.snapshots.iter().cloned().chain(named));
        all.sort_by_key(|file| snapshot_order(file.position));
        all.dedup_by_key(|file| file.position);
        all
    }

    /// Returns `None` if the writer stopped between the snapshot and its checksum.
    pub(crate) fn find_checksum(&self, snapshot: &ArchiveFile) -> Option<&SnapshotChecksum> {
        self.checksums.iter().find(|it| it.position == snapshot.position)
    }

    /// Returns whether the writer has archived the keys of an `engram cluster`.
    pub(crate) fn expects_keys(&self) -> bool {
        !self.head.owner.is_empty() && self.head.snapshot_keys != 0
    }

    /// Returns the position of the first snapshot.
    pub(crate) fn start(&self) -> Option<Position> {
        let listed = self.snapshots.first().map(|file| file.position).or(self.head.snapshot);
        self.checksums
            .iter()
            .map(|it| it.position)
            .chain(listed)
            .min_by_key(|it| snapshot_order(*it))
    }

    /// Returns the head with which a writer continues. It also replaces a head that was lost.
    pub(crate) fn current_head(&self) -> TimelineHead {
        let snapshot = self.snapshots.last().map(|file| file.position);
        let mut head = TimelineHead { end: Some(self.end), snapshot, ..self.head.clone() };
        if head.began_ms == 0 {
            (head.began_ms, head.first_revision) =
                (self.began_ms(), self.start().unwrap_or(self.end).revision);
        }
        head
    }

    /// Returns whether the newest snapshot is encrypted. Without a head, it reads that file.
    pub(crate) fn is_encrypted(&self, bucket: &Bucket) -> Result<bool> {
        match self.snapshots.last().filter(|it| it.bytes > 0 && self.head.snapshot.is_none()) {
            Some(file) => {
                let (start, _) = bucket.get_many(std::slice::from_ref(&file.path), 1).remove(0)?;
                Ok(is_encrypted(&start))
            }
            None => Ok(self.head.snapshot_keys != 0),
        }
    }

    /// Returns whether a snapshot matches its checksum, or has none. It reads the whole file.
    pub(crate) fn is_intact(&self, bucket: &Bucket, snapshot: &ArchiveFile) -> Result<bool> {
        let Some(expected) = self.find_checksum(snapshot) else { return Ok(true) };
        let found = SnapshotChecksum::measure(snapshot.position, &mut std::io::sink(), |output| {
            Ok(std::io::copy(&mut bucket.download(&snapshot.path, &drop)?, output).map(drop)?)
        })?;
        Ok(found == *expected)
    }

    /// Returns the time up to which the timeline is known to have every change.
    pub fn complete_until_ms(&self) -> i64 {
        let snapshot_ms = self.snapshots.last().map_or(0, |file| file.position.time_ms);
        self.end.time_ms.max(self.head.confirmed_ms).max(snapshot_ms)
    }

    /// Returns the files of changes from the last one that does not start after `index`.
    pub(crate) fn changes_from(&self, index: u64) -> &[ArchiveFile] {
        let after = self.changes.partition_point(|file| file.position.index <= index);
        &self.changes[after.saturating_sub(1)..]
    }
}

pub(crate) fn snapshot_order(position: Position) -> (u64, i64) {
    (position.index, position.time_ms)
}

/// Reads the headers of files of changes, and returns the position at which each file ends.
pub(crate) fn read_ends(bucket: &Bucket, files: &[ArchiveFile]) -> Vec<Result<Position>> {
    let paths = Vec::from_iter(files.iter().map(|file| file.path.clone()));
    let read =
        files.iter().zip(bucket.get_many(&paths, RECORD_BYTES as u64)).map(|(file, start)| {
            // A request for a range of an empty file fails.
            let (bytes, size) = if file.bytes == 0 { Default::default() } else { start? };
            Ok(format::decode_header(&file.path, file.position, size, &bytes)?
                .end
                .unwrap_or_default())
        });
    read.collect()
}

pub(crate) fn ignore_damage<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        result => result.map(Some),
    }
}
