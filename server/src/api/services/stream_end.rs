//! Detects when the server must end a stream that the client still uses: the member is stopping, or
//! there is no leader.

use http::{HeaderMap, HeaderName};
use proto::metadata;
use proto::status::EtcdError;
use tokio::sync::watch as channel;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::status::status;
use crate::member::Member;

/// The conditions under which the server ends a stream.
pub(crate) struct StreamEnd {
    stopped: channel::Receiver<bool>,
    /// Signals that the cluster has no leader. `None` if the client did not require a leader.
    leaderless: Option<channel::Receiver<bool>>,
}

impl StreamEnd {
    /// Creates the end conditions for a stream from its request metadata.
    pub(crate) fn new(member: &Member, metadata: &MetadataMap) -> Self {
        let wants = requires_leader(metadata.as_ref());
        let leaderless = wants.then(|| member.leaderless.subscribe());
        StreamEnd { stopped: member.stopped(), leaderless }
    }

    /// Waits until the stream must end, and returns the status to send. *Cancellation*: the future
    /// may be dropped and the method called again.
    pub(crate) async fn wait(&mut self) -> Status {
        let leaderless = async {
            match &mut self.leaderless {
                Some(leaderless) => drop(leaderless.wait_for(|leaderless| *leaderless).await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.stopped.wait_for(|stopped| *stopped) => status(EtcdError::Stopped),
            () = leaderless => status(EtcdError::NoLeader),
        }
    }
}

/// Returns whether the caller requires a leader, so that the call must be rejected while there is
/// none.
pub(crate) fn requires_leader(headers: &HeaderMap) -> bool {
    const REQUIRE_LEADER: HeaderName = HeaderName::from_static(metadata::REQUIRE_LEADER);
    headers
        .get(REQUIRE_LEADER)
        .is_some_and(|value| value.as_bytes() == metadata::REQUIRE_LEADER_ON.as_bytes())
}
