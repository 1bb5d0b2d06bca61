//! Measures the writer's timeline and its predecessors for `retention`, and deletes their files.
//!
//! Invariants: ages come from the writers' monotonic clocks, so a wrong wall clock prunes nothing.
//! A snapshot that stays is read before an older one is deleted. A timeline that ran beside the
//! writer's, a folder that two timelines share, and files with other names are never touched.

use std::collections::BTreeSet;
use std::time::Duration;

use super::ArchiveSettings;
use super::retention::{ChainUsage, TimelineUsage, Verdict, plan_pruning};
use crate::error::Result;
use crate::format::{
    BATCHES, CHANGES, ChangesFile, FolderName, HEAD, KEYS, SNAPSHOTS, SnapshotFile,
};
use crate::read::folder::Folder;
use crate::read::timeline::Timeline;
use crate::read::{Archive, format1};
use crate::storage::Storage;

/// The facts that one writer has learned while pruning.
#[derive(Default)]
pub(super) struct Pruner {
    /// The paths of the snapshots that do not match their checksums.
    pub(super) altered: BTreeSet<String>,
    /// The paths of the snapshots that were read, so that a rejected deletion does not repeat that.
    verified: BTreeSet<String>,
    /// The store's oldest snapshot that stays.
    pub(super) oldest: Option<SnapshotFile>,
    /// Whether points within the retention were removed, for the size limit or by another program.
    pub(super) is_shortened: bool,
    /// The index before which the writer's timeline was deleted.
    pub(super) pruned_index: u64,
    /// The size of the archive.
    pub(super) bytes: u64,
}

/// An archive as its writer has listed it.
pub(super) struct Survey<'a> {
    pub(super) archive: &'a Archive,
    pub(super) all: &'a [Timeline],
    /// The writer's timeline, its current folder, and its uptime before the list.
    pub(super) own: &'a Timeline,
    pub(super) folder: &'a FolderName,
    pub(super) uptime_ms: u64,
}

impl Pruner {
    pub(super) fn prune(&mut self, survey: &Survey<'_>, settings: &ArchiveSettings) -> Result<()> {
        let Survey { all, own, .. } = *survey;
        let mut line = Vec::from_iter(
            all.iter().filter(|it| it.head.owner == own.head.owner || it.start().is_none()),
        );
        // A record does not say which branch of a timeline this store has written.
        let is_branch = |it: &Timeline| it.name != it.last_folder().name.timeline();
        line.retain(|it| {
            let seen = own.find_predecessor(it);
            seen.is_some_and(|seen| !(seen.is_kept || seen.is_same_store && is_branch(it)))
        });
        line.push(own);
        self.bytes = all.iter().map(Timeline::bytes).sum();
        let has_lost = self.forget_deleted(all);
        line.iter().flat_map(|it| it.list_folders()).for_each(|it| survey.remove_abandoned(it));
        // The limit leaves space for the next snapshot, and for the changes until the next pruning.
        let newest = line.iter().flat_map(|it| &it.snapshots).filter_map(|it| it.bytes).next_back();
        let bytes_max =
            settings.bytes_max.map(|max| (max - max / 8).saturating_sub(newest.unwrap_or(0)));
        // Each further round has found another altered snapshot.
        let (usage, plan) = loop {
            let usage = Vec::from_iter(line.iter().map(|it| self.measure(survey, it)));
            let plan = plan_pruning(&usage, settings.retention, bytes_max);
            if self.verify(survey, &line, &usage, &plan.verdicts)? {
                break (usage, plan);
            }
        };
        let oldest = list_kept(&line, &usage, &plan.verdicts).next();
        let is_retained = oldest.is_some_and(|it| it.1.age < settings.retention);
        for (timeline, verdict) in line.iter().zip(&plan.verdicts) {
            match *verdict {
                Verdict::Keep => {}
                Verdict::KeepFrom(first) => {
                    self.bytes -= survey.delete_before(timeline, Some(first))?.min(self.bytes);
                    if timeline.name == own.name {
                        self.pruned_index = timeline.snapshots[first].position.index;
                    }
                }
                Verdict::Delete => {
                    let (url, name) = (&settings.url, &timeline.name);
                    tracing::info!(archive = %url, timeline = name, "pruning a timeline");
                    self.bytes -= survey.delete_before(timeline, None)?.min(self.bytes);
                }
            }
        }
        self.is_shortened = is_retained && (self.is_shortened || plan.is_limited || has_lost);
        self.oldest = oldest.map(|it| it.0.clone());
        Ok(())
    }

    /// Forgets the snapshots that are gone. Returns whether the oldest that should stay is gone.
    fn forget_deleted(&mut self, all: &[Timeline]) -> bool {
        let listed = all.iter().flat_map(|it| &it.snapshots).filter(|it| it.bytes.is_some());
        let listed = BTreeSet::from_iter(listed.map(|it| &it.path));
        self.altered.retain(|path| listed.contains(path));
        self.verified.retain(|path| listed.contains(path));
        self.oldest.take_if(|it| !listed.contains(&it.path)).is_some()
    }

    /// Forgets the altered snapshots that an operator has repaired.
    pub(super) fn check_altered(&mut self, survey: &Survey<'_>) -> Result<()> {
        for file in survey.all.iter().flat_map(|it| &it.snapshots) {
            if self.altered.contains(&file.path)
                && file.bytes.is_some()
                && survey.archive.is_intact(file)?
            {
                self.altered.remove(&file.path);
            }
        }
        Ok(())
    }

    pub(super) fn is_usable(&self, file: &SnapshotFile) -> bool {
        file.check_size().is_ok() && !self.altered.contains(&file.path)
    }

    fn measure(&self, survey: &Survey<'_>, timeline: &Timeline) -> TimelineUsage {
        let seen = survey.own.find_predecessor(timeline);
        let end_ms = seen.map_or(survey.uptime_ms, |it| it.uptime_ms);
        let ended_ms = seen.map_or(0, |it| survey.uptime_ms.saturating_sub(it.seen_uptime_ms));
        let to_chain = |file: &SnapshotFile| {
            // A snapshot of format 1 is at least as old as the folders that begin after it.
            let later = timeline.list_folders().filter(|it| it.start.index >= file.position.index);
            let heads = later.filter_map(|it| it.head.as_ref().filter(|it| it.start.is_some()));
            let taken_ms = file.uptime_ms.or_else(|| heads.map(|it| it.began_uptime_ms).min());
            let age_ms = end_ms.saturating_sub(taken_ms.unwrap_or(end_ms)).saturating_add(ended_ms);
            let (age, bytes) = (Duration::from_millis(age_ms), file.bytes.unwrap_or(0));
            ChainUsage { age, bytes, is_usable: self.is_usable(file) }
        };
        let mut chains = Vec::from_iter(timeline.snapshots.iter().map(to_chain));
        if chains.is_empty() {
            chains.push(ChainUsage { age: Duration::ZERO, bytes: 0, is_usable: false });
        }
        for file in timeline.changes.files() {
            let after = timeline.snapshots.partition_point(|it| it.position.index < file.end.index);
            chains[after.saturating_sub(1)].bytes += file.bytes;
        }
        let is_same_store = seen.is_none_or(|it| it.is_same_store);
        TimelineUsage { is_same_store, ended: Duration::from_millis(ended_ms), chains }
    }

    /// Reads the snapshots on which the deletions rely. Returns false if one of them is altered.
    fn verify(
        &mut self,
        survey: &Survey<'_>,
        line: &[&Timeline],
        usage: &[TimelineUsage],
        verdicts: &[Verdict],
    ) -> Result<bool> {
        let kept = Vec::from_iter(list_kept(line, usage, verdicts).map(|it| it.0));
        let needed = line.iter().zip(verdicts).filter_map(|(timeline, verdict)| match verdict {
            Verdict::KeepFrom(first @ 1..) => Some(&timeline.snapshots[*first]),
            Verdict::Delete if timeline.start().is_some() => kept.first().copied(),
            _ => None,
        });
        for file in needed {
            if self.verified.contains(&file.path) {
                continue;
            }
            // A bucket may have moved an old snapshot to a storage class that cannot be read at
            // once.
            let read_newest = |error| match kept.last() {
                Some(newest) if survey.archive.is_intact(newest)? => Ok(true),
                _ => Err(error),
            };
            if !survey.archive.is_intact(file).or_else(read_newest)? {
                let (archive, path) = (&survey.archive.storage, &file.path);
                tracing::error!(%archive, path, "a snapshot was altered");
                self.altered.insert(path.clone());
                return Ok(false);
            }
            self.verified.insert(file.path.clone());
        }
        Ok(true)
    }
}

/// Returns the usable snapshots of the writer's store that stay, from old to new.
fn list_kept<'a>(
    line: &'a [&'a Timeline],
    usage: &'a [TimelineUsage],
    verdicts: &'a [Verdict],
) -> impl Iterator<Item = (&'a SnapshotFile, &'a ChainUsage)> {
    let own = (0..line.len()).filter(|at| usage[*at].is_same_store);
    own.flat_map(|at| {
        line[at].snapshots.iter().zip(&usage[at].chains).skip(verdicts[at].first_kept())
    })
    .filter(|it| it.1.is_usable)
}

impl Survey<'_> {
    fn remove_abandoned(&self, folder: &Folder) {
        let is_own = |path: &str| {
            SnapshotFile::parse(path).is_some()
                || ChangesFile::parse(path, 0).or(format1::parse_changes(path, 0)).is_some()
        };
        for kind in [BATCHES, CHANGES, SNAPSHOTS] {
            self.archive.storage.remove_abandoned(&folder.name.join(kind), is_own);
        }
    }

    /// Deletes the files of a timeline before one of its snapshots, or all. Returns their size.
    ///
    /// Order: snapshots go before changes, so that an interruption leaves none without its changes.
    /// Folders go from old to new and before single files, because later files show that a folder
    /// belongs to the timeline.
    fn delete_before(&self, timeline: &Timeline, first_kept: Option<usize>) -> Result<u64> {
        let storage = &self.archive.storage;
        let kept = &timeline.snapshots[first_kept.unwrap_or(timeline.snapshots.len())..];
        let index = kept.first().map_or(u64::MAX, |it| it.position.index);
        let others = self.all.iter().filter(|it| it.name != timeline.name);
        let shared =
            BTreeSet::from_iter(others.flat_map(Timeline::list_folders).map(|it| &it.name));
        let mut folders =
            Vec::from_iter(timeline.list_folders().filter(|it| !shared.contains(&it.name)));
        folders.sort_by_key(|it| (it.end.index, &it.name));
        let is_old = |file: &&SnapshotFile| {
            file.position.index <= index && kept.iter().all(|it| it.path != file.path)
        };
        let snapshots = Vec::from_iter(folders.iter().flat_map(|it| &it.snapshots).filter(is_old));
        let mut bytes = snapshots.iter().filter_map(|it| it.bytes).sum();
        storage.delete(snapshots.iter().filter_map(|it| it.checksum_path()).collect())?;
        storage.delete(snapshots.iter().map(|it| it.path.clone()).collect())?;
        let mut paths = Vec::new();
        for folder in folders {
            let mut files = folder.changes.clone();
            if folder.end.index < index && folder.name.number < self.folder.number {
                delete_folder(storage, &folder.name, index)?;
            } else {
                format1::read_ends_near(storage, &mut files, index)?;
                files.retain(|it| it.end.index <= index);
                paths.extend(files.iter().map(|it| it.path.clone()));
            }
            bytes += files.iter().map(|it| it.bytes).sum::<u64>();
        }
        storage.delete(paths).map(|()| bytes)
    }
}

/// Deletes the changes of a folder with their merged batches, and then its keys and its head. The
/// folder stays if its writer has passed `index` since the survey.
fn delete_folder(storage: &Storage, name: &FolderName, index: u64) -> Result<()> {
    let folder = Folder::list(storage, name, None, 0)?;
    if folder.end.index >= index {
        return Ok(());
    }
    storage.delete(folder.changes.into_iter().map(|it| it.path).collect())?;
    [KEYS, HEAD].into_iter().try_for_each(|file| storage.delete(vec![name.join(file)]))
}
