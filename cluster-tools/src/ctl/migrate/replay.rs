//! Replays one revision of the source in the target, as one transaction.

use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;

use super::{MigrationRun, copy, revision_of};
use crate::ToolError;
use crate::catalogue::Id;

/// Applies the events of one revision in order.
///
/// *Errors*: the revision changed more keys than the target accepts in one transaction; or, in an
/// exact copy, the target reached a different revision.
pub(super) async fn apply_revision(
    migration: &mut MigrationRun,
    events: &[Event],
) -> Result<(), ToolError> {
    let Some(revision) = events.first().map(revision_of) else { return Ok(()) };
    if migration.exact && revision <= migration.applied {
        return Ok(());
    }
    let mut ops = Vec::with_capacity(events.len());
    for event in events {
        let Some(kv) = &event.kv else { continue };
        match event.r#type == EventType::Delete as i32 {
            true => ops.push(copy::delete(&kv.key)),
            false => {
                migration.leases.ensure(kv.lease, &migration.from, &migration.to).await?;
                ops.push(copy::put(kv));
            }
        }
    }
    let changes = ops.len();
    if !migration.exact {
        // The revisions differ anyway, so a large revision is split into several transactions.
        for part in ops.chunks(copy::OPS_MAX) {
            migration.to.write(part.to_vec()).await?;
        }
        migration.applied = migration.applied.max(revision);
        return Ok(());
    }
    let written = migration.to.write(ops).await.map_err(|error| match error {
        ToolError::Rpc(status) if status.message().contains("too many operations") => {
            let text = format!(
                "revision {revision} of the source changed {changes} keys at once. Start the \
                 target's members with --max-txn-ops {changes} or more, and run this again"
            );
            ToolError::new(Id::TooLarge, text)
        }
        other => other,
    })?;
    if written != revision {
        let text = format!(
            "the target reached revision {written} instead of {revision}: another client \
             writes to it"
        );
        return Err(ToolError::new(Id::OtherData, text));
    }
    migration.applied = migration.applied.max(revision);
    Ok(())
}
