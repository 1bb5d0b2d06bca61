//! Reads the changes of a timeline in order.
//!
//! Each file ends at the position that names the next file. The writer merges small files into the
//! first of them and deletes the others, so files can overlap, or vanish after they were listed.
//!
//! Invariant: a visitor gets each change once, and none is left out.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::archive::{Change, Position};

use super::Archive;
use super::timeline::{ArchiveFile, Target, Timeline, read_ends};
use crate::error::{ArchiveError, Result};
use crate::format::{self, CHANGES};

/// The most files that the writer merges into one.
pub(crate) const MERGED_FILES_MAX: usize = 300;
const PREFETCHED_FILES_MAX: usize = 64;
const PREFETCHED_BYTES_MAX: u64 = 16 << 20;

pub(super) struct ChangeReader<'a> {
    archive: &'a Archive,
    timeline: Timeline,
    /// The position up to which all changes were visited.
    pub(super) position: Position,
    prefetched: BTreeMap<String, Result<(Bytes, u64)>>,
    report: &'a dyn Fn(u64),
}

impl<'a> ChangeReader<'a> {
    /// Starts after a position. `report` gets the size of each file that was read.
    pub(super) fn new(
        archive: &'a Archive,
        timeline: &Timeline,
        position: Position,
        report: &'a dyn Fn(u64),
    ) -> Self {
        Self { archive, timeline: timeline.clone(), position, prefetched: BTreeMap::new(), report }
    }

    /// Visits the changes up to a target, or up to the end of the timeline. The changes up to
    /// `index_min` are visited even if their times are after the target.
    pub(super) fn read_until(
        &mut self,
        target: Target,
        index_min: u64,
        visit: &mut dyn FnMut(Change) -> Result<()>,
    ) -> Result<()> {
        // The end of a damaged last file is unknown, but its name shows that more was written.
        let last = self.timeline.changes.last().map_or(0, |file| file.position.index + 1);
        let end_index = self.timeline.end.index.max(last);
        let includes = |it: Position| it.index <= index_min || target.includes(it);
        let is_reached_at = |it: Position| it.index >= index_min && target.is_reached_at(it);
        while self.position.index < end_index {
            let (end, changes) = match self.read_next() {
                Err(error) if error.is_damage() && is_reached_at(self.position) => break,
                read => read.map_err(|error| error.with_last_point(self.position))?,
            };
            let visited = self.position.index;
            for change in changes.into_iter().filter(|change| change.index > visited) {
                let Change { index, revision, time_ms, .. } = change;
                let position = Position { index, revision, time_ms, digest: 0 };
                if !includes(position) {
                    return Ok(());
                }
                self.position = position;
                visit(change)?;
            }
            if !includes(end) {
                break;
            }
            self.position = end;
        }
        Ok(())
    }

    fn read_next(&mut self) -> Result<(Position, Vec<Change>)> {
        let index = self.position.index;
        let first =
            self.timeline.changes_from(index).first().filter(|it| it.position.index <= index);
        let error = match first.cloned().map(|file| self.read_file(&file)) {
            Some(Ok(read)) if read.0.index > index => return Ok(read),
            Some(Err(error)) if !error.is_damage() => return Err(error),
            Some(Err(error)) => error,
            // The end of the file before the gap is the name of the missing file.
            Some(Ok((end, _))) => self.missing_after(end),
            None => self.missing_after(self.position),
        };
        self.prefetched.clear();
        self.timeline = Timeline::list(&self.archive.bucket, &self.timeline.name)?;
        let earlier =
            self.timeline.changes.iter().rev().filter(|file| file.position.index <= index);
        let earlier = Vec::from_iter(earlier.take(MERGED_FILES_MAX).cloned());
        let mut ends = earlier.iter().zip(read_ends(&self.archive.bucket, &earlier));
        let merged = ends.rfind(|(_, end)| end.as_ref().is_ok_and(|end| end.index > index));
        merged.map_or(Err(error), |(file, _)| self.read_file(file))
    }

    fn missing_after(&self, position: Position) -> ArchiveError {
        ArchiveError::missing(&format::file_path(&self.timeline.name, CHANGES, position))
    }

    fn read_file(&mut self, file: &ArchiveFile) -> Result<(Position, Vec<Change>)> {
        if file.position.index == self.position.index
            && file.position.digest != self.position.digest
        {
            return Err(ArchiveError::damaged(&file.path, "belongs to another history"));
        }
        if !self.prefetched.contains_key(&file.path) {
            let mut bytes = file.bytes;
            let later =
                self.timeline.changes_from(file.position.index).iter().skip(1).take_while(|it| {
                    bytes += it.bytes;
                    bytes <= PREFETCHED_BYTES_MAX
                });
            let files = [file].into_iter().chain(later).take(PREFETCHED_FILES_MAX);
            let paths = Vec::from_iter(files.map(|file| file.path.clone()));
            let contents = self.archive.bucket.get_many(&paths, u64::MAX);
            self.prefetched = paths.into_iter().zip(contents).collect();
        }
        let (bytes, size) = self.prefetched.remove(&file.path).expect("it has been fetched")?;
        (self.report)(size);
        format::decode_changes(&file.path, file.position, &bytes, &self.archive.keys)
    }
}
