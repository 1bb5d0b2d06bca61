//! Orders the timelines of an archive, and chooses the timeline for a target.
//!
//! The first writer of a timeline records how far the other timelines had come. One of them
//! precedes the new timeline if it has not gone on since. Otherwise the two ran side by side, as
//! after a trial restore, and only the operator can choose between them.

use proto::archive::{Position, Predecessor};

use super::format1;
use super::resolve::TOLERANCE_MS;
use super::target::Target;
use super::timeline::Timeline;
use crate::error::{ArchiveError, Result};
use crate::time::{format_time, is_in_future};

/// For how long a former leader may write after a gap, if its timeline could also be a copy's.
const KEPT_OVERLAP_MS: u64 = 300_000;

impl Timeline {
    /// Returns the records that this timeline has of another.
    pub(crate) fn list_records_of(&self, other: &Self) -> impl Iterator<Item = &Predecessor> {
        let name = other.last_folder().name.timeline();
        self.head.predecessors.iter().filter(move |it| it.timeline == name)
    }

    /// Returns the record of an earlier timeline, unless that timeline has gone on since.
    pub(crate) fn find_predecessor(&self, earlier: &Self) -> Option<&Predecessor> {
        self.list_records_of(earlier).find(|seen| {
            let overlap_ms = earlier.head.uptime_ms.saturating_sub(seen.uptime_ms);
            let has_stopped = match (seen.is_same_store, seen.is_kept) {
                (true, false) => true,
                (true, true) => overlap_ms <= KEPT_OVERLAP_MS,
                (false, _) => overlap_ms == 0,
            };
            earlier.name != self.name && earlier.end.index <= seen.index_max && has_stopped
        })
    }

    /// Returns whether this timeline had ended when another began.
    pub(crate) fn precedes(&self, later: &Self) -> bool {
        if later.head.start.is_some() {
            return later.find_predecessor(self).is_some();
        }
        let follows_gap = self.leads_to(later.head.cluster_id, later.start().unwrap_or(later.end))
            && self.head.began_ms <= later.head.began_ms;
        self.name != later.name
            && self.find_predecessor(later).is_none()
            && (follows_gap
                || format1::ended_before(&self.head, self.complete_until_ms(), &later.head))
    }

    /// Returns whether the store of this timeline can have reached a position after a gap.
    pub(crate) fn leads_to(&self, cluster_id: u64, position: Position) -> bool {
        self.head.cluster_id == cluster_id
            && self.end.index < position.index
            && self.end.revision <= position.revision
    }

    pub(super) fn ran_beside(&self, other: &Self) -> bool {
        self.name != other.name && !self.precedes(other) && !other.precedes(self)
    }

    /// Returns the later timelines of the same `engram cluster`, without those of a trial restore.
    pub fn list_successors<'a>(&self, all: &'a [Self]) -> Vec<&'a Self> {
        let related = || all.iter().filter(|it| it.head.owner == self.head.owner);
        let is_trial_of = |trial: &Self, original: &Self| {
            let began_later = original.head.origin_ms == self.head.origin_ms
                || trial.list_records_of(original).next().is_some();
            trial.head.origin_ms != self.head.origin_ms && began_later && trial.ran_beside(original)
        };
        let is_trial = |it: &Self| related().any(|original| is_trial_of(it, original));
        related().filter(|it| self.precedes(it) && !is_trial(it)).collect()
    }

    /// Like [`Self::choose`], but needs the name of a timeline that may be the wrong one: it began
    /// with less data than another has, or precedes one without a snapshot.
    pub fn choose_to_restore<'a>(
        all: &'a [Self],
        name: Option<&str>,
        target: Target,
    ) -> Result<&'a Self> {
        if name.is_none() {
            all.iter().try_for_each(|it| it.check_parent(all, target))?;
        }
        let best = Self::choose(all, name, target)?;
        if name.is_some() || !matches!(target, Target::Latest | Target::Time(_)) {
            return Ok(best);
        }
        let (name, first) = (&best.name, best.start().unwrap_or(best.end).revision);
        // A folder's number is higher than all that its writer has seen.
        let number = best.last_folder().name.number;
        let is_later =
            |it: &Self| best.precedes(it) || it.list_folders().all(|it| it.name.number > number);
        let is_ahead = |it: &&Self| match it.start() {
            Some(_) => it.has_begun_at(target) && it.end.revision > first,
            None => {
                let began = Position { time_ms: it.head.began_ms, ..Position::default() };
                // A change of users or limits raises no revision.
                let has_changes = is_later(it) && !it.changes.files().is_empty();
                target.includes(began) && (it.end.revision > best.end.revision || has_changes)
            }
        };
        let Some(ahead) = all.iter().filter(|it| it.name != best.name).rfind(is_ahead) else {
            return Ok(best);
        };
        let (other, revision) = (&ahead.name, ahead.end.revision);
        Err(request_choice(&match ahead.start() {
            None => format!(
                "{other} reaches revision {revision} but has no snapshot, so only {name} or an \
                 older timeline can be restored"
            ),
            Some(_) => format!(
                "the timeline {name} begins at revision {first}, but {other} reaches revision \
                 {revision}, so the store may have started with empty or old data"
            ),
        }))
    }

    /// Rejects a target that needs the missing folder before this timeline.
    fn check_parent(&self, all: &[Self], target: Target) -> Result<()> {
        let Some((folder, last)) = &self.lost_parent else { return Ok(()) };
        let mut later = all.iter().filter(|it| it.name == self.name || self.precedes(it));
        let is_before = !target.includes(*last) || target.is_reached_at(*last);
        match is_before || later.any(|it| it.has_snapshot_for(target)) {
            true => Ok(()),
            false => Err(ArchiveError::missing(folder).with_last_point(*last)),
        }
    }

    /// Chooses the timeline that has a target. `name` can also be that of one of its folders.
    ///
    /// *Errors*: no timeline has the target, or several do.
    pub fn choose<'a>(all: &'a [Self], name: Option<&str>, target: Target) -> Result<&'a Self> {
        let reject = |text| Err(ArchiveError::Invalid(text));
        let named = name.map_or_else(|| all.iter().collect(), |name| select(all, name.trim()));
        let Some(first) = named.iter().find_map(|it| it.start()) else {
            return reject(match name.filter(|_| named.is_empty()) {
                Some(name) => format!("the archive has no timeline {name:?}"),
                None => "the archive has no snapshot yet".to_owned(),
            });
        };
        if matches!(target, Target::Time(time_ms) if is_in_future(time_ms)) {
            return reject(format!("{target} is in the future"));
        }
        let begun = || named.iter().copied().filter(|it| it.has_begun_at(target));
        let best = match target {
            Target::Latest | Target::Time(_) => begun().next_back(),
            Target::Revision(revision) | Target::Exact(_, revision) => {
                begun().max_by_key(|it| it.end.revision.min(revision))
            }
        };
        let Some(best) = best else {
            named.iter().try_for_each(|it| it.check_parent(&[], target))?;
            let (revision, time) = (first.revision, format_time(first.time_ms));
            return reject(format!(
                "{target} is before the first point, which is revision {revision}, at {time}"
            ));
        };
        let mut others = begun().filter(|it| it.name != best.name);
        others
            .find_map(|it| it.describe_rivalry(best, target))
            .map_or(Ok(best), |doubt| Err(request_choice(&doubt)))
    }

    /// Returns the reason why a target may mean this timeline instead of `best`.
    fn describe_rivalry(&self, best: &Self, target: Target) -> Option<String> {
        let names = format!("the timelines {} and {}", self.name, best.name);
        let has_target = match target {
            Target::Latest | Target::Time(_) if !self.precedes(best) => {
                return Some(match best.lost_parent.as_ref().filter(|it| it.1 == self.end) {
                    Some((folder, _)) => format!("{folder} is missing between {names}"),
                    None => {
                        format!("the stores of {names} ran at the same time, as in a trial restore")
                    }
                });
            }
            Target::Latest => false,
            // Either clock was wrong, unless the time of the earlier timeline has still not come.
            Target::Time(time_ms) => {
                let is_later = |it: i64| it.saturating_sub(time_ms) > TOLERANCE_MS;
                let files = self.changes.files().iter().map(|it| it.end.time_ms);
                files.chain([self.complete_until_ms()]).any(|it| is_later(it) && !is_in_future(it))
            }
            Target::Revision(_) | Target::Exact(..) => {
                let has_more = best.start().is_some_and(|it| it.revision < self.end.revision);
                target.is_reached_at(self.end) && has_more
            }
        };
        has_target.then(|| format!("{names} both have {target}"))
    }

    /// Returns whether the timeline has a point that is not after a target. The time of its first
    /// snapshot can be wrong, so any time counts.
    fn has_begun_at(&self, target: Target) -> bool {
        // After a missing folder, a head can name a snapshot of the part before that folder.
        let is_usable = self.lost_parent.is_none() || self.has_snapshot_for(target);
        let Some(start) = self.start().filter(|_| is_usable) else { return false };
        let Target::Time(time_ms) = target else { return target.includes(start) };
        let later = self.changes.files().iter().filter(|it| it.start.index >= start.index);
        let times = later.filter_map(|it| it.times).map(|[earliest, _]| earliest);
        times.chain(self.snapshots.iter().map(|it| it.position.time_ms)).any(|it| it <= time_ms)
    }
}

/// Returns the timeline with a name, or else those that have a folder with that name.
fn select<'a>(all: &'a [Timeline], name: &str) -> Vec<&'a Timeline> {
    if let Some(timeline) = all.iter().find(|it| it.name.eq_ignore_ascii_case(name)) {
        return vec![timeline];
    }
    let has_name = |timeline: &&Timeline| {
        let mut names = timeline.list_folders().flat_map(|it| [&*it.name.path, it.name.timeline()]);
        names.any(|it| it.eq_ignore_ascii_case(name))
    };
    all.iter().filter(has_name).collect()
}

fn request_choice(doubt: &str) -> ArchiveError {
    ArchiveError::Invalid(format!("{doubt}: choose one with --timeline"))
}
