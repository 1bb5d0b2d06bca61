//! One catch-up round for the watchers of a stream that are behind.
//!
//! A round takes the watcher that has waited longest, plus others that are not further behind, and
//! submits one history scan for all of them. When the scan finishes, the round delivers each
//! watcher's events. Watchers near the published revision are made live *before* the scan, so that
//! new events are queued for them and a fast writer cannot outrun them.
//!
//! Invariants: a stream has at most one open round. While a round whose watchers were made live is
//! open, nothing leaves the stream's queue. A round produces at most about `catch_up_bytes_max`
//! bytes of events, whose previous values are read later. A watcher that it does not finish stays
//! behind at its first missing revision.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use store::{Revision, RevisionEvents};
use tokio::sync::oneshot;

use super::WatchOutput;
use crate::batch::{Encoder, EventBatch, EventPosition};
use crate::index::SpanIndex;
use crate::interest::Interest;
use crate::interval::GroupSlot;
use crate::limits::BATCH_OVERHEAD_BYTES;
use crate::response;
use crate::scan::{ScanOutcome, ScanResult};
use crate::stream::StreamState;
use crate::watcher::{Mode, Recipient, Serial};

/// The number of waiting watchers that a round inspects for each watcher that it may serve.
const WATCHERS_INSPECTED_PER_SERVED: usize = 4;

/// A watcher that a round serves.
struct RoundWatcher {
    id: i64,
    serial: Serial,
    interest: Arc<Interest>,
    fragment: bool,
    next: Revision,
    /// The revision up to which the watcher has received all events after the round.
    reached: Revision,
    /// Whether the round delivered any events to the watcher.
    received_events: bool,
}

/// The watchers and target revision of a catch-up round.
struct Round {
    served: Vec<RoundWatcher>,
    /// The published revision when the round began.
    target: Revision,
    /// Whether the watchers were made live from `target + 1` on.
    joined: bool,
}

/// A round that waits for its scan.
pub(crate) struct OpenRound {
    round: Round,
    pub(crate) scan: oneshot::Receiver<ScanOutcome>,
}

impl OpenRound {
    /// Returns whether the queue may hold events that must follow those of this round.
    pub(crate) fn blocks_queue(&self) -> bool {
        self.round.joined
    }
}

/// The round's watchers, as indexes into `served`, grouped by interest and next revision. The first
/// cohort contains the watcher that has waited longest.
type Cohorts = BTreeMap<(usize, Revision), Vec<usize>>;

impl WatchOutput {
    /// Opens a round for some of the watchers that are behind.
    pub(crate) fn open_round(&mut self) {
        let Some(round) = self.begin_round() else { return };
        let from = round.served[0].next;
        if from > round.target {
            return self.end_round(&round);
        }
        let scan = self.shared.scanner.submit(round.cohorts().0, from, round.target);
        self.round = Some(OpenRound { round, scan });
    }

    /// Closes the open round with the result of its scan.
    pub(crate) fn close_round(&mut self, scanned: &ScanResult) {
        let Some(OpenRound { mut round, .. }) = self.round.take() else { return };
        // A watcher may have been canceled meanwhile, and its id may belong to another watcher.
        let state = self.stream.state.lock();
        round.served.retain(|one| state.has_watcher(one.id, one.serial));
        drop(state);
        self.serve(&mut round, &scanned.revisions, scanned.covered);
        self.end_round(&round);
        self.scanned_to =
            (!round.joined && scanned.covered >= round.target).then_some(round.target);
    }

    fn begin_round(&mut self) -> Option<Round> {
        let shared = Arc::clone(&self.shared);
        let stream = Arc::clone(&self.stream);
        let compacted = shared.history.compacted_revision();
        let mut registry = shared.registry.lock();
        let mut state = stream.state.lock();
        let target = registry.published;
        let mut served: Vec<RoundWatcher> = Vec::new();
        let span = shared.limits.catch_up_revisions_max as i64;
        let watchers_max = shared.limits.catch_up_watchers_max;
        for _ in 0..state.behind.len().min(watchers_max * WATCHERS_INSPECTED_PER_SERVED) {
            if served.len() >= watchers_max {
                break;
            }
            let Some((id, serial)) = state.behind.pop_front() else { break };
            let Some(next) = next_revision_if_behind(&state, id, serial) else { continue };
            if next < compacted {
                registry.remove(&stream, &mut state, id);
                self.ready.push_back(response::compacted(id, compacted));
                continue;
            }
            if served.first().is_some_and(|leader| next < leader.next) {
                state.behind.push_back((id, serial));
                continue;
            }
            served.extend(RoundWatcher::new(&state, id, next));
        }
        let leader = served.first()?.next;
        // These watchers lack only the revisions written during their last round. Make them live,
        // however many revisions that is.
        let resumed = self.scanned_to.take().is_some_and(|scanned_to| leader > scanned_to);
        let joined = resumed || target.0 - leader.0 < span;
        if joined {
            for one in &served {
                registry.go_live(&stream, &mut state, one.id, Revision(target.0 + 1));
            }
        }
        Some(Round { served, target, joined })
    }

    fn serve(&mut self, round: &mut Round, revisions: &[RevisionEvents], covered: Revision) {
        let shared = Arc::clone(&self.shared);
        let (interests, cohorts) = round.cohorts();
        let picks = matching_events(&interests, revisions);
        let mut encoder = Encoder::new(revisions, shared.limits.response_bytes_max);
        let mut bytes = 0;
        for ((interest, next), places) in cohorts {
            let due = revisions.partition_point(|revision| revision.revision < next) as u32;
            let skipped = picks[interest].partition_point(|pick| pick.0 < due);
            let picks = &picks[interest][skipped..];
            let reached = match picks.first() {
                // The byte budget is used up, but the cohort still advances to just before its
                // first undelivered event.
                Some(first) if bytes >= shared.limits.catch_up_bytes_max => {
                    Revision(revisions[first.0 as usize].revision.0 - 1)
                }
                _ => {
                    let batches = encoder.batches(picks, interests[interest].prev_kv);
                    self.serve_cohort(round, &places, &batches, &mut bytes).unwrap_or(covered)
                }
            };
            for place in places {
                let one = &mut round.served[place];
                one.reached = one.reached.max(reached);
            }
        }
    }

    /// Delivers the batches to a cohort's watchers. If the byte limit stops it early, returns the
    /// last revision that they have received in full.
    fn serve_cohort(
        &mut self,
        round: &mut Round,
        places: &[usize],
        batches: &[Arc<EventBatch>],
        bytes: &mut usize,
    ) -> Option<Revision> {
        let recipients: Vec<_> = places.iter().map(|at| round.served[*at].recipient()).collect();
        for batch in batches {
            if *bytes >= self.shared.limits.catch_up_bytes_max {
                return Some(Revision(batch.first.0 - 1));
            }
            *bytes += batch.weight_bytes - BATCH_OVERHEAD_BYTES;
            for place in places {
                round.served[*place].received_events = true;
            }
            self.deliver_past(&recipients, batch, round.target);
        }
        None
    }

    fn end_round(&mut self, round: &Round) {
        let mut registry = self.shared.registry.lock();
        let mut state = self.stream.state.lock();
        let mut demoted = false;
        // Order: watchers that the scan did not reach go first in the next round.
        let (advanced, waiting): (Vec<_>, Vec<_>) =
            round.served.iter().partition(|one| one.reached >= one.next);
        for one in waiting.into_iter().chain(advanced) {
            let finished = round.joined && one.reached >= round.target;
            let Some(watcher) = state.watchers.get_mut(&one.id) else { continue };
            if watcher.serial != one.serial {
                continue;
            }
            watcher.idle &= !one.received_events;
            if finished {
                continue;
            }
            let next = Revision(one.reached.0 + 1);
            let live = matches!(watcher.mode, Mode::Live(_));
            match live {
                true => registry.demote(&self.stream, &mut state, one.id, next),
                false => watcher.next = next,
            }
            // A watcher that became live and fell behind again during the round is already in the
            // list.
            if live || !round.joined {
                state.behind.push_back((one.id, one.serial));
            }
            demoted |= live;
        }
        if demoted {
            state.drop_progress();
        }
    }
}

impl RoundWatcher {
    fn new(state: &StreamState, id: i64, next: Revision) -> Option<Self> {
        let watcher = state.watchers.get(&id)?;
        Some(Self {
            id,
            serial: watcher.serial,
            interest: Arc::clone(&watcher.interest),
            fragment: watcher.fragment,
            next,
            reached: Revision(next.0 - 1),
            received_events: false,
        })
    }

    fn recipient(&self) -> Recipient {
        Recipient { id: self.id, serial: self.serial, fragment: self.fragment }
    }
}

impl Round {
    fn cohorts(&self) -> (Vec<Arc<Interest>>, Cohorts) {
        let (mut interests, mut cohorts) = (Vec::new(), Cohorts::new());
        let mut places: HashMap<&Interest, usize> = HashMap::new();
        for (place, one) in self.served.iter().enumerate() {
            let interest = *places.entry(&one.interest).or_insert_with(|| {
                interests.push(Arc::clone(&one.interest));
                interests.len() - 1
            });
            cohorts.entry((interest, one.next)).or_default().push(place);
        }
        (interests, cohorts)
    }
}

/// Returns, for each interest, the positions of the matching events in order.
fn matching_events(
    interests: &[Arc<Interest>],
    revisions: &[RevisionEvents],
) -> Vec<Vec<EventPosition>> {
    let mut index = SpanIndex::default();
    for (slot, interest) in interests.iter().enumerate() {
        index.insert(&interest.span, slot as GroupSlot);
    }
    let mut picks = vec![Vec::new(); interests.len()];
    for (revision_place, revision) in revisions.iter().enumerate() {
        for (place, event) in revision.events.iter().enumerate() {
            index.visit(&event.key, &mut |slot| {
                if interests[slot as usize].wants(event.kind) {
                    picks[slot as usize].push((revision_place as u32, place as u32));
                }
            });
        }
    }
    picks
}

fn next_revision_if_behind(state: &StreamState, id: i64, serial: Serial) -> Option<Revision> {
    let watcher = state.watchers.get(&id)?;
    (watcher.serial == serial && watcher.mode == Mode::Behind).then_some(watcher.next)
}
