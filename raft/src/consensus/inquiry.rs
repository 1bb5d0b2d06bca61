//! The facts about other members on which repairs and the placement of the leader are based.
//!
//! Must not know: the contents of a report.

use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer::{HelloRequest, HelloResponse, Inquiry, KnownIdentity};
use store::MemberId;

use super::Consensus;
use crate::errors::PeerError;
use crate::leadership::was_heard;
use crate::peer::Lane;
use crate::types::CoreErrorCause;

impl Consensus {
    /// Requests a report from a member. The caller must set a timeout.
    ///
    /// *Errors*: the call failed, or another member has the address.
    pub async fn inquire(
        &self,
        member: MemberId,
        inquiry: Inquiry,
    ) -> Result<HelloResponse, PeerError> {
        let peer = match member == self.ids().1 {
            true => Some(self.peer_handler()),
            false => self.core.peer(member, Lane::Requests),
        };
        let peer = peer.ok_or_else(|| PeerError::Unreachable("it was removed".to_owned()))?;
        let header = Some(self.core.identity.header_to(member));
        let response = peer.hello(HelloRequest { header, inquiry: Some(inquiry) }).await?;
        match (response.cluster_id, response.member_id) == (self.ids().0.0, member.0) {
            true => Ok(response),
            false => Err(PeerError::wrong_member(MemberId(response.member_id), member)),
        }
    }

    /// Returns the data directories of this member, and of the current members that it knows.
    pub fn known_identities(&self) -> Vec<KnownIdentity> {
        let (local, members) = (&self.core.identity, self.members());
        let others = members.iter().filter(|it| it.id != local.member_id());
        let peers = others.filter_map(|it| Some(local.known_mark(it.id)?.of_member(it.id)));
        peers.chain([local.identity().data_mark.of_member(local.member_id())]).collect()
    }

    /// Returns whether a member is this leader, or has responded to it within the lease.
    pub fn is_live(&self, member: MemberId) -> bool {
        let lease = self.core.config.timing.lease();
        member == self.ids().1 || was_heard(&self.core.metrics.borrow_watched(), member.0, lease)
    }

    /// Returns whether a live member has applied the log up to `index`, with the same result as
    /// this leader.
    pub fn agrees(&self, member: MemberId, index: u64) -> bool {
        member == self.ids().1 || (self.is_live(member) && self.core.digests.agrees(member, index))
    }

    /// Returns the reason why the Raft core has stopped, if that is damaged, rolled-back or lost
    /// data.
    pub fn data_loss(&self) -> Option<String> {
        if let Some(fault) = self.core.fault.get() {
            return Some(fault.clone());
        }
        let metrics = self.core.metrics.borrow_watched();
        let cause = CoreErrorCause::of(metrics.running_state.as_ref().err()?)?;
        cause.is_damage.then(|| cause.to_string())
    }
}
