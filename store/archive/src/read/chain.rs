//! Reads the changes of a timeline in order.
//!
//! Files can overlap, and a batch vanishes when its writer has merged it.
//!
//! Invariants: a visitor gets each change once, and none is left out. A file continues the reader
//! only if it has the digest of the reader's position.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use proto::archive::{Change, Position};

use super::target::Target;
use super::timeline::{ChangesIndex, Timeline};
use super::{Archive, format1};
use crate::error::{ArchiveError, Result};
use crate::format::ChangesFile;

const PREFETCHED_FILES_MAX: usize = 64;
const PREFETCHED_BYTES_MAX: u64 = 16 << 20;

pub(super) struct ChangeReader<'a> {
    archive: &'a Archive,
    timeline: &'a Timeline,
    files: Cow<'a, ChangesIndex>,
    /// The position up to which all changes were visited.
    pub(super) position: Position,
    /// The damage that hides whether the target has more changes that raise no revision.
    pub(super) damage_after_target: Option<ArchiveError>,
    /// The indexes of the files of format 1 that were read.
    read: Vec<Range<u64>>,
    prefetched: BTreeMap<String, Result<(Bytes, u64)>>,
    report: &'a dyn Fn(u64),
}

impl<'a> ChangeReader<'a> {
    /// Starts after a position. `report` gets the size of each file that was read.
    pub(super) fn new(
        archive: &'a Archive,
        timeline: &'a Timeline,
        position: Position,
        report: &'a dyn Fn(u64),
    ) -> Self {
        let (files, prefetched) = (Cow::Borrowed(&timeline.changes), BTreeMap::new());
        Self {
            archive,
            timeline,
            files,
            position,
            damage_after_target: None,
            read: Vec::new(),
            prefetched,
            report,
        }
    }

    /// Visits the changes up to a target that is no time, or up to the end of the timeline.
    pub(super) fn read_until(
        &mut self,
        target: Target,
        visit: &mut dyn FnMut(Change) -> Result<()>,
    ) -> Result<()> {
        while self.position.index < self.timeline.end.index && may_go_on(self.position, target) {
            let (end, changes) = match self.read_next(target) {
                Err(error) if error.is_damage() && target.is_reached_at(self.position) => {
                    self.damage_after_target = Some(error);
                    break;
                }
                read => read.map_err(|error| error.with_last_point(self.position))?,
            };
            for change in changes {
                let Change { index, revision, time_ms, .. } = change;
                let position = Position { index, revision, time_ms, digest: 0 };
                if !target.includes(position) {
                    return Ok(());
                }
                self.position = position;
                visit(change)?;
            }
            if !target.includes(end) {
                break;
            }
            self.position = end;
        }
        Ok(())
    }

    fn read_next(&mut self, target: Target) -> Result<(Position, Vec<Change>)> {
        let error = match self.read_any_file(target) {
            Err(error) if error.is_damage() => error,
            read => return read,
        };
        // The batches of a damaged merged file can start before the position.
        let (storage, index) = (&self.archive.storage, self.position.index);
        let index_min = self.files.find_after(index).iter().map(|it| it.start.index).min();
        let listed = self.timeline.list_again(storage, index_min.unwrap_or(index))?;
        let mut files = listed.changes.files().to_vec();
        format1::read_ends_near(storage, &mut files, index)?;
        (self.files, self.prefetched) = (Cow::Owned(ChangesIndex::new(files)), BTreeMap::new());
        self.read_any_file(target).map_err(|again| if again.is_damage() { error } else { again })
    }

    /// Tries each file that has the next entry, and returns the first error if none can be read.
    fn read_any_file(&mut self, target: Target) -> Result<(Position, Vec<Change>)> {
        let mut files = self.files.find_after(self.position.index);
        files.retain(|it| format1::may_follow(it, &self.read));
        let mut first_error = None;
        for file in Vec::from_iter(files.into_iter().cloned()) {
            match self.read_file(&file, target) {
                Ok((end, changes)) if end.index > self.position.index => {
                    self.read.extend(file.is_format_1().then_some(file.start.index..end.index));
                    return Ok((end, changes));
                }
                // The estimate of format 1 was too high, because the next file is missing.
                Ok((end, _)) => _ = first_error.get_or_insert(self.timeline.report_gap(end)),
                // Another writer's file can be encrypted for other keys.
                Err(error @ (ArchiveError::Damaged { .. } | ArchiveError::Invalid(_))) => {
                    first_error.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        Err(first_error.unwrap_or_else(|| self.timeline.report_gap(self.position)))
    }

    fn read_file(&mut self, file: &ChangesFile, target: Target) -> Result<(Position, Vec<Change>)> {
        if !self.prefetched.contains_key(&file.path) {
            let mut bytes = file.bytes;
            let later = self.files.follow(file.end.index).take_while(|it| {
                bytes += it.bytes;
                bytes <= PREFETCHED_BYTES_MAX && may_go_on(it.start, target)
            });
            let files = [file].into_iter().chain(later).take(PREFETCHED_FILES_MAX);
            let paths = Vec::from_iter(files.map(|file| file.path.clone()));
            let contents = self.archive.storage.get_many(&paths, u64::MAX);
            self.prefetched = paths.into_iter().zip(contents).collect();
        }
        let (bytes, size) = self.prefetched.remove(&file.path).expect("it has been fetched")?;
        (self.report)(size);
        file.decode(&bytes, self.position, &self.archive.keys)
    }
}

/// Returns whether the entry after a position can be within a target.
fn may_go_on(position: Position, target: Target) -> bool {
    target.includes(Position { index: position.index.saturating_add(1), ..position })
}
