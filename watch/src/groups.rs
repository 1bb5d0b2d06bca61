//! Groups watchers with equal interests across all streams, so that events are matched and encoded
//! once per group.
//!
//! Invariants: a group has at least one subscribed stream, and is in the index exactly as long as
//! it exists. A stream is subscribed exactly as long as it has live watchers with that interest.
//! Group IDs are never reused, but slots are. `picked` is empty except during a publish.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use store::RevisionEvents;

use crate::batch::EventPosition;
use crate::index::SpanIndex;
use crate::interest::Interest;
use crate::interval::GroupSlot;
use crate::stream::{Stream, StreamId};
use crate::watcher::GroupId;

/// The largest capacity of its `picked` list that a group keeps allocated between publishes.
const PICKS_KEPT: usize = 16;

/// One interest and the streams that subscribe to it.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) interest: Arc<Interest>,
    pub(crate) streams: BTreeMap<StreamId, Arc<Stream>>,
    picked: Vec<EventPosition>,
}

/// All groups of a hub.
#[derive(Default)]
pub(crate) struct Groups {
    index: SpanIndex,
    slots: Vec<Option<Group>>,
    free: Vec<GroupSlot>,
    by_interest: HashMap<Arc<Interest>, GroupSlot>,
    created: u64,
}

impl Groups {
    /// Subscribes a stream to the group for `interest`. The stream may already be subscribed.
    pub(crate) fn join(&mut self, interest: &Arc<Interest>, stream: &Arc<Stream>) -> GroupId {
        let slot = match self.by_interest.get(interest) {
            Some(slot) => *slot,
            None => self.create(Arc::clone(interest)),
        };
        let group = self.slots[slot as usize].as_mut().expect("a listed slot holds a group");
        group.streams.entry(stream.id).or_insert_with(|| Arc::clone(stream));
        group.id
    }

    /// Unsubscribes a stream, and removes the group if that was its last stream.
    pub(crate) fn leave(&mut self, id: GroupId, stream: StreamId) {
        let Some(group) = self.slots[id.slot as usize].as_mut() else { return };
        if group.id != id {
            return;
        }
        group.streams.remove(&stream);
        if group.streams.is_empty() {
            let interest = Arc::clone(&group.interest);
            self.by_interest.remove(&interest);
            self.index.remove(&interest.span, id.slot);
            self.slots[id.slot as usize] = None;
            self.free.push(id.slot);
        }
    }

    /// Calls `deliver` for each group that matches any of the events, passing the matching events
    /// in order.
    pub(crate) fn for_each_matching(
        &mut self,
        revisions: &[RevisionEvents],
        mut deliver: impl FnMut(&Group, &[EventPosition]),
    ) {
        for slot in self.pick(revisions) {
            let group = self.slots[slot as usize].as_mut().expect("the index lists groups");
            let mut picked = std::mem::take(&mut group.picked);
            assert!(!group.streams.is_empty(), "{:?} has no stream", group.id);
            deliver(group, &picked);
            picked.clear();
            // Free a large list, so that past bursts do not keep memory allocated.
            if picked.capacity() <= PICKS_KEPT {
                group.picked = picked;
            }
        }
    }

    fn pick(&mut self, revisions: &[RevisionEvents]) -> Vec<GroupSlot> {
        let Self { index, slots, .. } = self;
        let mut touched = Vec::new();
        for (revision_place, revision) in revisions.iter().enumerate() {
            for (place, event) in revision.events.iter().enumerate() {
                index.visit(&event.key, &mut |slot| {
                    let group = slots[slot as usize].as_mut().expect("the index lists groups");
                    if !group.interest.wants(event.kind) {
                        return;
                    }
                    if group.picked.is_empty() {
                        touched.push(slot);
                    }
                    group.picked.push((revision_place as u32, place as u32));
                });
            }
        }
        touched
    }

    fn create(&mut self, interest: Arc<Interest>) -> GroupSlot {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            GroupSlot::try_from(self.slots.len() - 1).expect("fewer than 2^32 groups fit in memory")
        });
        assert!(self.slots[slot as usize].is_none(), "free slot {slot} holds a group");
        self.created += 1;
        let id = GroupId { serial: self.created, slot };
        self.index.insert(&interest.span, slot);
        self.by_interest.insert(Arc::clone(&interest), slot);
        self.slots[slot as usize] =
            Some(Group { id, interest, streams: BTreeMap::new(), picked: Vec::new() });
        slot
    }
}
