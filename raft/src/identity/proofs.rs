//! Decides whether a peer's message proves that this member was removed, or has lost its data.
//!
//! Must not know: how a message arrives, or how the member stops.

use raft_proto::peer::{HelloResponse, PeerHeader};
use store::{MemberId, Revision};

use super::local::{LocalIdentity, Recognition};

/// The revision of a store to which no key was ever written.
const EMPTY_REVISION: i64 = 1;

/// The local state against which a member checks the claims of its peers.
pub trait LocalState {
    /// Returns the member's identity.
    fn identity(&self) -> &LocalIdentity;
    /// Returns the IDs in the newest membership, committed or not.
    fn member_ids(&self) -> Vec<u64>;
    /// Returns whether an applied entry has removed `member`.
    fn has_removed(&self, member: MemberId) -> bool;
    /// Returns whether the member has logged or applied any entry.
    fn has_entries(&self) -> bool;
    /// Returns the revision of the store.
    fn revision(&self) -> Revision;
}

/// Returns whether a response proves that this member was removed from its cluster.
pub fn proves_removal(local: &impl LocalState, response: &HelloResponse) -> bool {
    let own = local.identity().member_id().0;
    let is_missing = response.members.iter().all(|member| member.member_id != own);
    if !(response.leads && response.members_committed && is_missing) {
        return false;
    }
    // A founder that was wiped or rolled back also leads a cluster with this ID and without this
    // member, so the member list is not enough.
    match (local.identity().recognize(response), response.asker_was_removed) {
        _ if !is_own_cluster(local, response) => false,
        (_, Some(true)) => true,
        // Compat: release 0.3.0 does not name removed members.
        (Recognition::Known, None) => true,
        // The entry that added this member may have been overwritten. It has nothing to lose.
        _ => !local.has_entries(),
    }
}

/// Returns whether a response comes from this member's cluster, as far as it knows.
///
/// `--force-new-cluster` leaves two clusters with one ID. If each has removed the members of the
/// other, each can report such a removal, also through members that it has added since. Only a
/// member that both lists name shows that the responder continues this member's cluster.
pub(crate) fn is_own_cluster(local: &impl LocalState, response: &HelloResponse) -> bool {
    let identity = local.identity();
    let ids = local.member_ids();
    let has_shared_member = response.members.iter().any(|it| ids.contains(&it.member_id));
    // A member that is still catching up has a list from before its own addition.
    let is_listed = ids.contains(&identity.member_id().0);
    (has_shared_member || !is_listed) && identity.recognize(response) != Recognition::Foreign
}

/// Returns whether this member has applied the removal of `member`.
pub fn is_former_member(local: &impl LocalState, member: MemberId) -> bool {
    local.has_removed(member) && !local.member_ids().contains(&member.0)
}

/// Returns whether a call proves that the cluster knows this member with another data directory.
pub fn proves_superseded(local: &impl LocalState, header: &PeerHeader) -> bool {
    local.identity().is_for_other_directory(header)
        && (header.from_leader || local.revision().0 <= EMPTY_REVISION)
}
