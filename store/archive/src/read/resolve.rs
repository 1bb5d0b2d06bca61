//! Turns a time into a log position, also where a wrong clock has put the times out of order.
//!
//! The log index orders a timeline, and its times usually agree. If they do not, the first change
//! after a time can be followed by changes that were made before that time.
//!
//! Invariant: no other part of a restore compares the time of a change or a snapshot.

use std::borrow::Cow;
use std::ops::Range;

use proto::archive::{Change, Position};

use super::chain::ChangeReader;
use super::target::Target;
use super::timeline::{ChangesIndex, Timeline};
use super::{Archive, format1};
use crate::error::{ArchiveError, Result};
use crate::time::{format_time, is_in_future};

/// How far the clocks of members may differ before their times count as out of order.
pub(super) const TOLERANCE_MS: i64 = 1000;

/// A target that is no time.
pub(super) struct ResolvedTarget {
    pub(super) target: Target,
    /// The reason why the changes after the target cannot be read, if the time may include them.
    obstacle: Option<ArchiveError>,
}

impl ResolvedTarget {
    /// Fails if the point that a reader has reached may not be the point that the time names.
    pub(super) fn confirm(self, reached: Position) -> Result<()> {
        self.obstacle.map_or(Ok(()), |error| Err(error.with_last_point(reached)))
    }
}

/// The times of a timeline, in the order of the log.
#[derive(Default)]
struct TimeSamples {
    points: Vec<Position>,
    /// The indexes after which the times are unknown, each with the reason.
    gaps: Vec<(Range<u64>, ArchiveError)>,
}

impl Archive {
    /// Replaces a time with the last point that is not after it, and leaves other targets alone.
    ///
    /// *Errors*: the timeline passes the time twice, and neither passage is the likely one.
    pub(super) fn resolve(
        &self,
        timeline: &Timeline,
        target: Target,
        notes: &mut Vec<String>,
    ) -> Result<ResolvedTarget> {
        let Target::Time(time_ms) = target else {
            return Ok(ResolvedTarget { target, obstacle: None });
        };
        let TimeSamples { points, gaps } = self.sample_times(timeline, time_ms)?;
        let (point, warning) = choose_point(&points, timeline.head.began_ms, time_ms)?;
        notes.extend(warning);
        let gap =
            gaps.into_iter().find(|it| it.0.contains(&point.index) && point.time_ms < time_ms);
        let target = Target::Exact(point.index, point.revision);
        Ok(ResolvedTarget { target, obstacle: gap.map(|it| it.1) })
    }

    /// Returns the times of all changes in the files that pass `time_ms`, and of the ends of
    /// others.
    fn sample_times(&self, timeline: &Timeline, time_ms: i64) -> Result<TimeSamples> {
        let mut samples = TimeSamples::default();
        let Some((start, files)) = self.list_times(timeline, time_ms)? else { return Ok(samples) };
        let mut at = start;
        samples.points.push(start);
        while at.index < timeline.end.index {
            let file = files.find_after(at.index).first().copied();
            let next = file.map(|it| it.end).or(files.find_next_start(at.index));
            let end = next.unwrap_or(timeline.end);
            let [earliest, latest] = file.and_then(|it| it.times).unwrap_or([i64::MIN, i64::MAX]);
            // The first file after the time shows whether its clock was ahead.
            let follows_time = samples.points.last().is_some_and(|it| it.time_ms <= time_ms);
            if latest <= time_ms {
                samples.points.extend([Position { time_ms: latest, ..end }, end]);
            } else if earliest > time_ms && !follows_time {
                samples.points.push(Position { time_ms: earliest, ..end });
            } else if let Some(gap) = self.read_times(timeline, [at, end], &mut samples.points)? {
                if earliest > time_ms {
                    samples.points.push(Position { time_ms: earliest, ..end });
                } else {
                    samples.gaps.push(gap);
                }
            }
            at = end;
        }
        // Only a snapshot shows the time after a gap.
        let is_after_gap = |it: &Position| samples.gaps.iter().any(|gap| gap.0.start < it.index);
        let snapshots = timeline.snapshots.iter().map(|it| it.position);
        let known = snapshots.filter(|it| it.time_ms <= time_ms && is_after_gap(it));
        let others = known.chain(timeline.list_idle_points());
        samples.points.extend(others.filter(|it| it.index >= start.index));
        samples.points.sort_by_key(|it| it.index);
        Ok(samples)
    }

    /// Returns the snapshot at which the search begins, and the files after it with their times.
    /// Format 1 needs a request for each file, so it is searched only from a late snapshot.
    fn list_times<'a>(
        &self,
        timeline: &'a Timeline,
        time_ms: i64,
    ) -> Result<Option<(Position, Cow<'a, ChangesIndex>)>> {
        let Some(first) = timeline.start() else { return Ok(None) };
        if timeline.changes.files().iter().all(|it| it.times.is_some()) {
            return Ok(Some((first, Cow::Borrowed(&timeline.changes))));
        }
        let start = timeline.find_snapshot_before(time_ms).unwrap_or(first);
        let mut files = timeline.changes.files().to_vec();
        files.retain(|it| it.end.index > start.index);
        format1::read_ends(&self.storage, &mut files)?;
        Ok(Some((start, Cow::Owned(ChangesIndex::new(files)))))
    }

    /// Adds the changes between two positions to `points`, and returns the gap that stops it, if
    /// any.
    fn read_times(
        &self,
        timeline: &Timeline,
        [start, end]: [Position; 2],
        points: &mut Vec<Position>,
    ) -> Result<Option<(Range<u64>, ArchiveError)>> {
        let mut reader = ChangeReader::new(self, timeline, start, &drop);
        let read = reader.read_until(Target::Exact(end.index, i64::MAX), &mut |change| {
            let Change { index, revision, time_ms, .. } = change;
            points.push(Position { index, revision, time_ms, digest: 0 });
            Ok(())
        });
        points.extend(Some(reader.position).filter(|it| it.index > start.index));
        match read {
            Err(error @ (ArchiveError::Damaged { .. } | ArchiveError::Invalid(_))) => {
                Ok(Some((reader.position.index..end.index, error)))
            }
            read => read.map(|()| None),
        }
    }
}

impl Timeline {
    /// Returns the last snapshot that is before a time, both by its time and by its position.
    pub(super) fn find_snapshot_before(&self, time_ms: i64) -> Option<Position> {
        let all = self.snapshots.iter().map(|it| it.position);
        all.take_while(|it| it.time_ms <= time_ms).max_by_key(|it| it.time_ms)
    }
}

/// Returns the point that a time names, with a warning if a clock was wrong near it. No point of
/// the timeline was really made before `began_ms`.
fn choose_point(
    points: &[Position],
    began_ms: i64,
    time_ms: i64,
) -> Result<(Position, Option<String>)> {
    let (time, is_passed) = (format_time(time_ms), |it: &Position| it.time_ms <= time_ms);
    let Some(at) = points.iter().rposition(is_passed) else {
        return Err(ArchiveError::Invalid(format!("the archive has no snapshot before {time}")));
    };
    let (earlier, last, later) = (&points[..at], points[at], &points[at + 1..]);
    let exceeds =
        |one_ms: i64, other: &Position| one_ms.saturating_sub(other.time_ms) > TOLERANCE_MS;
    let contradicts_last = |it_ms: i64| exceeds(it_ms, &last) && !is_in_future(it_ms);
    if let Some(rival) =
        earlier.iter().position(|it| !is_passed(it) && contradicts_last(it.time_ms))
        && let first = earlier[..rival].iter().rfind(|it| is_passed(it)).unwrap_or(&points[0])
        && first.revision != last.revision
    {
        let doubt = format!(
            "a clock was wrong, so {time} can mean revision {} or revision {}",
            first.revision, last.revision
        );
        // A clock that was behind jumps over the time when it is corrected, and writes none near
        // it.
        let is_closer = is_passed(first)
            && first.time_ms > last.time_ms
            && later.first().is_none_or(|next| next.time_ms >= earlier[rival].time_ms);
        return match is_closer {
            true => Ok((*first, Some(format!("{doubt}; the first is closer to it, and was used")))),
            false => Err(ArchiveError::Invalid(format!("{doubt}: choose a revision instead"))),
        };
    }
    let revision = last.revision;
    let was_ahead = |next: &&Position| {
        is_in_future(next.time_ms) || later.iter().any(|it| exceeds(next.time_ms, it))
    };
    let warning = if let Some(next) = later.first().filter(was_ahead) {
        Some(format!(
            "a clock was wrong after revision {revision}, so writes before {time} may be missing; \
             the next point has the time {}",
            format_time(next.time_ms)
        ))
    } else {
        let was_behind =
            earlier.iter().map(|it| it.time_ms).chain([began_ms]).any(contradicts_last);
        was_behind.then(|| {
            format!("a clock was wrong at revision {revision}, so it may have writes after {time}")
        })
    };
    Ok((last, warning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_are_out_of_order_cause_a_warning_or_a_rejection() {
        const FUTURE: i64 = 1 << 37;
        for (case, times_s, time_s, expected) in [
            ("a steady clock", &[10, 20, 30][..], 25, "2"),
            ("a time past the end", &[10, 20], 25, "2"),
            ("a time before the start", &[10, 20], 5, "rejected"),
            ("a skew within the tolerance", &[10, 21, 20, 30], 20, "3"),
            ("a time before a clock was behind", &[10, 20, 30, 1, 40], 25, "2 with a warning"),
            ("a time at which it was behind", &[10, 20, 1, 40], 30, "3 with a warning"),
            ("a time after that", &[10, 20, 1, 40, 50], 45, "4"),
            ("a clock that was behind from the start", &[1, 2, 40], 30, "2 with a warning"),
            ("a time at which it was ahead", &[10, 90, 30], 20, "1 with a warning"),
            ("a time after that", &[10, 90, 30, 50], 40, "rejected"),
            ("a time after a clock in the future", &[10, FUTURE, 30, 50], 40, "3"),
            ("a time before the first snapshot's", &[10, 1, 40], 5, "rejected"),
        ] {
            let points = Vec::from_iter((1..).zip(times_s).map(|(revision, time_s)| Position {
                revision,
                time_ms: time_s * 1000,
                ..Position::default()
            }));
            let found = match choose_point(&points, 10_000, time_s * 1000) {
                Ok((point, None)) => point.revision.to_string(),
                Ok((point, Some(_))) => format!("{} with a warning", point.revision),
                Err(_) => "rejected".to_owned(),
            };
            assert_eq!(found, expected, "{case}");
        }
    }
}
