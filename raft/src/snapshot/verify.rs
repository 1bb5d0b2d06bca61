//! Verifies a received snapshot before the Raft core learns of it.
//!
//! The checksums of a transfer show only that the files equal the sender's. A failed install stops
//! the member after its state has been replaced, so all checks of an install run here first.
//!
//! Must not know: connections, openraft's core.

use store::StorageError;
use store::engine::{CheckpointFile, CheckpointSink};

use super::state_copies::meta_of;
use crate::errors::PeerError;
use crate::types::SnapshotMeta;

/// Reads every row of a received snapshot, and checks that it is at the announced position.
///
/// *Errors*: [`PeerError::Damaged`] if the fault may be the sender's. The member's state is
/// unchanged in any case.
pub(super) fn verify_received(
    sink: &mut dyn CheckpointSink,
    files: &[CheckpointFile],
    announced: &SnapshotMeta,
) -> Result<(), PeerError> {
    check_contents(sink, files, announced).map_err(|error| {
        tracing::warn!(%error, "rejected a snapshot; this member keeps its state");
        match error {
            StorageError::Damaged(_) | StorageError::Received(_) | StorageError::Engine(_) => {
                PeerError::Damaged(error.to_string())
            }
            StorageError::File { .. }
            | StorageError::Unsupported(_)
            | StorageError::Injected(_) => {
                PeerError::Rejected(format!("cannot verify a snapshot: {error}"))
            }
        }
    })
}

fn check_contents(
    sink: &mut dyn CheckpointSink,
    files: &[CheckpointFile],
    announced: &SnapshotMeta,
) -> Result<(), StorageError> {
    let applied = store::verify_state(sink.open(files)?)?;
    let found = meta_of(applied).map_err(|error| StorageError::Received(error.to_string()))?;
    if found.last_log_id != announced.last_log_id {
        return Err(StorageError::Received(format!(
            "the state is at {:?} instead of {:?}",
            found.last_log_id, announced.last_log_id
        )));
    }
    Ok(())
}
