//! Reads all stored values and log entries slowly in the background, so that damage is noticed
//! before a client or a follower needs them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::{Consensus, Core};
use crate::log::ReadFailure;

/// The size of a part, and the pause before each. They limit the reading to 20 MiB a second.
const PART_BYTES: usize = 2 << 20;
const BETWEEN_PARTS: Duration = Duration::from_millis(100);
const BETWEEN_SEGMENTS: Duration = Duration::from_millis(800);

impl Consensus {
    /// Verifies the member's files until it stops, with this pause after each complete check.
    pub async fn verify_files(self, pause: Duration) {
        let core = &self.core;
        let verify = async {
            // A small state was verified when it was opened.
            if core.reader.sizes().total_bytes < core.config.pipeline.verified_state_bytes {
                sleep(pause).await;
            }
            loop {
                verify_state(core).await;
                verify_log(core).await;
                sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            () = core.stopped() => {}
            () = verify => {}
        }
    }
}

async fn verify_state(core: &Core) {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        sleep(BETWEEN_PARTS).await;
        let reader = core.reader.clone();
        let verified = core.blocking.run(move || reader.verify_part(&from, PART_BYTES));
        next = verified.await.unwrap_or(Ok(None)).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the stored values");
            None
        });
    }
}

async fn verify_log(core: &Core) {
    let Err(error) = read_log_directory(core).await else { return };
    tracing::error!(%error, "cannot read the Raft log");
    if ReadFailure::of(&error) == ReadFailure::Damage {
        core.reader.record_damage(error.to_string());
    }
}

async fn read_log_directory(core: &Core) -> io::Result<()> {
    let identity = Arc::clone(&core.identity);
    core.blocking.run(move || identity.verify_files()).await??;
    let mut next = Some(u64::MAX);
    while let Some(before) = next {
        let log = Arc::clone(&core.log);
        next = core.blocking.run(move || log.verify_segment(before)).await??;
        sleep(BETWEEN_SEGMENTS).await;
    }
    Ok(())
}
