//! Finds the point that a time names, also where a wrong clock has put the times out of order.
//!
//! The log index orders a timeline, and its times usually agree. If they do not, the first change
//! after a time can be followed by changes that were made before that time.

use proto::archive::Position;

use super::Archive;
use super::timeline::{ArchiveFile, Target, Timeline, read_ends};
use crate::error::{ArchiveError, Result};
use crate::format;
use crate::time::{format_time, is_in_future};

/// How far the clocks of members may differ before their times count as out of order.
const TOLERANCE_MS: i64 = 1000;

impl Archive {
    /// Returns the log index of the last point that is not after a time. A reader must get that
    /// far, whichever times it meets. Returns 0 for other kinds of targets.
    ///
    /// *Errors*: the timeline passes the time twice, and neither passage is known to be wrong.
    pub(super) fn resolve_time(
        &self,
        timeline: &Timeline,
        target: Target,
        notes: &mut Vec<String>,
    ) -> Result<u64> {
        let Target::Time(time_ms) = target else { return Ok(0) };
        let points = self.sample_times(timeline, time_ms)?;
        let Some(at) = points.iter().rposition(|it| it.time_ms <= time_ms) else {
            return Ok(0);
        };
        let (earlier, last, later) = (&points[..at], points[at], &points[at + 1..]);
        let is_rival = |it: &Position| {
            it.time_ms.saturating_sub(time_ms) > TOLERANCE_MS && !is_in_future(it.time_ms)
        };
        if let Some(rival) = earlier.iter().position(is_rival)
            && let first = points[rival.saturating_sub(1)].revision
            && first != last.revision
        {
            return Err(ArchiveError::Invalid(format!(
                "a clock was wrong, so {target} can mean revision {first} or revision {}: choose \
                 a revision instead",
                last.revision
            )));
        }
        if let Some(next) = later.first()
            && (is_in_future(next.time_ms)
                || later.iter().any(|it| next.time_ms.saturating_sub(it.time_ms) > TOLERANCE_MS))
        {
            notes.push(format!(
                "a clock was wrong after revision {}, so writes before {target} may be missing; \
                 the next point has the time {}",
                last.revision,
                format_time(next.time_ms)
            ));
        }
        Ok(last.index)
    }

    /// Returns positions with their times in the order of the log: those of the snapshots, of the
    /// ends of files, and of all changes in the files that can pass `time_ms`. The list begins at
    /// the last snapshot that is before that time by both orders.
    fn sample_times(&self, timeline: &Timeline, time_ms: i64) -> Result<Vec<Position>> {
        let mut points = Vec::from_iter(timeline.expected_snapshots().iter().map(|it| it.position));
        let passed = points.iter().take_while(|it| it.time_ms <= time_ms).enumerate();
        let begin = passed.max_by_key(|(_, it)| it.time_ms).map_or(0, |(at, _)| at);
        points.drain(..begin);
        let Some(&start) = points.first() else { return Ok(points) };
        // A snapshot is taken some time after its last change, so a later time says nothing.
        points.retain(|it| it.time_ms <= time_ms || *it == start);
        let files = timeline.changes_from(start.index);
        let (mut before_ms, mut has_passed) = (start.time_ms, false);
        for (file, end) in files.iter().zip(read_ends(&self.bucket, files)) {
            let Some(end) = ignore_unreadable(end)? else { continue };
            let passes = before_ms <= time_ms && time_ms < end.time_ms;
            // A clock that is only a little ahead can be corrected within the next file.
            if passes || has_passed || end.time_ms < before_ms {
                let changes = ignore_unreadable(self.read_times(file))?;
                points.extend(changes.into_iter().flatten().filter(|it| it.index > start.index));
            }
            points.extend(Some(end).filter(|it| it.index > start.index));
            (before_ms, has_passed) = (end.time_ms, passes);
        }
        points.sort_by_key(|it| (it.index, it.revision, it.time_ms));
        Ok(points)
    }

    fn read_times(&self, file: &ArchiveFile) -> Result<Vec<Position>> {
        let bytes = self.bucket.get(&file.path)?;
        let (_, changes) = format::decode_changes(&file.path, file.position, &bytes, &self.keys)?;
        Ok(Vec::from_iter(changes.iter().map(|it| Position {
            index: it.index,
            revision: it.revision,
            time_ms: it.time_ms,
            digest: 0,
        })))
    }
}

/// Skips a file that is damaged or has another key. The restore reports the file if it needs it.
fn ignore_unreadable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(ArchiveError::Damaged { .. } | ArchiveError::Invalid(_)) => Ok(None),
        result => result.map(Some),
    }
}
