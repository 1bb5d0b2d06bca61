//! Sends a snapshot of this member's state to a peer that can no longer catch up from the log.
//!
//! Invariants: no checkpoint is created for a peer that does not respond; a transfer has no
//! deadline as long as it makes progress; a peer's claim that a snapshot is damaged has no effect
//! but a verification of that snapshot. Must not know: sockets, the contents of the files.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use raft_proto::peer::{HelloRequest, SnapshotResponse};

use super::LaneClient;
use crate::errors::PeerError;
use crate::limits;
use crate::peer::Lane;
use crate::snapshot::state_copies::{StateCopies, StateCopy};
use crate::snapshot::{OutgoingSnapshot, offer_of_size};
use crate::types::{RaftLogId, Vote};

/// The timeout for a small RPC, including the time needed to connect.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a snapshot transfer is checked for progress.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The lowest expected speed at which a peer verifies and installs a snapshot. *Units*: bytes per
/// second.
const INSTALL_SPEED_MIN: u64 = 10 << 20;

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
        let (peer, header) = (&self.peer, self.shared.identity.header_to(self.target()));
        // Order: check first that the peer responds, because creating a checkpoint flushes and
        // hard-links the whole database.
        let request = HelloRequest { header: Some(header.clone()), inquiry: None };
        with_response_timeout(peer.hello(request)).await?;
        // A flush also draws on this member's reserve, so a peer that is short of space must first
        // accept the size.
        let budget = self.shared.space.follower_budget(self.target().0, RESPONSE_TIMEOUT);
        if budget.is_some_and(|it| it.growth_bytes == 0) && copies.cached_meta().is_none() {
            let offer = offer_of_size(copies.estimate_bytes(), vote, header.clone());
            with_response_timeout(peer.snapshot(offer)).await?;
        }
        let copy = copies.get_or_create(position).await;
        let copy = copy
            .map_err(|error| PeerError::Rejected(format!("cannot create a checkpoint: {error}")))?;
        verify_if_requested(copies, &copy).await?;
        let outgoing = OutgoingSnapshot::new(Arc::clone(&copy), vote, header);
        let offered = with_response_timeout(peer.snapshot(outgoing.offer())).await;
        // A peer without disk space may reject offers for days, and a checkpoint keeps this member
        // from freeing any of its files.
        if matches!(offered, Err(PeerError::Rejected(_))) {
            copies.release(&copy);
        }
        let held_bytes = offered?.held_bytes;
        let chunk_bytes = self.shared.limits.snapshot_chunk_bytes;
        let transfer = peer.snapshot(outgoing.chunks(&held_bytes, chunk_bytes));
        let response = await_with_idle_timeout(&copy, transfer).await;
        if matches!(response, Err(PeerError::Damaged(_))) {
            copy.request_verification();
        }
        match response {
            Ok(_) => copies.release(&copy),
            // Verify now and not after the backoff, so that a sound member can take over soon.
            Err(_) => verify_if_requested(copies, &copy).await?,
        }
        response
    }
}

async fn verify_if_requested(copies: &StateCopies, copy: &Arc<StateCopy>) -> Result<(), PeerError> {
    let verified = copies.verify_if_requested(copy).await;
    verified.map_err(|error| PeerError::Rejected(format!("cannot send this checkpoint: {error}")))
}

async fn with_response_timeout<T>(
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let late =
        || PeerError::NoResponse(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()));
    tokio::time::timeout(RESPONSE_TIMEOUT, call).await.unwrap_or_else(|_| Err(late()))
}

/// Waits for a transfer, and fails once its checkpoint has not been read for a long time. The
/// timeout is long because the peer still has to verify and install the snapshot after the last
/// chunk.
async fn await_with_idle_timeout<T>(
    copy: &StateCopy,
    transfer: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let bytes: u64 = copy.files().files().iter().map(|file| file.bytes).sum();
    let idle_max = limits::PARTIAL_SNAPSHOT_KEPT + Duration::from_secs(bytes / INSTALL_SPEED_MIN);
    let mut transfer = pin!(transfer);
    loop {
        if let Ok(response) = tokio::time::timeout(POLL_INTERVAL, &mut transfer).await {
            return response;
        }
        if copy.idle() >= idle_max {
            return Err(PeerError::NoResponse("the snapshot transfer has stalled".to_owned()));
        }
    }
}
