//! Relates the timelines of an archive to their stores, and chooses the timeline for a target.
//!
//! A store has several timelines if its archive has gaps. A restore or an empty start creates
//! another store, whose timelines have another origin.

use proto::archive::Position;

use super::timeline::{Target, Timeline};
use crate::error::{ArchiveError, Result};
use crate::time::{format_time, is_in_future};

/// The longest time for which the head of a running writer stays unchanged.
pub(crate) const ALIVE_WITHIN_MS: i64 = 120_000;
/// A restore from a snapshot file can keep the cluster ID, but raises the revision by this much.
/// *Source*: half of the `--bump-revision` in etcd's recovery guide.
const GAP_REVISIONS_MAX: i64 = 500_000_000;
/// How long the former servers of an `engram cluster` may write after a restore. They look for the
/// restored server every five seconds.
const HANDOVER_MS: i64 = 15_000;

impl Timeline {
    pub(crate) fn began_ms(&self) -> i64 {
        match self.head.began_ms {
            0 => self.start().unwrap_or(self.end).time_ms,
            began_ms => began_ms,
        }
    }

    /// Returns the time at which the store's first timeline began, which identifies the store.
    pub(crate) fn origin_ms(&self) -> i64 {
        if self.head.origin_ms == 0 { self.began_ms() } else { self.head.origin_ms }
    }

    /// Returns whether the first snapshot is not after a target. A snapshot with a time in the
    /// future was taken under a wrong clock, so the next one stands in for it.
    fn has_begun_at(&self, target: Target) -> bool {
        let plausible = || self.snapshots.iter().find(|it| !is_in_future(it.position.time_ms));
        self.start().is_some_and(|start| {
            target.includes(start)
                || is_in_future(start.time_ms)
                    && plausible().is_some_and(|it| target.includes(it.position))
        })
    }

    /// Returns whether the store of this timeline can have reached a position after a gap.
    pub(crate) fn leads_to(&self, cluster_id: u64, position: Position) -> bool {
        let gap = position.revision.saturating_sub(self.end.revision);
        self.head.cluster_id == cluster_id
            && self.end.index <= position.index
            && (0..GAP_REVISIONS_MAX).contains(&gap)
    }

    /// Returns whether two stores, or two copies of one store, wrote the timelines side by side.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let is_same_store = self.origin_ms() == other.origin_ms();
        let since_ms = if is_same_store { Self::began_ms } else { Self::origin_ms };
        let grace_ms = if is_same_store || self.head.owner.is_empty() { 0 } else { HANDOVER_MS };
        let (earlier, later) =
            if since_ms(self) <= since_ms(other) { (self, other) } else { (other, self) };
        self.name != other.name
            && since_ms(later) + grace_ms < earlier.complete_until_ms()
            && since_ms(earlier) < later.complete_until_ms()
    }

    /// Returns the later timelines of the same `engram cluster`, without those of a trial restore.
    pub fn list_successors<'a>(&self, all: &'a [Self]) -> Vec<&'a Self> {
        let related = || all.iter().filter(|it| it.head.owner == self.head.owner);
        let is_trial = |trial: &Self| {
            trial.origin_ms() != self.origin_ms()
                && related().any(|it| it.origin_ms() < trial.origin_ms() && it.overlaps(trial))
        };
        let follows = |it: &&Self| it.began_ms() > self.began_ms() && !it.overlaps(self);
        related().filter(|it| follows(it) && !is_trial(it)).collect()
    }

    /// Like [`Self::choose`], but needs the name of a timeline that may be the wrong one: it ran
    /// beside another, began with less data than another, or precedes one without a snapshot.
    pub fn choose_to_restore<'a>(
        all: &'a [Self],
        name: Option<&str>,
        target: Target,
    ) -> Result<&'a Self> {
        let best = Self::choose(all, name, target)?;
        let is_by_time = name.is_none() && matches!(target, Target::Latest | Target::Time(_));
        let has_begun = |it: &&Self| {
            let time_ms = it.start().map_or(it.began_ms(), |start| start.time_ms);
            it.name != best.name && target.includes(Position { time_ms, ..Position::default() })
        };
        let others = || all.iter().filter(|it| is_by_time && has_begun(it));
        let (name, first) = (&best.name, best.start().unwrap_or(best.end).revision);
        let doubt = if let Some(other) = others().find(|it| it.overlaps(best)) {
            format!(
                "the stores of the timelines {} and {name} ran at the same time, as in a trial \
                 restore",
                other.name
            )
        } else if let Some(ahead) = others().rfind(|it| it.end.revision > first) {
            let (other, revision) = (&ahead.name, ahead.end.revision);
            match ahead.start() {
                None => format!(
                    "{other} reaches revision {revision} but has no snapshot, so only {name} or \
                     an older timeline can be restored"
                ),
                Some(_) => format!(
                    "the timeline {name} begins at revision {first}, but {other} reaches revision \
                     {revision}, so the store may have started with empty or old data"
                ),
            }
        } else {
            return Ok(best);
        };
        Err(ArchiveError::Invalid(format!("{doubt}: choose one with --timeline")))
    }

    /// Chooses the timeline that has a target. *Errors*: none has it, or two clusters do.
    pub fn choose<'a>(all: &'a [Self], name: Option<&str>, target: Target) -> Result<&'a Self> {
        let reject = |text| Err(ArchiveError::Invalid(text));
        let named = || {
            all.iter()
                .filter(|it| name.is_none_or(|name| it.name.eq_ignore_ascii_case(name.trim())))
        };
        let Some(first) = named().find_map(Self::start) else {
            return reject(match name.filter(|_| named().count() == 0) {
                Some(name) => format!("the archive has no timeline {name:?}"),
                None => "the archive has no snapshot yet".to_owned(),
            });
        };
        let time_ms = if let Target::Time(time_ms) = target { Some(time_ms) } else { None };
        if time_ms.is_some_and(is_in_future) {
            return reject(format!("{target} is in the future"));
        }
        let begun = || named().filter(|it| it.has_begun_at(target));
        let reach = |it: &Self| match target {
            Target::Latest | Target::Time(_) => {
                it.complete_until_ms().min(time_ms.unwrap_or(i64::MAX))
            }
            Target::Revision(revision) | Target::Exact(_, revision) => {
                it.end.revision.min(revision)
            }
        };
        let Some(best) = begun().max_by_key(|it| reach(it)) else {
            let (revision, time) = (first.revision, format_time(first.time_ms));
            return reject(format!(
                "{target} is before the first point, which is revision {revision}, at {time}"
            ));
        };
        let is_rival = |it: &&Self| match target {
            _ if it.name == best.name => false,
            Target::Latest | Target::Time(_) => {
                it.overlaps(best) && reach(best) - reach(it) < ALIVE_WITHIN_MS
            }
            _ => {
                target.is_reached_at(it.end)
                    && best.start().is_some_and(|start| start.revision < it.end.revision)
            }
        };
        if let Some(rival) = begun().find(is_rival) {
            let (one, other) = (&rival.name, &best.name);
            return reject(format!(
                "the timelines {one} and {other} both have {target}: choose one with --timeline"
            ));
        }
        Ok(best)
    }
}
