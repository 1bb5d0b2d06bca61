//! The end of a history applied: as entries of our own log, by the store itself.
//!
//! Invariants: the same history makes the same state and digest on every member that is made of it;
//! what etcd refused is refused again and changes nothing.

use proto::log::Batch;
use store::{AnswerMode, LogId, StorageError, Store};

use super::etcd_log::LaterEntries;
use super::line;
use crate::ToolError;

/// Commands of one entry of ours. One has 1.5 MiB unless etcd's flags say otherwise.
const COMMANDS_MAX: usize = 64;

/// Applies what came later, after the entry that counts as applied. *Durability*: on return.
pub(super) fn replay(
    mut store: Store,
    applied: LogId,
    later: &LaterEntries,
) -> Result<Store, ToolError> {
    let damaged = |error: StorageError| ToolError::Damaged(error.to_string());
    let mut log_id = applied;
    for commands in later.commands.chunks(COMMANDS_MAX) {
        log_id.index += 1;
        let state_machine_version = store.reader().state_machine_version();
        let batch = Batch { state_machine_version, commands: commands.to_vec() };
        store.apply(log_id, &batch, AnswerMode::Skip).map_err(damaged)?;
    }
    store.flush().map_err(damaged)?;
    Ok(store)
}

impl LaterEntries {
    /// Reports which log entries were replayed and which were skipped.
    pub(super) fn tell(&self) -> Result<(), ToolError> {
        self.remarks().iter().try_for_each(|remark| line(format_args!("{remark}")))
    }

    /// The same, a line each.
    pub(super) fn remarks(&self) -> Vec<String> {
        let (after, until) = self.between;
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
        let given_up = (self.given_up > 0).then(|| {
            format!(
                "{} entries after {until} are left out: this member alone does not know whether \
                 they were committed. The directory of another member may have them as such",
                self.given_up
            )
        });
        [applied, torn, given_up].into_iter().flatten().collect()
    }
}
