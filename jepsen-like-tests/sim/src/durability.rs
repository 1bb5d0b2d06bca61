//! The disks of all members, and checks of the data that would survive a power loss.
//!
//! Invariants checked: an entry that a member applies would survive on a majority, and a vote that
//! a member grants would survive on that member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use parking_lot::Mutex;
use raft::log::{LogReport, MemoryLogFiles, RecordKind, SyncTime, inspect_files, voted_term};
use raft_proto::peer::RepairContacts;
use store::LogId;
use store::engine::MemoryEngines;

/// The storage of a member, which outlives its processes.
#[derive(Default)]
pub(crate) struct DurableDisk {
    /// The log directory. A crash replaces it, so that writes from the dead process have no effect.
    pub(crate) files: Mutex<MemoryLogFiles>,
    /// The in-memory storage engines that hold the member's state, one for each generation.
    pub(crate) engines: MemoryEngines,
    /// The current duration of a log sync, which a slow-disk fault increases.
    pub(crate) sync_takes: SyncTime,
    /// The duration of a log sync while the disk is healthy.
    pub(crate) sync_usually_takes: Mutex<Duration>,
    /// The logs that were lost or set aside. Their entries were durable when they were
    /// acknowledged.
    former_logs: Mutex<Vec<MemoryLogFiles>>,
    pub(crate) is_damaged: AtomicBool,
    pub(crate) has_diverged: AtomicBool,
    pub(crate) contacts: Mutex<Option<RepairContacts>>,
    /// The IDs for which a repair has set data aside.
    pub(crate) repaired_ids: Mutex<BTreeSet<u64>>,
}

impl DurableDisk {
    /// Replaces the log and the state by empty ones.
    pub(crate) fn wipe(&self) {
        self.former_logs.lock().push(std::mem::take(&mut *self.files.lock()));
        self.engines.wipe();
        self.is_damaged.store(false, Ordering::Relaxed);
        self.has_diverged.store(false, Ordering::Relaxed);
    }

    /// Returns the log directory for a new process. The late tasks of an earlier process, which may
    /// have failed to start, keep a copy of their own.
    pub(crate) fn take_over_log(&self) -> MemoryLogFiles {
        let mut files = self.files.lock();
        *files = files.fork(|| true);
        files.clone()
    }

    /// Sets the normal and the current duration of a sync.
    pub(crate) fn set_usual(&self, sync_takes: Duration) {
        *self.sync_usually_takes.lock() = sync_takes;
        self.sync_takes.set(sync_takes);
    }

    /// Restores the disk's normal speed.
    pub(crate) fn recover(&self) {
        self.sync_takes.set(*self.sync_usually_takes.lock());
    }
}

/// The simulated disks of all members, indexed by member slot.
pub(crate) struct Disks(pub(crate) Vec<DurableDisk>);

impl Disks {
    pub(crate) fn new(members: usize) -> Self {
        Self((0..members).map(|_| DurableDisk::default()).collect())
    }

    /// Checks that the log entry would survive on a majority of the voters if all members lost
    /// power now, and with it all unsynced sectors.
    ///
    /// `voters` is the number of voters known to the member that applied the entry. The quorum may
    /// have been based on one fewer, because a voter may have been added since or a removed voter
    /// may still be counted.
    pub(crate) fn check(&self, log_id: LogId, voters: usize) -> Result<()> {
        let mut holders = 0;
        for (member, disk) in self.0.iter().enumerate() {
            let left = disk.files.lock().fork(|| false);
            let held = holds(&left, log_id);
            let held =
                held.map_err(|error| anyhow!("a power cut would ruin m{member}'s log: {error}"))?;
            let was_held =
                disk.former_logs.lock().iter().any(|it| holds(it, log_id).unwrap_or(false));
            holders += usize::from(held || was_held);
        }
        if holders <= voters.saturating_sub(1) / 2 {
            bail!("entry {log_id} was applied but is durable on {holders} members");
        }
        Ok(())
    }

    /// Checks that the member's vote in `term` would survive if the member lost power now.
    pub(crate) fn check_vote(&self, member: usize, term: u64) -> Result<()> {
        let left = self.0[member].files.lock().fork(|| false);
        let known = voted_term(&left);
        let known = known.map_err(|error| anyhow!("a power cut would ruin its log: {error}"))?;
        match known >= Some(term) {
            true => Ok(()),
            false => Err(anyhow!("voted in term {term}; a power cut would leave {known:?}")),
        }
    }
}

fn holds(files: &MemoryLogFiles, log_id: LogId) -> Result<bool> {
    // Log files number their entries from 0, while `LogId` starts at 1.
    let index = log_id.index - 1;
    let (report, terms) = read_entry_terms(files)?;
    let purged = report.purged.is_some_and(|purged| purged.index >= index);
    Ok(purged || terms.get(&index) == Some(&log_id.term))
}

/// Recovers a log, and returns its summary and the term of each entry by its index.
pub(crate) fn read_entry_terms(files: &MemoryLogFiles) -> Result<(LogReport, BTreeMap<u64, u64>)> {
    let mut terms = BTreeMap::new();
    let report = inspect_files(files, |record| {
        if record.kind == RecordKind::Entry
            && let Some(position) = record.position
        {
            terms.insert(position.index, position.term);
        }
    });
    let report = report?;
    let _truncated = terms.split_off(&report.entries.end);
    let terms = terms.split_off(&report.entries.start);
    Ok((report, terms))
}
