//! Applies the entries from the end of etcd's log to an imported store, as entries of Engram's own
//! log.
//!
//! Invariants: the same history produces the same state and digest on every member that is created
//! from it; a command that etcd rejected is rejected again and changes nothing.

use raft_proto::log::Batch;
use store::{LogId, ResponseMode, StorageError, Store};

use super::etcd_log::UnappliedEntries;
use super::line;
use crate::ToolError;

/// The maximum number of commands per Engram log entry. Each command is at most 1.5 MiB, unless
/// etcd's flags raised that limit.
const COMMANDS_MAX: usize = 64;

/// Applies the entries that the imported database lacks, starting after the log ID `applied`.
/// *Durability*: the state is durable on return.
pub(super) fn replay(
    mut store: Store,
    applied: LogId,
    later: &UnappliedEntries,
) -> Result<Store, ToolError> {
    let damaged = |error: StorageError| ToolError::Damaged(error.to_string());
    let mut log_id = applied;
    for commands in later.commands.chunks(COMMANDS_MAX) {
        log_id.index += 1;
        let state_machine_version = store.reader().state_machine_version();
        let batch = Batch { state_machine_version, commands: commands.to_vec() };
        store.apply(log_id, &batch, ResponseMode::Skip).map_err(damaged)?;
    }
    store.flush().map_err(damaged)?;
    Ok(store)
}

impl UnappliedEntries {
    /// Prints which log entries were replayed and which were skipped.
    pub(super) fn print_remarks(&self) -> Result<(), ToolError> {
        self.remarks().iter().try_for_each(|remark| line(format_args!("{remark}")))
    }

    /// Returns one message each about the replayed entries, a torn write and the skipped entries,
    /// if there are any.
    pub(super) fn remarks(&self) -> Vec<String> {
        let (after, until) = self.index_range;
        let applied = (until > after).then(|| {
            let (first, commands) = (after + 1, self.commands.len());
            format!(
                "etcd's database was behind its log: entries {first}..{until} applied, {commands} \
                 commands"
            )
        });
        let torn = self.torn.as_ref().map(|torn| {
            format!(
                "the log's last write, in {} at {}, is torn: it was never acknowledged, and is \
                 dropped",
                torn.file, torn.offset
            )
        });
        let skipped = (self.skipped > 0).then(|| {
            format!(
                "{} entries after {until} are skipped: this member's log does not show whether \
                 they were committed. Another member's directory may have them as committed",
                self.skipped
            )
        });
        [applied, torn, skipped].into_iter().flatten().collect()
    }
}
