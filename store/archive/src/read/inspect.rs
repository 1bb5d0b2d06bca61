//! Finds the points of a timeline that can be restored, and its damaged files.

use proto::archive::Position;

use super::Archive;
use super::timeline::{ArchiveFile, Timeline, read_ends};
use crate::error::{ArchiveError, Result};
use crate::format::{self, CHANGES, KEYS};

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

impl Archive {
    /// Checks the names, sizes and headers of a timeline's files. With `verifies`, it reads all
    /// their contents too, for which it needs the private key.
    pub fn inspect(&self, timeline: &Timeline, verifies: bool) -> Result<Inspection> {
        let inspection = self.inspect_listed(timeline, verifies)?;
        if !inspection.damage.iter().any(ArchiveError::is_missing) {
            return Ok(inspection);
        }
        // The writer may have merged or pruned files in the meantime.
        self.inspect_listed(&Timeline::list(&self.bucket, &timeline.name)?, verifies)
    }

    fn check_snapshot(
        &self,
        timeline: &Timeline,
        file: &ArchiveFile,
        verifies: bool,
    ) -> Result<()> {
        if timeline.snapshots.iter().all(|it| it.position != file.position) {
            return Err(ArchiveError::missing(&file.path));
        }
        let expected = timeline.find_checksum(file).map_or(file.bytes.max(1), |it| it.bytes);
        format::check_size(&file.path, file.bytes, expected)?;
        if verifies { self.fetch_snapshot(timeline, file, &drop).map(drop) } else { Ok(()) }
    }

    fn inspect_listed(&self, timeline: &Timeline, verifies: bool) -> Result<Inspection> {
        let mut found = Inspection::default();
        found.check(Timeline::read_head(&self.bucket, &timeline.name), None)?;
        if timeline.expects_keys() && !timeline.has_keys {
            found.damage.push(ArchiveError::missing(&format!("{}/{KEYS}", timeline.name)));
        } else if verifies && !self.keys.public().is_empty() {
            found.check(self.cluster_keys(timeline), None)?;
        }
        let verify = |file: &ArchiveFile| {
            let bytes = self.bucket.get(&file.path)?;
            Ok(format::decode_changes(&file.path, file.position, &bytes, &self.keys)?.0)
        };
        let ends = match verifies {
            true => timeline.changes.iter().map(verify).collect(),
            false => read_ends(&self.bucket, &timeline.changes),
        };
        let mut files = timeline.changes.iter().zip(ends).peekable();
        let mut chain_end = Position::default();
        for snapshot in timeline.expected_snapshots() {
            let is_intact =
                found.check(self.check_snapshot(timeline, &snapshot, verifies), None)?.is_some();
            let first = snapshot.position;
            if !is_intact || found.ranges.last().is_some_and(|it| first.index <= it.last.index) {
                continue;
            }
            let (mut last, mut is_explained) = (first, false);
            while let Some((file, end)) = files.next_if(|it| it.0.position.index <= last.index) {
                let is_merged = file.position.index < chain_end.index;
                if end.is_err() && is_merged {
                    continue;
                }
                let end =
                    found.check(end, Some(last).filter(|it| it.index == file.position.index))?;
                is_explained = end.is_none();
                chain_end = end.filter(|end| end.index > chain_end.index).unwrap_or(chain_end);
                last = if chain_end.index > last.index { chain_end } else { last };
            }
            if !is_explained && last.index < timeline.end.index {
                let start = if chain_end.index == last.index { chain_end } else { last };
                let path = format::file_path(&timeline.name, CHANGES, start);
                found.damage.push(ArchiveError::missing(&path).with_last_point(last));
            } else if !is_explained {
                last.time_ms = timeline.complete_until_ms();
            }
            found.ranges.push(RestorableRange { first, last });
        }
        Ok(found)
    }
}

impl Inspection {
    /// Records damage, and passes any other error on.
    fn check<T>(&mut self, result: Result<T>, last: Option<Position>) -> Result<Option<T>> {
        match result {
            Err(error) if error.is_damage() => {
                self.damage.push(last.into_iter().fold(error, ArchiveError::with_last_point));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
