//! Decides which files the retention and the size limit no longer allow.
//!
//! Invariants: the store's newest usable snapshot stays, with all changes after it. The size limit
//! removes nothing of another store. Must not know: clocks, files.

use std::time::Duration;

/// The limits of the time for which the files of another store stay after its end.
const TRIAL_MIN: Duration = Duration::from_secs(300);
const TRIAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// A timeline that may be pruned.
#[derive(Clone, Debug)]
pub(super) struct TimelineUsage {
    /// Whether the writer's store wrote the timeline, unlike the store before a restore.
    pub(super) is_same_store: bool,
    /// The least time that has passed since the end of the timeline.
    pub(super) ended: Duration,
    /// The chains, from old to new.
    pub(super) chains: Vec<ChainUsage>,
}

/// A snapshot, and the changes up to the next one.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChainUsage {
    /// The least time that has passed since the snapshot.
    pub(super) age: Duration,
    pub(super) bytes: u64,
    /// Whether the snapshot exists, and is not known to be damaged.
    pub(super) is_usable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Keep,
    /// The files before the snapshot with this number are deleted.
    KeepFrom(usize),
    Delete,
}

impl Verdict {
    /// Returns the number of the first chain that stays.
    pub(super) fn first_kept(self) -> usize {
        match self {
            Self::Keep => 0,
            Self::KeepFrom(first) => first,
            Self::Delete => usize::MAX,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PruningPlan {
    /// A verdict for each timeline.
    pub(super) verdicts: Vec<Verdict>,
    /// Whether the size limit removes points within the retention.
    pub(super) is_limited: bool,
}

/// Plans the pruning of timelines, which are sorted from old to new. The last is the writer's.
pub(super) fn plan_pruning(
    timelines: &[TimelineUsage],
    retention: Duration,
    bytes_max: Option<u64>,
) -> PruningPlan {
    let has_snapshot = |it: &TimelineUsage| it.chains.iter().any(|chain| chain.is_usable);
    let newest = timelines.iter().rposition(|it| it.is_same_store && has_snapshot(it));
    let may_delete = |at: usize| {
        let is_replaced = newest.is_some_and(|newest| newest != at);
        at + 1 < timelines.len() && (is_replaced || !has_snapshot(&timelines[at]))
    };
    let mut verdicts = Vec::from_iter(timelines.iter().enumerate().map(|(at, timeline)| {
        // The other store may still run, or need a longer retention than a trial of its restore.
        if !timeline.is_same_store && timeline.ended < retention.clamp(TRIAL_MIN, TRIAL_MAX) {
            return Verdict::Keep;
        }
        if timeline.ended >= retention && may_delete(at) {
            return Verdict::Delete;
        }
        let expired = timeline.chains.iter().take_while(|it| it.age >= retention).enumerate();
        expired
            .filter(|it| it.1.is_usable)
            .last()
            .map_or(Verdict::Keep, |it| Verdict::KeepFrom(it.0))
    }));
    let exceeds_limit = |verdicts: &[Verdict]| {
        let own = timelines.iter().zip(verdicts).filter(|it| it.0.is_same_store);
        let kept = own.flat_map(|(timeline, it)| timeline.chains.iter().skip(it.first_kept()));
        bytes_max.is_some_and(|max| kept.map(|it| it.bytes).sum::<u64>() > max)
    };
    let mut is_limited = false;
    for (at, timeline) in timelines.iter().enumerate().filter(|it| it.1.is_same_store) {
        let usable = timeline.chains.iter().enumerate().filter(|it| it.1.is_usable);
        let cuts = usable.map(|it| Verdict::KeepFrom(it.0));
        for cut in cuts.chain(may_delete(at).then_some(Verdict::Delete)) {
            if cut.first_kept() > verdicts[at].first_kept() && exceeds_limit(&verdicts) {
                (verdicts[at], is_limited) = (cut, is_limited || has_snapshot(timeline));
            }
        }
    }
    PruningPlan { verdicts, is_limited }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Delete, Keep, KeepFrom};
    use super::*;

    /// Parses the ages of snapshots in days, and after a slash that of the end. `!` marks an
    /// unusable snapshot, and `other` another store. Each chain has one byte.
    fn parse(text: &str) -> TimelineUsage {
        let days = |text: &str| TRIAL_MAX * text.trim_matches([' ', '!']).parse().unwrap();
        let (chains, ended) = text.trim_start_matches("other").split_once('/').unwrap();
        let chains = chains.split_whitespace().map(|it| ChainUsage {
            age: days(it),
            bytes: 1,
            is_usable: !it.ends_with('!'),
        });
        let is_same_store = !text.starts_with("other");
        TimelineUsage { is_same_store, ended: days(ended), chains: chains.collect() }
    }

    fn plan(timelines: &[&str], bytes_max: Option<u64>) -> PruningPlan {
        let timelines = Vec::from_iter(timelines.iter().map(|it| parse(it)));
        plan_pruning(&timelines, 7 * TRIAL_MAX, bytes_max)
    }

    #[test]
    fn the_retention_keeps_every_point_within_it_and_the_last_chain() {
        for (case, timelines, verdicts) in [
            ("nothing has expired", &["6 3 0/0"][..], &[Keep][..]),
            ("the start of the period needs a snapshot", &["9 8 6 0/0"], &[KeepFrom(1)]),
            ("everything has expired", &["30 20/0"], &[KeepFrom(1)]),
            ("the snapshot at the start is damaged", &["10 9 8! 0/0"], &[KeepFrom(1)]),
            ("the only snapshot is damaged", &["9!/0"], &[Keep]),
            ("an age is out of order", &["9 1 8 0/0"], &[KeepFrom(0)]),
            ("a gap within the period", &["9 8 6/5", "4/0"], &[KeepFrom(1), Keep]),
            ("a gap before the period", &["20 9/8", "4/0"], &[Delete, Keep]),
            (
                "a full volume",
                &["40/35", "30 20/10", "/9", "/0"],
                &[Delete, KeepFrom(1), Delete, Keep],
            ),
            ("a trial beside a running store", &["other 30 9 8/0", "0/0"], &[Keep, Keep]),
            ("a recent restore", &["other 9 8/6", "6/0"], &[KeepFrom(1), Keep]),
            ("an old restore", &["other 9 8/7", "7/0"], &[Delete, KeepFrom(0)]),
            ("a restored store without a snapshot", &["other 30 20/9", "/0"], &[KeepFrom(1), Keep]),
        ] {
            let expected = PruningPlan { verdicts: verdicts.to_vec(), is_limited: false };
            assert_eq!(plan(timelines, None), expected, "{case}");
        }
    }

    #[test]
    fn the_size_limit_removes_the_oldest_chains_of_the_own_store_but_not_the_last() {
        for (case, timelines, bytes_max, verdicts, is_limited) in [
            ("all fits", &["3 2 1/0"][..], 3, &[Keep][..], false),
            ("expiry suffices", &["9 8 1/0"], 2, &[KeepFrom(1)], false),
            ("one chain too many", &["3 2 1/0"], 2, &[KeepFrom(1)], true),
            ("nothing fits", &["3 2 1/0"], 0, &[KeepFrom(2)], true),
            ("the newest snapshot is damaged", &["3 2 1!/0"], 0, &[KeepFrom(1)], true),
            ("a gap", &["5 4/3", "2 1/0"], 2, &[Delete, Keep], true),
            ("a full volume", &["5 4/3", "0!/2", "0!/0"], 0, &[KeepFrom(1), Delete, Keep], true),
            ("another store", &["other 5 4/3", "2 1/0"], 2, &[Keep, Keep], false),
            (
                "another store and no space",
                &["other 5 4/3", "2 1/0"],
                0,
                &[Keep, KeepFrom(1)],
                true,
            ),
        ] {
            let expected = PruningPlan { verdicts: verdicts.to_vec(), is_limited };
            assert_eq!(plan(timelines, Some(bytes_max)), expected, "{case}");
        }
    }
}
