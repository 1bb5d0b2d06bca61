//! Joins the folders of an archive into timelines.
//!
//! A folder records its parent, and the position at which it continues that parent. No lock keeps
//! two writers apart: a former leader can still be uploading, and so can a copy of the store. A
//! digest covers all entries before it, so the digest at a folder's end tells the two cases apart.
//!
//! Invariant: a restore reads only files that a recorded parent or a digest places in its timeline.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::archive::Position;

use super::folder::Folder;
use super::target::Target;
use super::timeline::{Timeline, TimelinePart};
use crate::error::{Result, ignore_damage};
use crate::format::{FolderName, is_same_state};
use crate::storage::Storage;

/// Lists the timelines from old to new. `own` replaces the listed folder with its name.
pub(crate) fn list_timelines(storage: &Storage, own: Option<&Folder>) -> Result<Vec<Timeline>> {
    let mut is_last_attempt = false;
    loop {
        let mut folders = Vec::from_iter(own.cloned());
        for name in Folder::list_names(storage)? {
            if own.is_none_or(|it| it.name != name) {
                folders.push(Folder::read(storage, &name)?);
            }
        }
        folders.sort_by_key(|it| Reverse((it.end.index, it.name.clone())));
        match (Assembly { storage, folders: &folders, is_last_attempt }).build_timelines() {
            // A writer has merged or pruned a file since it was listed.
            Err(error) if error.is_missing() && !is_last_attempt => is_last_attempt = true,
            result => return result.map(sort_and_name),
        }
    }
}

struct Assembly<'a> {
    storage: &'a Storage,
    /// The folders, from the highest end to the lowest.
    folders: &'a [Folder],
    is_last_attempt: bool,
}

/// The numbers of a timeline's folders, each with the position at which the timeline leaves it.
type Members = BTreeMap<usize, Option<Position>>;

impl Assembly<'_> {
    fn build_timelines(&self) -> Result<Vec<Timeline>> {
        let (mut placed, mut all) = (BTreeSet::new(), Vec::<Timeline>::new());
        for last in 0..self.folders.len() {
            if placed.contains(&last) {
                continue;
            }
            let (mut members, mut leftovers) = (Members::new(), Vec::new());
            self.add_with_ancestors(&mut members, last);
            for (at, folder) in self.folders.iter().enumerate().skip(last) {
                if members.get(&at) == Some(&None) {
                    continue;
                }
                match self.has_end_of(&members, folder)? {
                    Some(true) => self.add_with_ancestors(&mut members, at),
                    None if self.is_covered_by_format_1(&members, folder)? => {
                        placed.insert(at);
                        if !self.add_part_before(&mut members, at)? {
                            leftovers.push(folder.clone());
                        }
                    }
                    _ => {}
                }
            }
            placed.extend(members.iter().filter(|it| it.1.is_none()).map(|it| *it.0));
            let to_part =
                |(at, until): (usize, _)| TimelinePart { folder: self.folders[at].clone(), until };
            let timeline = Timeline::new(self.storage, members.into_iter().map(to_part).collect())?;
            match all.iter_mut().find(|it| is_debris_of(&timeline, it)) {
                Some(owner) => owner.leftovers.push(self.folders[last].clone()),
                None if timeline.end == Position::default() => {}
                None => all.push(Timeline { leftovers, ..timeline }),
            }
        }
        for at in 0..all.len() {
            all[at].lost_parent = self.find_lost_parent(&all[at], &all);
            all[at].lost_child = self.find_lost_child(&all[at].last_folder().name)?;
        }
        Ok(all)
    }

    /// Returns the missing folder between a timeline and an earlier part of it, with that part's
    /// end. The parts stay apart, because the earlier one may end with the writes of a copied disk.
    fn find_lost_parent(&self, later: &Timeline, all: &[Timeline]) -> Option<(String, Position)> {
        let first = later.parts.iter().map(|it| &it.folder).min_by_key(|it| &it.name)?;
        let parent = &first.head.as_ref()?.parent;
        let is_lost = !parent.is_empty()
            && self.find_parent(first).is_none()
            && first.start.index >= later.head.pruned_index;
        let earlier = all.iter().find(|it| {
            it.name == later.name
                && it.end.index < first.start.index
                && it.has_snapshot_for(Target::Latest)
        });
        earlier.filter(|_| is_lost).map(|it| (parent.clone(), it.end))
    }

    /// Returns a folder after `last` that has only a damaged head. A new folder has no head at all.
    fn find_lost_child(&self, last: &FolderName) -> Result<Option<FolderName>> {
        let empty = self.folders.iter().filter(|it| it.end == Position::default());
        for name in
            empty.map(|it| &it.name).filter(|it| *it > last && it.timeline() == last.timeline())
        {
            match Folder::read_head(self.storage, name) {
                Err(error) if !error.is_damage() => return Err(error),
                Err(error) if !error.is_missing() => return Ok(Some(name.clone())),
                _ => {}
            }
        }
        Ok(None)
    }

    fn add_with_ancestors(&self, members: &mut Members, at: usize) {
        members.insert(at, None);
        let mut child = &self.folders[at];
        while let Some(at) = self.find_parent(child) {
            let (parent, start) = (&self.folders[at], child.start);
            let until = Some(start).filter(|it| it.index < parent.end.index);
            let known = members.entry(at).or_insert(until);
            if known.is_some_and(|it| it.index < start.index) {
                *known = until;
            }
            child = parent;
        }
    }

    /// Adds a folder up to the start of a timeline, if a digest shows that it leads there.
    fn add_part_before(&self, members: &mut Members, at: usize) -> Result<bool> {
        let (folder, starts) =
            (&self.folders[at], members.keys().map(|it| self.folders[*it].start));
        let Some(first) = starts.min_by_key(|it| it.index) else { return Ok(false) };
        if folder.start.index >= first.index || self.passes_through(folder, first)? != Some(true) {
            return Ok(false);
        }
        self.add_with_ancestors(members, at);
        members.insert(at, Some(first));
        Ok(true)
    }

    fn find_parent(&self, child: &Folder) -> Option<usize> {
        let parent = &child.head.as_ref()?.parent;
        self.folders.iter().position(|it| it.name.path == *parent && it.name < child.name)
    }

    /// Returns whether a timeline passes through the end of a folder, if its files show that.
    fn has_end_of(&self, members: &Members, folder: &Folder) -> Result<Option<bool>> {
        for (at, until) in members {
            let member = &self.folders[*at];
            if member.may_share_cluster(folder)
                && until.is_none_or(|it| folder.end.index <= it.index)
                && let Some(passes) = self.passes_through(member, folder.end)?
            {
                return Ok(Some(passes));
            }
        }
        Ok(None)
    }

    /// Returns whether a folder passes through a position, if it has a digest for that index.
    fn passes_through(&self, folder: &Folder, position: Position) -> Result<Option<bool>> {
        let index = position.index;
        if index < folder.start.index || index > folder.end.index {
            return Ok(None);
        }
        let files = folder.changes.iter().flat_map(|it| [it.start, it.end]);
        let mut named = files.chain(folder.snapshots.iter().map(|it| it.position));
        let named = [folder.start, folder.end]
            .into_iter()
            .find(|it| it.index == index)
            .or_else(|| named.find(|it| it.index == index));
        if let Some(own) = named {
            return Ok(Some(is_same_state(own, position)));
        }
        let mut files = folder.changes.iter().filter(|it| !it.is_format_1());
        let Some(file) = files.rfind(|it| (it.start.index..it.end.index).contains(&index)) else {
            return Ok(None);
        };
        if file.check_size().is_err() {
            return Ok(None);
        }
        let start = self.storage.get_start(&file.path, file.find_digest_end(index));
        let start = if self.is_last_attempt { ignore_damage(start)? } else { Some(start?) };
        Ok(start.map(|bytes| file.has_digest(&bytes, position)))
    }

    /// Returns whether a leader of release 0.3.0 has archived the entries of a folder again, as it
    /// does during an upgrade. Its files have digests only at their ends, so the last such digest
    /// within the folder must do. That is no proof, so a restore does not read the folder.
    fn is_covered_by_format_1(&self, members: &Members, folder: &Folder) -> Result<bool> {
        let index = folder.end.index;
        let mut whole = members.iter().filter(|it| it.1.is_none()).map(|it| &self.folders[*it.0]);
        let Some(cover) = whole.find(|it| {
            it.name.is_format_1()
                && it.may_share_cluster(folder)
                && it.snapshots.iter().any(|it| it.position.index <= index)
                && index < it.end.index
        }) else {
            return Ok(false);
        };
        let before = cover.changes.iter().rfind(|it| it.start.index <= index);
        let Some(file) = before.filter(|_| !folder.name.is_format_1()) else { return Ok(false) };
        Ok(self.passes_through(folder, file.start)? != Some(false))
    }
}

/// Returns whether a timeline is only the rest of another's pruned folder, as a late request
/// leaves.
fn is_debris_of(timeline: &Timeline, other: &Timeline) -> bool {
    let store = |it: &Timeline| (it.head.cluster_id, it.head.origin_ms);
    // A former leader can continue the earlier timeline beyond a gap of the next leader.
    let has_closed_gap =
        store(timeline) == store(other) && timeline.start().is_some() && !timeline.precedes(other);
    (timeline.name == other.name || has_closed_gap)
        && timeline.end.index < other.head.pruned_index
        && timeline.snapshots.iter().all(|it| it.checksum.is_none() || it.bytes.is_none())
}

/// Names the branches of a timeline after their last folders, and puts predecessors first.
fn sort_and_name(mut all: Vec<Timeline>) -> Vec<Timeline> {
    let names = Vec::from_iter(all.iter().map(|it| it.name.clone()));
    for timeline in &mut all {
        if names.iter().filter(|name| **name == timeline.name).count() > 1 {
            timeline.name = timeline.last_folder().name.path.clone();
        }
    }
    let count_earlier = |later: &Timeline| all.iter().filter(|it| it.precedes(later)).count();
    let counts = Vec::from_iter(all.iter().map(count_earlier));
    let mut sorted = Vec::from_iter(counts.into_iter().zip(all));
    sorted.sort_by_key(|(count, it)| (*count, it.name.clone()));
    sorted.into_iter().map(|(_, timeline)| timeline).collect()
}
