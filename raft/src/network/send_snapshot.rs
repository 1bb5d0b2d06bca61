//! Sends this member's state to a peer that the log cannot bring up any more.
//!
//! Invariants: no copy is made for a peer that does not answer; a transfer lasts as long as it
//! needs while bytes move. Must not know: sockets, what the files hold.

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

/// A small answer comes within this time, on a connection that may have to be made.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// How often a transfer is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

impl LaneClient {
    /// Sends the state as of `position` or later. Returns once the peer has installed it.
    ///
    /// *Errors*: the attempt must be repeated, after a pause; it then goes on where this one ended.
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
        let (peer, header) = (self.way.peer(), self.shared.identity.header_to(self.target()));
        // Order: a copy flushes and links the whole database, so the peer is asked first.
        let question = HelloRequest { header: Some(header.clone()) };
        soon(peer.hello(question)).await?;
        let copy = copies.reaching(position).await;
        let copy =
            copy.map_err(|error| PeerError::Refused(format!("cannot make a checkpoint: {error}")))?;
        let outgoing = OutgoingSnapshot::new(Arc::clone(&copy), vote, header);
        let held_bytes = soon(peer.snapshot(outgoing.offer())).await?.held_bytes;
        let transfer = peer.snapshot(outgoing.chunks(&held_bytes));
        let response = while_it_moves(&copy, transfer).await?;
        copies.release(&copy);
        Ok(response)
    }
}

async fn soon<T>(call: impl Future<Output = Result<T, PeerError>>) -> Result<T, PeerError> {
    let late = || PeerError::NoAnswer(format!("no answer within {} s", ANSWER_MAX.as_secs()));
    tokio::time::timeout(ANSWER_MAX, call).await.unwrap_or_else(|_| Err(late()))
}

/// Waits for a transfer until its copy has not been read for long: after the last piece the peer
/// still installs it.
async fn while_it_moves<T>(
    copy: &StateCopy,
    transfer: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let mut transfer = pin!(transfer);
    loop {
        if let Ok(answer) = tokio::time::timeout(LOOK_INTERVAL, &mut transfer).await {
            return answer;
        }
        if copy.idle() >= limits::PARTIAL_SNAPSHOT_KEPT {
            return Err(PeerError::NoAnswer("the peer takes nothing any more".to_owned()));
        }
    }
}
