//! Perturbs what controllers and schedulers see of the API, in the ways of Sieve (OSDI 2022): stale
//! views, missed events and crashes between writes. Writes also fail or take effect late.
//!
//! Each process has its own `proxy`. All proxies follow one `plan`, and record the writes in one
//! `log`.
//!
//! Must not know: the workloads, or what a controller does.

pub(super) mod log;
pub(super) mod plan;
pub(crate) mod proxy;
pub(crate) mod target;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::draw::Draw;
use super::finding::Counts;
use log::{Role, WriteLog};
use plan::{WatchFault, WriteFault};
use target::Target;

/// The most revisions by which an older view lags.
const OLDER_BY_MAX: u64 = 300;

/// The state that the proxies of one round share.
#[derive(Debug)]
pub(super) struct Perturber {
    draw: Draw,
    period_length: Duration,
    state: Mutex<PerturberState>,
    log: Mutex<WriteLog>,
}

#[derive(Debug)]
struct PerturberState {
    /// The start of the first period, or `None` while nothing is perturbed.
    began: Option<Instant>,
    random: ChaCha8Rng,
    /// The highest revision in any response.
    revision: u64,
    /// The kinds of writes that each role has sent.
    kinds: BTreeSet<(Role, String)>,
    counts: BTreeMap<&'static str, u64>,
}

/// A few seconds in which the faults stay the same.
#[derive(Debug, Clone, Copy)]
struct Period {
    number: u32,
    start: Instant,
    end: Instant,
}

impl Perturber {
    /// Creates a perturber that is switched off.
    pub(super) fn new(draw: &Draw) -> Self {
        let mut random = draw.random("perturber");
        let period_length = plan::draw_millis(&mut random, 2000..5000);
        let state = PerturberState {
            began: None,
            random,
            revision: 0,
            kinds: BTreeSet::new(),
            counts: BTreeMap::new(),
        };
        Self { draw: draw.clone(), period_length, state: state.into(), log: Mutex::default() }
    }

    /// Starts or ends the faults. Writes and events that are already delayed still arrive late.
    pub(super) fn switch(&self, is_on: bool) {
        lock(&self.state).began = is_on.then(Instant::now);
    }

    /// Returns whether the faults are on.
    pub(super) fn is_on(&self) -> bool {
        lock(&self.state).began.is_some()
    }

    /// Returns the writes so far. All proxies wait while the guard exists.
    pub(super) fn log(&self) -> MutexGuard<'_, WriteLog> {
        lock(&self.log)
    }

    /// Returns the kinds of writes that the processes of a role have sent so far.
    pub(super) fn list_kinds(&self, role: Role) -> Vec<String> {
        let state = lock(&self.state);
        state.kinds.iter().filter(|(it, _)| *it == role).map(|(_, kind)| kind.clone()).collect()
    }

    /// Moves the counts of the faults that have struck into `counts`.
    pub(super) fn drain_counts(&self, counts: &Counts) {
        let struck = std::mem::take(&mut lock(&self.state).counts);
        for (name, count) in struck {
            counts.add(name, count);
        }
    }

    fn count(&self, name: &'static str) {
        *lock(&self.state).counts.entry(name).or_default() += 1;
    }

    fn find_period(&self, role: Role) -> Option<Period> {
        let began = lock(&self.state).began.filter(|_| role != Role::Nodes)?;
        let number = began.elapsed().as_millis() / self.period_length.as_millis();
        let number = u32::try_from(number).ok()?;
        let start = began + self.period_length * number;
        Some(Period { number, start, end: start + self.period_length })
    }

    fn find_watch_fault(&self, role: Role, resource: &str) -> Option<(WatchFault, Period)> {
        let period = self.find_period(role)?;
        let name = format!("{resource} of {role:?}");
        Some((plan::draw_watch_fault(&self.draw, period.number, &name)?, period))
    }

    fn draw_write_fault(&self, role: Role, target: &Target) -> Option<WriteFault> {
        let period = self.find_period(role)?;
        let mut state = lock(&self.state);
        // Leaders that kept losing their Lease would do no work to check.
        if target.is_election() && !state.random.random_ratio(1, 10) {
            return None;
        }
        plan::draw_write_fault(&self.draw, period.number, &target.kind(), &mut state.random)
    }

    fn draw_older_revision(&self, role: Role) -> Option<u64> {
        self.find_period(role).filter(|_| self.draw.is_on(plan::STALE_VIEWS))?;
        let mut state = lock(&self.state);
        let lag = state.random.random_range(1..OLDER_BY_MAX);
        state.revision.checked_sub(lag).filter(|it| *it > 0 && state.random.random_ratio(1, 8))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
