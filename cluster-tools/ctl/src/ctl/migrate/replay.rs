//! Replays revisions of the source in the target, many in each call.

use std::collections::BTreeMap;

use prost::Message as _;
use proto::admin::ReplayRequest;
use proto::mvccpb::Event;
use services::admin::admin_client::AdminClient;

use super::copy::{self, OPS_BYTES_MAX, OPS_MAX};
use super::{MigrationRun, revision_of};
use crate::ToolError;
use crate::catalogue::Id;
use crate::wire::is_broken;

impl MigrationRun {
    /// Applies the events of whole revisions.
    ///
    /// *Errors*: in an exact copy, the target has reached a different revision.
    pub(super) async fn apply_events(&mut self, events: &[Event]) -> Result<(), ToolError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for revision in events.chunk_by(|one, next| revision_of(one) == revision_of(next)) {
            if self.exact && revision_of(&revision[0]) <= self.applied {
                continue;
            }
            let size: usize = revision.iter().map(Event::encoded_len).sum();
            if bytes + size > OPS_BYTES_MAX || !self.exact && batch.len() + revision.len() > OPS_MAX
            {
                self.apply_batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            batch.extend_from_slice(revision);
            bytes += size;
        }
        self.apply_batch(&batch).await
    }

    async fn apply_batch(&mut self, events: &[Event]) -> Result<(), ToolError> {
        let changes = || events.iter().filter_map(|event| event.kv.as_ref());
        for kv in changes() {
            self.leases.ensure(kv.lease).await?;
        }
        if self.exact && !events.is_empty() {
            return self.apply_exactly(events).await;
        }
        // The revisions differ anyway, so only the last change of each key is written.
        let last = BTreeMap::from_iter(changes().map(|kv| (&kv.key, kv))).into_values();
        let operations = Vec::from_iter(
            last.map(|kv| if kv.version == 0 { copy::delete(&kv.key) } else { copy::put(kv) }),
        );
        for part in operations.chunks(OPS_MAX) {
            self.to.write(part.to_vec()).await?;
        }
        Ok(())
    }

    async fn apply_exactly(&self, events: &[Event]) -> Result<(), ToolError> {
        let request = ReplayRequest { events: events.to_vec() };
        if request.encoded_len() <= OPS_BYTES_MAX + OPS_BYTES_MAX / 4 {
            match AdminClient::new(self.to.channel()).replay(request).await {
                Ok(_) => return Ok(()),
                Err(status) if is_broken(&status) => return Err(status.into()),
                // The target is etcd or an earlier release, or the user is not root.
                Err(_) => {}
            }
        }
        let changes = Vec::from_iter(events.iter().filter_map(|event| event.kv.clone()));
        for changes in changes.chunk_by(|one, next| one.mod_revision == next.mod_revision) {
            let revision = changes[0].mod_revision;
            let (is_written, reached) = self.to.link().write_revision(changes).await?;
            if !is_written || reached != revision {
                let text = format!(
                    "the target reached revision {reached} instead of {revision}: another client \
                     writes to it, or a lease has expired in it; see `import --lease-grace`"
                );
                return Err(ToolError::new(Id::OtherData, text));
            }
        }
        Ok(())
    }
}
