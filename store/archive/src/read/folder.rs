//! Lists the files of one folder, which one run of one writer has filled.
//!
//! Invariant: all files of a folder belong to one history.

use proto::archive::{Position, TimelineHead};

use super::format1;
use crate::error::{Result, ignore_damage};
use crate::format::{self, BATCHES, ChangesFile, FolderName, GUARD, HEAD, KEYS, SnapshotFile};
use crate::storage::Storage;

#[derive(Clone, Debug, Default)]
pub(crate) struct Folder {
    pub(crate) name: FolderName,
    /// It is `None` if the file is missing or damaged.
    pub(crate) head: Option<TimelineHead>,
    /// The first and the last position that the folder is known to have had.
    pub(crate) start: Position,
    pub(crate) end: Position,
    pub(crate) snapshots: Vec<SnapshotFile>,
    /// The files are sorted by their start, and can overlap.
    pub(crate) changes: Vec<ChangesFile>,
    pub(crate) has_keys: bool,
}

impl Folder {
    /// Returns the names of an archive's folders, from old to new.
    pub(crate) fn list_names(storage: &Storage) -> Result<Vec<FolderName>> {
        let all = storage.list_folders()?;
        let mut names = Vec::from_iter(
            all.iter().filter(|it| *it != GUARD).filter_map(|it| FolderName::parse(it)),
        );
        names.sort();
        Ok(names)
    }

    pub(crate) fn read_head(storage: &Storage, name: &FolderName) -> Result<TimelineHead> {
        let path = name.join(HEAD);
        format::decode_record(&path, &storage.get(&path)?)
    }

    /// Reads a folder without its merged batches, so that two requests suffice even in a bucket
    /// that forbids their deletion.
    pub(crate) fn read(storage: &Storage, name: &FolderName) -> Result<Self> {
        // Order: the head is read first, so that it names no file that is newer than the list.
        let head = ignore_damage(Self::read_head(storage, name))?;
        let merged_index = head.as_ref().map_or(0, |it| it.merged_index);
        Self::list(storage, name, head, merged_index)
    }

    /// Lists a folder, without the batches that start before `index_min`.
    pub(crate) fn list(
        storage: &Storage,
        name: &FolderName,
        head: Option<TimelineHead>,
        index_min: u64,
    ) -> Result<Self> {
        let mut folder = Self { name: name.clone(), head, ..Self::default() };
        let after = name.join(&format!("{BATCHES}/{index_min:012}"));
        let mut files = storage.list_after(&name.path, if index_min == 0 { "" } else { &after })?;
        files.sort();
        let parse = if name.is_format_1() { format1::parse_changes } else { ChangesFile::parse };
        for (path, bytes) in files {
            folder.has_keys |= path == name.join(KEYS) && bytes > 0;
            folder.changes.extend(parse(&path, bytes));
            if let Some(file) = SnapshotFile::parse(&path) {
                folder.add_snapshot(file, bytes);
            }
        }
        folder.changes.sort_by_key(|file| file.start.index);
        let claimed = folder.head.as_ref().and_then(|it| it.end);
        if name.is_format_1() {
            format1::estimate_ends(storage, &mut folder.changes, claimed)?;
        }
        let snapshots = folder.snapshots.iter().map(|it| it.position);
        let ends = snapshots.clone().chain(claimed).chain(folder.changes.iter().map(|it| it.end));
        folder.end = ends.max_by_key(|it| it.index).unwrap_or_default();
        let first = snapshots.chain(folder.changes.first().map(|it| it.start));
        let recorded = folder.head.as_ref().and_then(|it| it.start);
        folder.start = recorded.or(first.min_by_key(|it| it.index)).unwrap_or(folder.end);
        Ok(folder)
    }

    /// Order: a checksum sorts before its snapshot, so it is added first.
    fn add_snapshot(&mut self, file: SnapshotFile, bytes: u64) {
        let bytes = file.checksum.is_none().then_some(bytes);
        match self.snapshots.iter_mut().find(|it| it.path == file.path) {
            Some(known) => known.bytes = bytes,
            None => self.snapshots.push(SnapshotFile { bytes, ..file }),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        let snapshots = self.snapshots.iter().filter_map(|it| it.bytes);
        snapshots.chain(self.changes.iter().map(|it| it.bytes)).sum()
    }

    /// Returns whether the heads leave open that one cluster wrote both folders.
    pub(crate) fn may_share_cluster(&self, other: &Self) -> bool {
        self.head
            .as_ref()
            .zip(other.head.as_ref())
            .is_none_or(|(a, b)| a.cluster_id == b.cluster_id)
    }
}
