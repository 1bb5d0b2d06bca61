//! Presents the folders of one history as one list of snapshots and one list of changes.
//!
//! Invariant: a timeline is one history without gaps. A gap in its files is therefore damage.

use proto::archive::{Position, TimelineHead};

use super::folder::Folder;
use super::format1;
use super::target::Target;
use crate::error::{ArchiveError, Result};
use crate::format::{CHANGES, ChangesFile, FolderName, SnapshotFile, format_position};
use crate::storage::Storage;

/// The files of one history.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The name that selects the timeline.
    pub name: String,
    /// The latest record of its writers, or a substitute if all records are lost.
    pub head: TimelineHead,
    /// The newest position that is known to have been written.
    pub end: Position,
    /// The folders, sorted by their ends. There is at least one.
    pub(crate) parts: Vec<TimelinePart>,
    /// The folders that add nothing to the timeline, and are only pruned with it.
    pub(crate) leftovers: Vec<Folder>,
    /// The missing folder that the first folder continues, and the last point before it.
    pub(crate) lost_parent: Option<(String, Position)>,
    /// A newer folder that has only a damaged head left.
    pub(crate) lost_child: Option<FolderName>,
    /// Both lists are sorted by index. The snapshots include those whose files are missing.
    pub(crate) snapshots: Vec<SnapshotFile>,
    pub(crate) changes: ChangesIndex,
}

/// A folder, as far as it belongs to a timeline.
#[derive(Clone, Debug)]
pub(crate) struct TimelinePart {
    pub(crate) folder: Folder,
    /// The position after which the folder belongs to another history, if there is any.
    pub(crate) until: Option<Position>,
}

impl Timeline {
    pub(super) fn new(storage: &Storage, mut parts: Vec<TimelinePart>) -> Result<Self> {
        parts.sort_by_key(|it| (it.until.is_none(), it.folder.end.index, it.folder.name.number));
        let last = &parts.last().expect("a timeline has a folder").folder;
        let (name, end) = (last.name.timeline().to_owned(), last.end);
        let mut head = parts.iter().rev().find_map(|it| it.folder.head.clone()).unwrap_or_default();
        let (mut snapshots, mut changes) = (Vec::new(), Vec::new());
        for part in &parts {
            let until = part.until.unwrap_or(end).index;
            let own = part.folder.snapshots.iter().filter(|it| it.position.index <= until);
            snapshots.extend(own.cloned());
            changes.extend(part.list_changes(storage)?);
        }
        let named = match head.start {
            Some(_) => SnapshotFile::parse(&head.snapshot_path),
            None => head.snapshot.map(|it| SnapshotFile::new(&name, it, None)),
        };
        let newest = snapshots.iter().map(|it| it.position.index).max();
        snapshots.extend(named.filter(|it| Some(it.position.index) > newest));
        snapshots.retain(|it| it.position.index >= head.pruned_index);
        snapshots.sort_by_key(|it| (it.position.index, it.uptime_ms, it.position.time_ms));
        changes.retain(|it| it.end.index > head.pruned_index);
        if head.began_ms == 0 {
            let first = snapshots.first().map_or(end, |it| it.position);
            (head.began_ms, head.first_revision) = (first.time_ms, first.revision);
        }
        if head.origin_ms == 0 {
            head.origin_ms = head.began_ms;
        }
        let changes = ChangesIndex::new(changes);
        Ok(Self {
            name,
            head,
            end,
            parts,
            leftovers: Vec::new(),
            lost_parent: None,
            lost_child: None,
            snapshots,
            changes,
        })
    }

    /// Lists the same folders again, with the batches that start at `index_min` or later. A writer
    /// may have merged files since the first list, or a merged file may be damaged.
    pub(super) fn list_again(&self, storage: &Storage, index_min: u64) -> Result<Self> {
        let mut parts = self.parts.clone();
        for TimelinePart { folder, .. } in &mut parts {
            if folder.end.index > index_min {
                let listed = Folder::list(storage, &folder.name, None, index_min)?;
                (folder.snapshots, folder.changes) = (listed.snapshots, listed.changes);
            }
        }
        Ok(Self { name: self.name.clone(), ..Self::new(storage, parts)? })
    }

    /// Returns the total size of the files.
    pub fn bytes(&self) -> u64 {
        self.list_folders().map(Folder::bytes).sum()
    }

    pub(crate) fn list_folders(&self) -> impl Iterator<Item = &Folder> {
        self.parts.iter().map(|it| &it.folder).chain(&self.leftovers)
    }

    /// Returns the folder that has the end of the timeline.
    pub(crate) fn last_folder(&self) -> &Folder {
        &self.parts.last().expect("a timeline has a folder").folder
    }

    /// Returns whether a whole folder belongs to the timeline.
    pub(crate) fn has_folder(&self, name: &FolderName) -> bool {
        self.parts.iter().any(|it| it.folder.name == *name && it.until.is_none())
    }

    /// Returns whether the writer has archived the keys of an `engram cluster`.
    pub(crate) fn expects_keys(&self) -> bool {
        !self.head.owner.is_empty() && self.head.snapshot_keys != 0
    }

    /// Returns the position of the first snapshot.
    pub(crate) fn start(&self) -> Option<Position> {
        self.snapshots.first().map(|it| it.position)
    }

    /// Returns whether the file of a snapshot exists that is not after a target.
    pub(super) fn has_snapshot_for(&self, target: Target) -> bool {
        self.snapshots.iter().any(|it| it.bytes.is_some() && target.includes(it.position))
    }

    /// Returns the time up to which the timeline is known to have every change.
    pub fn complete_until_ms(&self) -> i64 {
        let idle = self.list_idle_points().filter(|it| it.index == self.end.index);
        idle.map(|it| it.time_ms).fold(self.end.time_ms, i64::max)
    }

    /// Returns positions, each with a later time at which the store was still there.
    pub(super) fn list_idle_points(&self) -> impl Iterator<Item = Position> {
        let whole = self.parts.iter().filter(|it| it.until.is_none());
        let confirmed = whole.filter_map(|it| {
            let TimelineHead { end, confirmed_ms, .. } = *it.folder.head.as_ref()?;
            end.filter(|end| end.time_ms < confirmed_ms)
                .map(|end| Position { time_ms: confirmed_ms, ..end })
        });
        let snapshots = self.snapshots.iter().map(|it| it.position);
        let is_later = |it: &Position| it.index == self.end.index && it.time_ms > self.end.time_ms;
        confirmed.chain(snapshots.filter(is_later))
    }

    /// Returns the error for the missing changes after a position.
    pub(super) fn report_gap(&self, position: Position) -> ArchiveError {
        let holds = |it: &&Folder| (it.start.index..it.end.index).contains(&position.index);
        let name = &self.list_folders().find(holds).unwrap_or(self.last_folder()).name;
        let start = format_position(position);
        ArchiveError::missing(&name.join(&match name.is_format_1() {
            true => format!("{CHANGES}/{start}"),
            false => format!("*/{start}-*"),
        }))
    }
}

impl TimelinePart {
    fn list_changes(&self, storage: &Storage) -> Result<Vec<ChangesFile>> {
        let mut files = self.folder.changes.clone();
        let Some(until) = self.until else { return Ok(files) };
        files.retain(|it| it.start.index < until.index);
        format1::read_ends_near(storage, &mut files, until.index)?;
        files.iter_mut().filter(|it| it.end.index > until.index).for_each(|it| it.end = until);
        Ok(files)
    }
}

/// Files of changes, which can overlap, sorted by their start.
#[derive(Clone, Debug)]
pub(crate) struct ChangesIndex {
    files: Vec<ChangesFile>,
    /// The highest end of each file and all files before it.
    reach: Vec<u64>,
}

impl ChangesIndex {
    pub(super) fn new(mut files: Vec<ChangesFile>) -> Self {
        files.sort_by_key(|it| it.start.index);
        let reach = files.iter().scan(0, |reach, it| {
            *reach = it.end.index.max(*reach);
            Some(*reach)
        });
        Self { reach: reach.collect(), files }
    }

    pub(crate) fn files(&self) -> &[ChangesFile] {
        &self.files
    }

    /// Returns the files that have the entry after an index, the best one first. Format 1 comes
    /// last, because it lacks limits and quotas.
    pub(super) fn find_after(&self, index: u64) -> Vec<&ChangesFile> {
        let first = self.reach.partition_point(|reach| *reach <= index);
        let started = self.files[first..].iter().take_while(|it| it.start.index <= index);
        let mut found = Vec::from_iter(started.filter(|it| it.end.index > index));
        found.sort_by_key(|it| (it.is_format_1(), std::cmp::Reverse(it.end.index)));
        found
    }

    /// Returns the best files from an index up to the end or the first gap.
    pub(super) fn follow(&self, index: u64) -> impl Iterator<Item = &ChangesFile> {
        let find = |index| self.find_after(index).first().copied();
        std::iter::successors(find(index), move |file| find(file.end.index))
    }

    /// Returns the start of the first file that begins after an index.
    pub(super) fn find_next_start(&self, index: u64) -> Option<Position> {
        let after = self.files.partition_point(|it| it.start.index <= index);
        self.files.get(after).map(|it| it.start)
    }
}
