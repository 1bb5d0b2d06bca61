//! Sends a snapshot of this member's state to a peer that can no longer catch up from the log.
//!
//! Invariants: no checkpoint is created for a peer that does not respond; a transfer has no
//! deadline as long as it makes progress. Must not know: sockets, the contents of the files.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use proto::peer::{HelloRequest, SnapshotResponse};

use super::LaneClient;
use crate::errors::PeerError;
use crate::limits;
use crate::peer::Lane;
use crate::snapshot::OutgoingSnapshot;
use crate::snapshot::state_copies::{StateCopies, StateCopy};
use crate::types::{RaftLogId, Vote};

/// The timeout for a small RPC, including the time needed to connect.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a snapshot transfer is checked for progress.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

impl LaneClient {
    /// Sends the state as of `position` or later. Returns once the peer has installed it.
    ///
    /// *Errors*: the caller must retry after a backoff; the retry resumes where this attempt
    /// stopped.
    pub(crate) async fn send_snapshot(
        &self,
        copies: &StateCopies,
        position: Option<RaftLogId>,
        vote: Vote,
    ) -> Result<SnapshotResponse, PeerError> {
        let sent = self.try_to_send(copies, position, vote).await;
        self.report(Lane::Snapshot, sent.as_ref().err());
        sent
    }

    async fn try_to_send(
        &self,
        copies: &StateCopies,
        position: Option<RaftLogId>,
        vote: Vote,
    ) -> Result<SnapshotResponse, PeerError> {
        let (peer, header) = (self.route.peer(), self.shared.identity.header_to(self.target()));
        // Order: check first that the peer responds, because creating a checkpoint flushes and
        // hard-links the whole database.
        let request = HelloRequest { header: Some(header.clone()), inquiry: None };
        with_response_timeout(peer.hello(request)).await?;
        let copy = copies.get_or_create(position).await;
        let copy = copy
            .map_err(|error| PeerError::Rejected(format!("cannot create a checkpoint: {error}")))?;
        let outgoing = OutgoingSnapshot::new(Arc::clone(&copy), vote, header);
        let held_bytes = with_response_timeout(peer.snapshot(outgoing.offer())).await?.held_bytes;
        let transfer = peer.snapshot(outgoing.chunks(&held_bytes));
        let response = await_with_idle_timeout(&copy, transfer).await?;
        copies.release(&copy);
        Ok(response)
    }
}

async fn with_response_timeout<T>(
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let late =
        || PeerError::NoResponse(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()));
    tokio::time::timeout(RESPONSE_TIMEOUT, call).await.unwrap_or_else(|_| Err(late()))
}

/// Waits for a transfer, and fails once its checkpoint has not been read for a long time. The
/// timeout is long because the peer still has to install the snapshot after the last chunk.
async fn await_with_idle_timeout<T>(
    copy: &StateCopy,
    transfer: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let mut transfer = pin!(transfer);
    loop {
        if let Ok(response) = tokio::time::timeout(POLL_INTERVAL, &mut transfer).await {
            return response;
        }
        if copy.idle() >= limits::PARTIAL_SNAPSHOT_KEPT {
            return Err(PeerError::NoResponse("the snapshot transfer has stalled".to_owned()));
        }
    }
}
