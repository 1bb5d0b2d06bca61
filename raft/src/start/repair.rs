//! Reads and writes the identity of a stopped member that is being repaired.
//!
//! Must not know: how a repair is granted.

use std::io;
use std::sync::Arc;

use raft_proto::peer::RepairContacts;
use store::MemberId;

use super::new_mark;
use crate::identity::local::KnownPeers;
use crate::identity::{ClusterId, IDENTITY_FILE, Identity};
use crate::log::LogFiles;

/// Returns the IDs in a log directory and the data directories that it knows, as far as they are
/// readable. The result lists no peers.
pub fn read_repair_contacts(files: &Arc<dyn LogFiles>) -> Option<RepairContacts> {
    let own = Identity::decode(&files.read_file(IDENTITY_FILE).ok()??).ok()?;
    let known = KnownPeers::load(files).map(|known| known.marks).unwrap_or_default();
    let marks = known.into_iter().chain([(own.member_id.0, own.data_mark)]);
    Some(RepairContacts {
        cluster_id: own.cluster_id.0,
        member_id: own.member_id.0,
        identities: marks.map(|(id, mark)| mark.of_member(MemberId(id))).collect(),
        ..RepairContacts::default()
    })
}

/// Binds an empty log directory to the IDs that a repair has granted. *Durability*: on return.
pub fn bind_repaired(files: &dyn LogFiles, granted: &RepairContacts, seed: u64) -> io::Result<()> {
    let (cluster_id, member_id) = (ClusterId(granted.cluster_id), MemberId(granted.member_id));
    let identity = Identity { cluster_id, member_id, data_mark: new_mark(seed, member_id) };
    files.write_file(IDENTITY_FILE, &identity.encode())
}
