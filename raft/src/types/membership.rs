//! Encodes a membership for the log, the store's applied state and snapshots.
//!
//! Invariant: the encoding is shared between nodes and releases, so it is protobuf, and field
//! numbers are never reused. Must not know: which members are joining or leaving.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;

use super::{Membership, PeerNode};

/// The protobuf form of a membership.
#[derive(Clone, PartialEq, prost::Message)]
struct MembershipMessage {
    /// The voter sets: normally one, and two during joint consensus.
    #[prost(message, repeated, tag = "1")]
    configs: Vec<VoterSet>,
    /// All members, including learners.
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<StoredNode>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    voter_ids: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StoredNode {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(string, repeated, tag = "2")]
    peer_urls: Vec<String>,
    /// Whether the member was added as a voter. Requires [`PENDING_VOTERS_VERSION`], because
    /// earlier releases drop this field.
    #[prost(bool, tag = "3")]
    added_as_voter: bool,
    /// The mark of the member's data directory; empty until it is recorded. Requires
    /// [`store::limits::IDENTITY_VERSION`], because earlier releases drop this field.
    #[prost(bytes = "vec", tag = "4")]
    data_mark: Vec<u8>,
}

/// The first state machine version in which a membership may contain pending voters.
///
/// The state digest covers the encoded membership, so a member that drops one of its fields would
/// appear corrupt. The version is therefore raised before the first pending voter is written.
pub(crate) const PENDING_VOTERS_VERSION: u32 = 2;

/// Returns whether a member is a pending voter: it was added as a voter but cannot vote yet,
/// because it has not started or not caught up.
pub(crate) fn is_pending(membership: &Membership, id: u64) -> bool {
    has_no_vote(membership, id, true)
}

/// Returns whether a member is a learner, which was added only to receive the log.
pub(crate) fn is_learner(membership: &Membership, id: u64) -> bool {
    has_no_vote(membership, id, false)
}

fn has_no_vote(membership: &Membership, id: u64, added_as_voter: bool) -> bool {
    let node = membership.get_node(&id);
    // This runs for every request, and `voter_ids` would allocate a set.
    node.is_some_and(|node| node.added_as_voter == added_as_voter)
        && membership.get_joint_config().iter().all(|voters| !voters.contains(&id))
}

/// Encodes a membership.
pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    let configs = membership.get_joint_config().iter();
    let nodes = membership.nodes();
    let message = MembershipMessage {
        configs: configs
            .map(|voters| VoterSet { voter_ids: voters.iter().copied().collect() })
            .collect(),
        nodes: nodes
            .map(|(id, node)| StoredNode {
                id: *id,
                peer_urls: node.peer_urls.clone(),
                added_as_voter: node.added_as_voter,
                data_mark: node.data_mark.map(Vec::from).unwrap_or_default(),
            })
            .collect(),
    };
    Bytes::from(message.encode_to_vec())
}

/// Reads what [`encode_membership`] wrote. `None` if the bytes are invalid, or a voter has no node.
pub(crate) fn decode_membership(bytes: &Bytes) -> Option<Membership> {
    let message = MembershipMessage::decode(bytes.clone()).ok()?;
    let nodes: BTreeMap<u64, PeerNode> = message
        .nodes
        .into_iter()
        .map(|node| {
            let StoredNode { id, peer_urls, added_as_voter, data_mark } = node;
            let data_mark = match data_mark.is_empty() {
                true => None,
                false => Some(data_mark.try_into().ok()?),
            };
            Some((id, PeerNode { peer_urls, added_as_voter, data_mark }))
        })
        .collect::<Option<_>>()?;
    let configs: Vec<BTreeSet<u64>> =
        message.configs.into_iter().map(|config| config.voter_ids.into_iter().collect()).collect();
    Membership::new(configs, nodes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(url: &str) -> PeerNode {
        PeerNode { peer_urls: vec![url.to_owned()], ..PeerNode::default() }
    }

    #[test]
    fn membership_encoding_is_stable() {
        let nodes = BTreeMap::from([(1, node("http://a")), (2, node("http://b"))]);
        let membership = Membership::new(vec![BTreeSet::from([1])], nodes).expect("valid");
        let bytes = encode_membership(&membership);
        let golden =
            b"\x0a\x03\x0a\x01\x01\x12\x0c\x08\x01\x12\x08http://a\x12\x0c\x08\x02\x12\x08http://b";
        assert_eq!(&bytes[..], golden);
        assert_eq!(decode_membership(&bytes), Some(membership));
    }

    #[test]
    fn encoding_of_a_data_mark_is_stable() {
        let marked = PeerNode { data_mark: Some(*b"0123456789abcdef"), ..node("http://a") };
        let nodes = BTreeMap::from([(1, marked)]);
        let membership = Membership::new(vec![BTreeSet::from([1])], nodes).expect("valid");
        let bytes = encode_membership(&membership);
        let golden =
            b"\x0a\x03\x0a\x01\x01\x12\x1e\x08\x01\x12\x08http://a\x22\x100123456789abcdef";
        assert_eq!(&bytes[..], golden);
        assert_eq!(decode_membership(&bytes), Some(membership));
        let short_mark = Bytes::from_static(b"\x0a\x03\x0a\x01\x01\x12\x05\x08\x01\x22\x010");
        assert_eq!(decode_membership(&short_mark), None);
    }

    #[test]
    fn added_voter_is_pending_until_it_joins_the_voter_set() {
        let added = PeerNode { added_as_voter: true, ..node("http://b") };
        let nodes = BTreeMap::from([(1, node("http://a")), (2, added), (3, node("http://c"))]);
        let membership = |voters: &[u64]| {
            let voters = voters.iter().copied().collect();
            let given = Membership::new(vec![voters], nodes.clone()).expect("valid");
            let read = decode_membership(&encode_membership(&given)).expect("it was encoded");
            assert_eq!(read, given);
            read
        };
        let pending = |voters| [1, 2, 3].map(|id| is_pending(&membership(voters), id));
        assert_eq!(pending(&[1]), [false, true, false]);
        assert_eq!(pending(&[1, 2]), [false; 3]);
    }

    #[test]
    fn invalid_membership_encoding_is_rejected() {
        assert_eq!(decode_membership(&Bytes::from_static(b"\xff")), None);
        let voter_without_node = Bytes::from_static(b"\x0a\x03\x0a\x01\x01");
        assert_eq!(decode_membership(&voter_without_node), None);
    }
}
