//! Finds the points of a timeline that can be restored, and its damaged files.

use proto::archive::Position;

use super::Archive;
use super::folder::Folder;
use super::timeline::{ChangesIndex, Timeline};
use crate::error::{ArchiveError, Result};
use crate::format::{ChangesFile, KEYS, read_headers};

/// Every point from `first` to `last` can be restored.
#[derive(Clone, Copy, Debug)]
pub struct RestorableRange {
    /// The position of a snapshot.
    pub first: Position,
    /// The end of the intact changes that follow it.
    pub last: Position,
}

/// The result of [`Archive::inspect`].
#[derive(Debug, Default)]
pub struct Inspection {
    /// The ranges, from old to new.
    pub ranges: Vec<RestorableRange>,
    /// The files that are missing or damaged.
    pub damage: Vec<ArchiveError>,
}

/// How much of each file an inspection checks.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum InspectionDepth {
    /// The name and the size, which need no further request.
    Names,
    Headers,
    Contents,
}

impl Archive {
    /// Checks the names, sizes and headers of a timeline's files. With `verifies`, it reads all
    /// their contents too, for which it needs the private key.
    pub fn inspect(&self, timeline: &Timeline, verifies: bool) -> Result<Inspection> {
        let depth = if verifies { InspectionDepth::Contents } else { InspectionDepth::Headers };
        self.inspect_to(timeline, depth)
    }

    pub(crate) fn inspect_to(
        &self,
        timeline: &Timeline,
        depth: InspectionDepth,
    ) -> Result<Inspection> {
        let inspection = self.inspect_listed(timeline, depth)?;
        if !inspection.damage.iter().any(ArchiveError::is_missing) {
            return Ok(inspection);
        }
        // The writer may have merged or pruned files in the meantime.
        let all = super::assemble::list_timelines(&self.storage, None)?;
        let current = all.iter().find(|it| it.has_folder(&timeline.last_folder().name));
        current.map_or(Ok(inspection), |it| self.inspect_listed(it, depth))
    }

    fn inspect_listed(&self, timeline: &Timeline, depth: InspectionDepth) -> Result<Inspection> {
        let (mut found, verifies) = (Inspection::default(), depth == InspectionDepth::Contents);
        for Folder { name, head, end, .. } in timeline.parts.iter().map(|it| &it.folder) {
            if head.is_none() && end.index >= timeline.head.pruned_index {
                found.check(Folder::read_head(&self.storage, name))?;
            }
        }
        if let Some(name) = &timeline.lost_child {
            found.check(Folder::read_head(&self.storage, name))?;
        }
        if let Some((folder, last)) = &timeline.lost_parent {
            found.damage.push(ArchiveError::missing(folder).with_last_point(*last));
        }
        if timeline.expects_keys() && !timeline.last_folder().has_keys {
            found.damage.push(ArchiveError::missing(&timeline.last_folder().name.join(KEYS)));
        } else if verifies && !self.keys.public().is_empty() {
            found.check(self.cluster_keys(timeline))?;
        }
        let (intact, mut damaged) = self.check_changes(timeline.changes.files(), depth)?;
        let earlier_end = timeline.lost_parent.as_ref().map(|it| it.1.index);
        for file in timeline.snapshots.iter().filter(|it| Some(it.position.index) > earlier_end) {
            let verify =
                |()| if verifies { self.fetch_snapshot(file, &drop).map(drop) } else { Ok(()) };
            let (first, is_intact) =
                (file.position, found.check(file.check_size().and_then(verify))?);
            if !is_intact || found.ranges.last().is_some_and(|it| first.index <= it.last.index) {
                continue;
            }
            let mut last = intact.follow(first.index).last().map_or(first, |it| it.end);
            if last.index >= timeline.end.index {
                last.time_ms = timeline.complete_until_ms();
            } else {
                let at = damaged.iter().position(|it| it.0.contains(&last.index));
                let error = at.map_or_else(|| timeline.report_gap(last), |at| damaged.remove(at).1);
                found.damage.push(error.with_last_point(last));
            }
            found.ranges.push(RestorableRange { first, last });
        }
        Ok(found)
    }

    /// Returns the intact files, and the indexes and errors of the others.
    fn check_changes(
        &self,
        files: &[ChangesFile],
        depth: InspectionDepth,
    ) -> Result<(ChangesIndex, Vec<DamagedRange>)> {
        let verify = |file: &ChangesFile| {
            Ok(file.decode(&self.storage.get(&file.path)?, file.start, &self.keys)?.0)
        };
        let ends: Vec<Result<Position>> = match depth {
            InspectionDepth::Names => {
                files.iter().map(|it| it.check_size().map(|()| it.end)).collect()
            }
            InspectionDepth::Headers => {
                let headers = read_headers(&self.storage, files);
                headers.into_iter().map(|it| Ok(it?.end.unwrap_or_default())).collect()
            }
            InspectionDepth::Contents => files.iter().map(verify).collect(),
        };
        let (mut intact, mut damaged) = (Vec::new(), Vec::new());
        for (file, end) in files.iter().cloned().zip(ends) {
            match end {
                Ok(end) if file.times.is_none() => intact.push(ChangesFile { end, ..file }),
                Ok(_) => intact.push(file),
                Err(error) if error.is_damage() => {
                    damaged.push((file.start.index..file.end.index, error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((ChangesIndex::new(intact), damaged))
    }
}

type DamagedRange = (std::ops::Range<u64>, ArchiveError);

impl Inspection {
    /// Records damage, and passes any other error on. Returns whether the result is a success.
    fn check<T>(&mut self, result: Result<T>) -> Result<bool> {
        match result {
            Err(error) if error.is_damage() => {
                self.damage.push(error);
                Ok(false)
            }
            result => result.map(|_| true),
        }
    }
}
