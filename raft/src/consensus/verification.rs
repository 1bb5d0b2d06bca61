//! Reads all stored values slowly in the background, so that damage to a value that no client reads
//! is noticed. Neither a compaction nor the start of a large store reads them.

use std::sync::Arc;
use std::time::Duration;

use super::Core;
use crate::limits::VERIFIED_STATE_BYTES;

/// The size of a part, and the pause before each. They limit the reading to 20 MiB a second.
const PART_BYTES: usize = 2 << 20;
const BETWEEN_PARTS: Duration = Duration::from_millis(100);
const BETWEEN_PASSES: Duration = Duration::from_secs(3600);

/// Runs as a single task until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    let is_verified = core.reader.sizes().total_bytes < VERIFIED_STATE_BYTES;
    let mut next = (!is_verified).then(Vec::new);
    loop {
        let pause = if next.is_some() { BETWEEN_PARTS } else { BETWEEN_PASSES };
        tokio::select! {
            biased;
            () = core.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let (reader, from) = (core.reader.clone(), next.unwrap_or_default());
        let verified = core.blocking.run(move || reader.verify_part(&from, PART_BYTES));
        let Ok(verified) = verified.await else { return };
        next = verified.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the stored values");
            None
        });
    }
}
