//! Recognises the rare states of batching in the entries that a leader replicates.

use raft_proto::log::command::Request;
use raft_proto::log::entry::Payload;
use raft_proto::log::{Batch, Entry};
use raft_proto::peer::{AppendRequest, Vote};

use crate::rare::RareState;
use crate::world::SimWorld;

/// The number of uncommitted batches that shows that only their bytes are limited.
const MANY_BATCHES: usize = 4;
/// The position of the member's ID in the ID of a command. The lower bits count its proposals.
const MEMBER_ID_SHIFT: u32 = 48;

/// Records the states that a request of the leader with this vote shows.
pub(crate) fn record_states(world: &SimWorld, vote: &Vote, request: &AppendRequest) {
    let committed = request.leader_commit.as_ref().map_or(0, |it| it.index);
    let mut uncommitted = Vec::new();
    for entry in &request.entries {
        let is_own = entry.term == vote.term;
        if matches!(entry.payload, Some(Payload::CompressedBatch(_))) {
            world.reach(match is_own {
                true => RareState::CompressedBatchSent,
                false => RareState::CompressedBatchInherited,
            });
        }
        if is_own && entry.index > committed {
            uncommitted.extend(decode(entry));
        }
    }
    if has_overtaken_write(&uncommitted, vote.voted_for) {
        world.reach(RareState::WriteOvertaken);
    }
    if uncommitted.len() >= MANY_BATCHES {
        world.reach(RareState::ManyBatchesUncommitted);
    }
}

/// Returns the batch of an entry, if it has one.
pub(crate) fn decode(entry: &Entry) -> Option<Batch> {
    match raft::types::entry_from_message(entry.clone())?.payload {
        raft::types::Payload::Normal(batch) => batch.take().ok(),
        _ => None,
    }
}

/// Returns whether the leader has reordered its own clients' writes. Forwarded writes prove
/// nothing, because the network reorders them too.
fn has_overtaken_write(batches: &[Batch], leader: u64) -> bool {
    use Request::{DeleteRange, LeaseGrant, Put, Txn};
    let commands = batches.iter().flat_map(|batch| &batch.commands);
    let writes = commands
        .filter(|it| matches!(it.request, Some(Put(_) | DeleteRange(_) | Txn(_) | LeaseGrant(_))));
    let ids = writes.filter_map(|it| Some(it.header.as_ref()?.id));
    !ids.filter(|id| (id >> MEMBER_ID_SHIFT) as u16 == leader as u16).is_sorted()
}
