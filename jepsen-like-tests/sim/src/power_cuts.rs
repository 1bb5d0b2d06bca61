//! Tries power cuts on copies of a running process's files: between the steps of the log, between
//! its changes to the directory, and between the writes of the state. A run has few real crashes,
//! and they rarely hit these moments.
//!
//! Invariants checked: whichever unsynced sectors survive, the log can be recovered, has no gap
//! after its purged position, and holds the entry that it records as committed. After any write,
//! the state opens with the contents that the process serves.

use std::ops::ControlFlow;
use std::sync::Arc;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use proto::etcdserverpb::RangeRequest;
use raft::log::MemoryLogFiles;
use store::engine::{Direction, Engine, Memory, Space, WriteBatch};
use store::{ReadError, Reader, Revision, Store, StoreOptions};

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

/// Opens a copy of the engine as it is now, and compares it with the state that is in use.
pub(crate) fn check_state(engine: &dyn Engine, live: &Reader) -> Result<()> {
    let mut rows = WriteBatch::new();
    for space in Space::ALL {
        engine.scan(space, &[], None, Direction::Ascending, &mut |name, value| {
            rows.put(space, name.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    let copy = Memory::new();
    copy.write(rows)?;
    let opened = Store::open(Arc::new(copy), StoreOptions::default())?.reader();
    let served = match describe_state(live) {
        // The next write discards the copy of a standby, which can no longer be read.
        Err(ReadError::Compacted { .. }) => return Ok(()),
        served => served?,
    };
    // The engine of a snapshot is written before it is in use.
    if opened.applied() == live.applied() {
        let difference = describe_state(&opened)?.into_iter().zip(served).find(|it| it.0 != it.1);
        ensure!(difference.is_none(), "it opens with the first instead of {difference:?}");
    }
    Ok(())
}

fn describe_state(reader: &Reader) -> Result<[String; 6], ReadError> {
    let (key, range_end) = (vec![0].into(), vec![0].into());
    let all =
        reader.range(&RangeRequest { key, range_end, keys_only: true, ..Default::default() })?;
    Ok([
        format!("{:?}", Vec::from_iter(all.kvs.iter().map(|kv| kv.decode().ok()))),
        format!("{:?}", reader.hash_kv(Revision(0))?),
        format!("{:?}", reader.digest_at_applied()),
        format!("{:?}", reader.leases()),
        format!("{:?}", reader.alarms()),
        format!("{:?}", (reader.auth_enabled(), reader.auth_revision())),
    ])
}
