//! Adds this member's identity to outgoing calls, and checks the identity of incoming calls.
//!
//! Invariants: a call is accepted only if it is for this cluster and this member; a peer is
//! accepted only with the data directory that the membership records for it or, until then, with
//! which it was first seen. A wiped peer that computes the same ID therefore cannot vote a second
//! time.
//!
//! Must not know: how a call arrives.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_proto::peer::{HelloResponse, PeerHeader};
use store::MemberId;

use super::{DataMark, IDENTITY_FILE, Identity};
use crate::errors::{PeerError, StartError};
use crate::limits;
use crate::log::LogFiles;

/// The name of the file in the log directory that stores the marks of the peers that were seen
/// before the membership had their marks.
const KNOWN_PEERS_FILE: &str = "known-peers";

/// The name of the file in the log directory that keeps a member from starting once its cluster has
/// rejected the directory. It holds the ID of the member that did so.
const SUPERSEDED_FILE: &str = "superseded";

const KNOWN_PEERS_MAGIC: [u8; 4] = *b"EGKP";
const KNOWN_PEERS_VERSION: u8 = 1;
/// The size of one record in the known-peers file: the member ID followed by the data directory
/// mark.
const KNOWN_PEER_BYTES: usize = 24;

/// The data directories under which peers were seen, kept in a file.
pub struct KnownPeers {
    /// The mark of each peer, by member ID.
    pub marks: BTreeMap<u64, DataMark>,
    files: Arc<dyn LogFiles>,
}

impl KnownPeers {
    /// Loads the known-peers file. A missing file means that no peer has been seen yet.
    pub fn load(files: &Arc<dyn LogFiles>) -> Result<Self, StartError> {
        let marks = match files.read_file(KNOWN_PEERS_FILE)? {
            None => BTreeMap::new(),
            Some(bytes) => decode_marks(&bytes).ok_or_else(|| {
                StartError::Identity(format!("file {KNOWN_PEERS_FILE:?} is damaged"))
            })?,
        };
        Ok(Self { marks, files: Arc::clone(files) })
    }
}

/// Encodes the known-peers file: `EGKP`, version, each member's ID (big endian) and mark, then a
/// CRC-32C (little endian).
fn encode_marks(marks: &BTreeMap<u64, DataMark>) -> Vec<u8> {
    let mut bytes = KNOWN_PEERS_MAGIC.to_vec();
    bytes.push(KNOWN_PEERS_VERSION);
    for (member, mark) in marks {
        bytes.extend(member.to_be_bytes());
        bytes.extend(mark.0);
    }
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode_marks(bytes: &[u8]) -> Option<BTreeMap<u64, DataMark>> {
    let (content, checksum) = bytes.split_last_chunk::<4>()?;
    if crc32c::crc32c(content).to_le_bytes() != *checksum {
        return None;
    }
    let rows = content.strip_prefix(&KNOWN_PEERS_MAGIC)?.strip_prefix(&[KNOWN_PEERS_VERSION])?;
    let (rows, []) = rows.as_chunks() else { return None };
    let row = |row: &[u8; KNOWN_PEER_BYTES]| {
        let (member, mark) = row.split_first_chunk::<8>()?;
        Some((u64::from_be_bytes(*member), DataMark(mark.try_into().ok()?)))
    };
    rows.iter().map(row).collect()
}

/// Rejects a start from a data directory that the cluster has rejected before.
pub(crate) fn check_not_superseded(files: &dyn LogFiles) -> Result<(), StartError> {
    let Some(witness) = files.read_file(SUPERSEDED_FILE)? else { return Ok(()) };
    Err(StartError::Identity(format!(
        "member {} knows this member with another data directory: check --data-dir; if the data is \
         lost, replace the member with `engram ctl member replace`. To use this directory anyway, \
         stop the members of the old cluster, and delete the file {SUPERSEDED_FILE:?} in {}",
        String::from_utf8_lossy(&witness).trim(),
        files.describe()
    )))
}

/// Returns the mark that the membership records for a member.
pub(crate) type RecordedMarks = Box<dyn Fn(MemberId) -> Option<DataMark> + Send + Sync>;

/// The result of checking the data directories in a `Hello` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recognition {
    /// It belongs to another cluster, or is known with another directory.
    Foreign,
    /// At least one of the two knows the other with its present directory.
    Known,
    /// Neither knows the other's present directory.
    Unknown,
}

/// This member's identity, and the known data directory marks of its peers.
pub struct LocalIdentity {
    identity: Identity,
    recorded: OnceLock<RecordedMarks>,
    known: Mutex<BTreeMap<u64, DataMark>>,
    /// The log directory, locked while the known-peers file is written. The separate lock keeps
    /// readers from waiting for the disk.
    files: Mutex<Arc<dyn LogFiles>>,
}

impl LocalIdentity {
    /// Creates an identity that knows no marks from the membership yet.
    pub fn new(identity: Identity, known: KnownPeers) -> Self {
        Self {
            identity,
            recorded: OnceLock::new(),
            known: Mutex::new(known.marks),
            files: Mutex::new(known.files),
        }
    }

    /// Sets the source of the membership's marks. Later calls change nothing.
    pub fn set_recorded_marks(&self, recorded: RecordedMarks) {
        drop(self.recorded.set(recorded));
    }

    /// Records that `witness` knows this member with another data directory, so that the member
    /// does not start again. *Durability*: on return.
    pub(crate) fn record_superseded(&self, witness: MemberId) -> io::Result<()> {
        self.files.lock().write_file(SUPERSEDED_FILE, format!("{witness}\n").as_bytes())
    }

    pub(crate) fn member_id(&self) -> MemberId {
        self.identity.member_id
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Checks that the next start could read the identity and the known peers.
    pub(crate) fn verify_files(&self) -> io::Result<()> {
        let files = self.files.lock();
        let damaged = if files
            .read_file(IDENTITY_FILE)?
            .is_none_or(|it| Identity::decode(&it).is_err())
        {
            IDENTITY_FILE
        } else if files.read_file(KNOWN_PEERS_FILE)?.is_some_and(|it| decode_marks(&it).is_none()) {
            KNOWN_PEERS_FILE
        } else {
            return Ok(());
        };
        let text = format!("file {damaged:?} in {} is missing or damaged", files.describe());
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    }

    /// Returns the mark of the only data directory that may act as `member`, if it is known.
    pub fn known_mark(&self, member: MemberId) -> Option<DataMark> {
        if member == self.identity.member_id {
            return Some(self.identity.data_mark);
        }
        let recorded = self.recorded.get().and_then(|recorded| recorded(member));
        recorded.or_else(|| self.known.lock().get(&member.0).copied())
    }

    /// Compares the data directories in a response with those that this member knows.
    pub(crate) fn recognize(&self, response: &HelloResponse) -> Recognition {
        let responder = self.known_mark(MemberId(response.member_id));
        let responder = responder.map(|mark| response.identity[..] == mark.0);
        if response.cluster_id != self.identity.cluster_id.0 || responder == Some(false) {
            Recognition::Foreign
        } else if responder.is_some() || response.asker_identity[..] == self.identity.data_mark.0 {
            Recognition::Known
        } else {
            Recognition::Unknown
        }
    }

    /// Returns whether a call is for this member with another data directory, and comes from a
    /// member whose own directory is not known to be wrong.
    pub(crate) fn is_for_other_directory(&self, header: &PeerHeader) -> bool {
        let Identity { cluster_id, member_id, data_mark } = self.identity;
        let from = MemberId(header.from_member_id);
        <[u8; 16]>::try_from(&header.to_identity[..]).is_ok_and(|mark| mark != data_mark.0)
            && (header.cluster_id, header.to_member_id) == (cluster_id.0, member_id.0)
            && self.known_mark(from).is_none_or(|mark| header.from_identity[..] == mark.0)
    }

    /// Builds the header of a call to `member`. The header includes the target's data directory
    /// mark, if known, because a wiped member must not participate under its old ID, either as
    /// caller or as callee.
    pub fn header_to(&self, member: MemberId) -> PeerHeader {
        let to = self.known_mark(member);
        PeerHeader {
            cluster_id: self.identity.cluster_id.0,
            from_member_id: self.identity.member_id.0,
            to_member_id: member.0,
            from_identity: Bytes::copy_from_slice(&self.identity.data_mark.0),
            to_identity: to.map_or(Bytes::new(), |mark| Bytes::copy_from_slice(&mark.0)),
            from_leader: false,
        }
    }

    /// Records a peer's identity from its first response.
    ///
    /// *Errors*: the peer is not `expected`, it runs a cluster of its own, or one of the two knows
    /// the other with a different data directory.
    pub fn learn(&self, expected: MemberId, response: &HelloResponse) -> Result<(), PeerError> {
        if response.cluster_id != self.identity.cluster_id.0 {
            let text = format!(
                "a member of cluster {:x} responded as a member of cluster {}",
                response.cluster_id, self.identity.cluster_id
            );
            return Err(PeerError::Identity(text));
        }
        if response.member_id != expected.0 {
            return Err(PeerError::wrong_member(MemberId(response.member_id), expected));
        }
        // A wiped founder with its first flags lists only itself, which a real peer never does.
        if matches!(&response.members[..], [only] if only.member_id == expected.0) {
            return Err(PeerError::Identity(format!(
                "member {expected} runs a cluster of its own"
            )));
        }
        let seen = &response.asker_identity;
        if !seen.is_empty() && seen[..] != self.identity.data_mark.0 {
            let text = data_directory_mismatch_message(self.member_id(), expected);
            return Err(PeerError::Identity(text));
        }
        self.check_mark(expected, mark_of(expected, &response.identity)?)
    }

    /// Checks the header of an incoming call. A sender seen for the first time is recorded, which
    /// waits for the disk.
    ///
    /// *Errors*: [`PeerError::Identity`]: the call must not be handled.
    pub fn check(&self, header: Option<&PeerHeader>) -> Result<MemberId, PeerError> {
        let header = header.ok_or_else(|| PeerError::Identity("no header".to_owned()))?;
        if header.cluster_id != self.identity.cluster_id.0 {
            let text = format!(
                "call for cluster {:x} reached cluster {}",
                header.cluster_id, self.identity.cluster_id
            );
            return Err(PeerError::Identity(text));
        }
        if header.to_member_id != self.identity.member_id.0 {
            return Err(PeerError::wrong_member(
                self.identity.member_id,
                MemberId(header.to_member_id),
            ));
        }
        let from = MemberId(header.from_member_id);
        if from == self.identity.member_id {
            return Err(PeerError::Identity(format!("a second member {from} is running")));
        }
        if !header.to_identity.is_empty() && header.to_identity[..] != self.identity.data_mark.0 {
            let text = data_directory_mismatch_message(self.member_id(), from);
            tracing::error!(peer = %from, "{text}");
            return Err(PeerError::Identity(text));
        }
        self.check_mark(from, mark_of(from, &header.from_identity)?)?;
        Ok(from)
    }

    fn check_mark(&self, from: MemberId, mark: DataMark) -> Result<(), PeerError> {
        match self.known_mark(from) {
            Some(seen) if seen == mark => Ok(()),
            Some(seen) => {
                let text = data_directory_mismatch_message(from, self.member_id());
                tracing::error!(peer = %from, %seen, %mark, "{text}");
                Err(PeerError::Identity(text))
            }
            None => self.remember(from, mark),
        }
    }

    /// Stores the mark of a peer that is seen for the first time.
    ///
    /// *Durability*: on return, and so before the peer's first vote. A forgotten mark would let a
    /// wiped member rejoin.
    fn remember(&self, from: MemberId, mark: DataMark) -> Result<(), PeerError> {
        let files = self.files.lock();
        let mut marks = self.known.lock().clone();
        if marks.contains_key(&from.0) {
            // A concurrent call has already recorded this peer.
            drop(files);
            return self.check_mark(from, mark);
        }
        if marks.len() >= limits::KNOWN_PEERS_MAX {
            tracing::error!(peer = %from, "the list of known peers is full; rejecting a new peer");
            return Err(PeerError::Rejected("the list of known peers is full".to_owned()));
        }
        marks.insert(from.0, mark);
        files.write_file(KNOWN_PEERS_FILE, &encode_marks(&marks)).map_err(|error| {
            tracing::error!(%error, "failed to store the identity of a peer");
            PeerError::Rejected("failed to store the identity of a peer".to_owned())
        })?;
        *self.known.lock() = marks;
        Ok(())
    }
}

/// Returns the error message for when `witness` knows `member` with a different data directory.
/// Neither member can tell which of the two is out of date.
fn data_directory_mismatch_message(member: MemberId, witness: MemberId) -> String {
    format!(
        "member {witness} knows member {member} with another data directory. If the cluster was \
         restored from a snapshot, stop the member that still has its old data, and restore it \
         from the same snapshot into a new directory. Otherwise member {member} lost its data: \
         replace it with `engram ctl member replace`"
    )
}

fn mark_of(member: MemberId, bytes: &[u8]) -> Result<DataMark, PeerError> {
    let mark = <[u8; 16]>::try_from(bytes).map(DataMark);
    mark.map_err(|_| PeerError::Identity(format!("member {member} names no data directory")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::ClusterId;

    fn member(id: u64, mark: u8) -> LocalIdentity {
        let files: Arc<dyn LogFiles> = Arc::new(crate::log::MemoryLogFiles::new());
        member_on(&files, id, mark)
    }

    fn member_on(files: &Arc<dyn LogFiles>, id: u64, mark: u8) -> LocalIdentity {
        let identity = Identity {
            cluster_id: ClusterId(9),
            member_id: MemberId(id),
            data_mark: DataMark([mark; 16]),
        };
        LocalIdentity::new(identity, KnownPeers::load(files).expect("readable"))
    }

    #[test]
    fn wiped_peer_is_still_rejected_after_a_restart() {
        let files: Arc<dyn LogFiles> = Arc::new(crate::log::MemoryLogFiles::new());
        let before = member_on(&files, 1, 1);
        assert!(before.check(Some(&member(2, 2).header_to(MemberId(1)))).is_ok());
        let after = member_on(&files, 1, 1);
        assert!(after.check(Some(&member(2, 3).header_to(MemberId(1)))).is_err());
        assert!(after.check(Some(&member(2, 2).header_to(MemberId(1)))).is_ok());
    }

    #[test]
    fn known_peers_file_encoding_is_stable() {
        let marks = BTreeMap::from([(2, DataMark([7; 16]))]);
        let bytes = encode_marks(&marks);
        assert_eq!(&bytes[..13], b"EGKP\x01\0\0\0\0\0\0\0\x02");
        assert_eq!(decode_marks(&bytes), Some(marks));
        assert_eq!(decode_marks(&bytes[1..]), None);
    }

    #[test]
    fn calls_for_another_cluster_or_member_are_rejected() {
        let (one, two) = (member(1, 1), member(2, 2));
        assert_eq!(one.check(Some(&two.header_to(MemberId(1)))), Ok(MemberId(2)));
        assert!(one.check(Some(&two.header_to(MemberId(3)))).is_err());
        let mut foreign = two.header_to(MemberId(1));
        foreign.cluster_id = 8;
        assert!(one.check(Some(&foreign)).is_err());
        assert!(one.check(None).is_err());
    }

    #[test]
    fn wiped_member_rejects_calls_addressed_to_its_old_data_directory() {
        let leader = member(1, 1);
        assert!(leader.check(Some(&member(2, 2).header_to(MemberId(1)))).is_ok());
        let call = leader.header_to(MemberId(2));
        assert_eq!(member(2, 2).check(Some(&call)), Ok(MemberId(1)));
        assert!(member(2, 3).check(Some(&call)).is_err());
    }

    #[test]
    fn peer_limit_rejects_new_peers_but_still_accepts_known_peers() {
        let one = member(1, 1);
        let call_from = |id| one.check(Some(&member(id, 7).header_to(MemberId(1))));
        let most = limits::KNOWN_PEERS_MAX as u64;
        for id in 2..2 + most {
            assert!(call_from(id).is_ok());
        }
        assert!(matches!(call_from(2 + most), Err(PeerError::Rejected(_))));
        assert_eq!(call_from(2), Ok(MemberId(2)), "a known peer is accepted");
    }

    #[test]
    fn peer_with_a_wiped_data_directory_is_rejected() {
        let one = member(1, 1);
        assert!(one.check(Some(&member(2, 2).header_to(MemberId(1)))).is_ok());
        assert!(one.check(Some(&member(2, 3).header_to(MemberId(1)))).is_err());
        assert!(one.check(Some(&member(2, 2).header_to(MemberId(1)))).is_ok());
    }
}
