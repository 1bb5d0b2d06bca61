//! A member's data in the identity model, and its conversion to the inputs of the product's checks.

use std::sync::Arc;

use bytes::Bytes;
use proto::admin::repair::State;
use raft::decisions::{KnownPeers, LocalIdentity, LocalState};
use raft::log::{LogFiles, MemoryLogFiles};
use raft::{ClusterId, DataMark, Identity};
use raft_proto::peer::{HelloResponse, PeerMember};
use store::{MemberId, Revision};

pub(super) const CLUSTER_ID: u64 = 1;
pub(super) const MACHINES: usize = 4;
pub(super) const IDS: usize = 16;

/// The marks of data directories by member ID. 0 stands for no mark.
pub(super) type Marks = [u8; IDS];

/// Distinguishes the clusters that share the cluster ID. No decision of the product sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum History {
    #[default]
    Original,
    Forced,
    /// Wiped founders have started with their first flags.
    Refounded,
}

/// A member as the membership lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) id: u8,
    pub(super) mark: Option<u8>,
    pub(super) votes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct RepairRecord {
    pub(super) state: State,
    pub(super) machine: usize,
    pub(super) old_id: u8,
    pub(super) new_id: u8,
    pub(super) witnesses: [Option<u8>; MACHINES],
}

/// A log, and the state that results from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log {
    /// For each entry, the number of the leadership that wrote it.
    authors: [u8; 32],
    pub(super) length: usize,
    pub(super) last_term: u64,
    pub(super) history: History,
    /// The member at each machine's peer URL.
    pub(super) nodes: [Option<Node>; MACHINES],
    /// One bit for each removed ID.
    removed: u16,
    pub(super) repair: Option<RepairRecord>,
}

impl Log {
    pub(super) fn push(&mut self, term: u64, author: u8) {
        self.authors[self.length] = author;
        self.length += 1;
        self.last_term = term;
    }

    pub(super) fn last_author(&self) -> u8 {
        self.authors[self.length - 1]
    }

    pub(super) fn contains(&self, other: &Log) -> bool {
        self.authors[..self.length].starts_with(&other.authors[..other.length])
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u8> {
        self.nodes.iter().flatten().map(|node| node.id)
    }

    pub(super) fn quorum(&self) -> usize {
        self.nodes.iter().flatten().filter(|node| node.votes).count() / 2 + 1
    }

    pub(super) fn remove(&mut self, machine: usize) {
        if let Some(node) = self.nodes[machine].take() {
            self.removed |= 1 << node.id;
        }
    }

    pub(super) fn has_removed(&self, id: impl Into<u64>) -> bool {
        let id: u64 = id.into();
        (self.removed >> id) & 1 == 1
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Role {
    #[default]
    Follower,
    /// The member leads without a leader lease.
    Leader,
    ConfirmedLeader,
}

/// A running member and its data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) id: u8,
    pub(super) mark: u8,
    pub(super) known_peers: Marks,
    pub(super) term: u64,
    pub(super) role: Role,
    pub(super) log: Log,
    pub(super) applied: Log,
}

impl Member {
    pub(super) fn open(&self) -> OpenMember {
        let files: Arc<dyn LogFiles> = Arc::new(MemoryLogFiles::new());
        let mut known = KnownPeers::load(&files).expect("the directory is empty");
        let peers = (0..).zip(self.known_peers).filter(|(_, mark)| *mark != 0);
        known.marks.extend(peers.map(|(id, mark): (u64, u8)| (id, DataMark([mark; 16]))));
        let own = Identity {
            cluster_id: ClusterId(CLUSTER_ID),
            member_id: member_id(self.id),
            data_mark: DataMark([self.mark; 16]),
        };
        let identity = LocalIdentity::new(own, known);
        let nodes = self.log.nodes;
        identity.set_recorded_marks(Box::new(move |id| {
            let node = nodes.iter().flatten().find(|node| member_id(node.id) == id)?;
            Some(DataMark([node.mark?; 16]))
        }));
        OpenMember { data: *self, identity }
    }
}

/// A member with the product's identity checks.
pub(super) struct OpenMember {
    pub(super) data: Member,
    pub(super) identity: LocalIdentity,
}

impl OpenMember {
    pub(super) fn known_mark(&self, id: u8) -> Option<u8> {
        self.identity.known_mark(member_id(id)).map(|mark| mark.0[0])
    }

    /// Returns the marks of this member, and of the current members that it knows.
    pub(super) fn known_marks(&self) -> Marks {
        let mut marks = Marks::default();
        for id in self.data.log.ids().chain([self.data.id]) {
            marks[usize::from(id)] = self.known_mark(id).unwrap_or(0);
        }
        marks
    }

    pub(super) fn respond_to_hello(&self, caller: u8) -> HelloResponse {
        let Member { id, mark, role, log, applied, .. } = &self.data;
        let listed = |id: u8| PeerMember { member_id: id.into(), ..PeerMember::default() };
        HelloResponse {
            cluster_id: CLUSTER_ID,
            member_id: u64::from(*id),
            identity: encode_mark(*mark),
            members: log.ids().map(listed).collect(),
            asker_identity: self.known_mark(caller).map(encode_mark).unwrap_or_default(),
            leads: *role == Role::ConfirmedLeader,
            members_committed: log.nodes == applied.nodes,
            asker_was_removed: Some(applied.has_removed(caller)),
            ..HelloResponse::default()
        }
    }
}

impl LocalState for OpenMember {
    fn identity(&self) -> &LocalIdentity {
        &self.identity
    }

    fn member_ids(&self) -> Vec<u64> {
        self.data.log.ids().map(u64::from).collect()
    }

    fn has_removed(&self, member: MemberId) -> bool {
        self.data.applied.has_removed(member.0)
    }

    fn has_entries(&self) -> bool {
        self.data.log.length > 0
    }

    /// Each entry counts as a write of a key.
    fn revision(&self) -> Revision {
        Revision(1 + self.data.applied.length as i64)
    }
}

pub(super) fn member_id(id: u8) -> MemberId {
    MemberId(id.into())
}

pub(super) fn encode_mark(mark: u8) -> Bytes {
    Bytes::copy_from_slice(&[mark; 16])
}
