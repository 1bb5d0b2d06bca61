//! Tries power cuts on copies of a running process's log, between the steps of the log and between
//! its changes to the directory. A run has few real crashes, and they rarely hit these moments.
//!
//! Invariants checked: whichever unsynced sectors survive, the log can be recovered, has no gap
//! after its purged position, and holds the entry that it records as committed.

use std::sync::Arc;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use raft::log::MemoryLogFiles;

use crate::durability::{Disks, read_entry_terms};
use crate::random::Dice;
use crate::world::SimWorld;

/// The checker of one process's log.
pub(crate) struct PowerCuts {
    world: Arc<SimWorld>,
    disks: Arc<Disks>,
    member: usize,
    /// The number of entries that the process had applied at its start, while it runs.
    applied_at_start: Mutex<Option<u64>>,
    dice: Mutex<Dice>,
}

impl PowerCuts {
    pub(crate) fn new(
        world: &Arc<SimWorld>,
        disks: &Arc<Disks>,
        member: usize,
        start: u64,
    ) -> Self {
        Self {
            world: Arc::clone(world),
            disks: Arc::clone(disks),
            member,
            applied_at_start: Mutex::default(),
            dice: Mutex::new(world.dice(&format!("power cuts of m{member}.{start}"))),
        }
    }

    pub(crate) fn start(&self, applied_index: u64) {
        *self.applied_at_start.lock() = Some(applied_index);
    }

    pub(crate) fn stop(&self) {
        *self.applied_at_start.lock() = None;
    }

    /// Tries a power cut with a probability of `per_mille` in 1000.
    pub(crate) fn sample(&self, per_mille: u32) {
        let mut dice = self.dice.lock();
        let applied = self.applied_at_start.lock().filter(|_| dice.chance(per_mille));
        let Some(applied) = applied else { return };
        let kept_per_mille = *dice.pick(&[0, 500, 1000, 1000]);
        let left = self.disks.0[self.member].files.lock().fork(|| dice.chance(kept_per_mille));
        let source = format!("a power cut would ruin m{}'s log", self.member);
        self.world.check(source, check_log(&left, applied));
    }
}

fn check_log(files: &MemoryLogFiles, applied_at_start: u64) -> Result<()> {
    let (report, terms) = read_entry_terms(files)?;
    ensure!(report.missing.is_none(), "entries are missing: {report:?}");
    // A start drops a log that conflicts with the state, including its committed entries.
    let first = report.purged.map_or(0, |purged| purged.index + 1).max(applied_at_start);
    if let Some(committed) = report.committed.filter(|committed| committed.index >= first) {
        let is_held = terms.get(&committed.index) == Some(&committed.term);
        ensure!(is_held, "it lacks the entry that it records as committed: {report:?}");
    }
    Ok(())
}
