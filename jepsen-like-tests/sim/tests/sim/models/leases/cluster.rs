//! The states and steps of the lease model. The steps follow the tasks in
//! `server/src/member/lease`, and any time can pass between two steps.

use std::sync::Arc;
use std::time::Duration;

use server::clock::Moment;
use server::decisions::{
    Deadlines, Fence, KnownLease, Renewal, may_rely_on_leader_lease, new_term_extension,
};
use store::limits::STATE_MACHINE_VERSION;

use super::stored::{LEASE, LeaseCommand, StoredLease, TTL_S};
use crate::models::spend;

const TTL: Duration = Duration::from_secs(TTL_S as u64);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(3);

/// The members' flags, and the number of events of each kind that may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bounds {
    pub(super) election_timeouts_ms: [u64; 2],
    pub(super) seconds: u8,
    pub(super) elections: u8,
    pub(super) renewals: u8,
    pub(super) regrants: u8,
    pub(super) handovers: u8,
    pub(super) quorum_losses: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Tick,
    /// The other member becomes the leader. The deposed leader does not notice.
    Elect,
    /// The leader drops its deadlines, and later resumes in the same term.
    LoseQuorum,
    StartTerm,
    HandOver,
    /// A client revokes the lease, and grants its ID again.
    Regrant,
    Scan {
        member: usize,
    },
    CommitExpiry {
        member: usize,
    },
    CommitCheckpoint {
        member: usize,
    },
    Renew {
        member: usize,
    },
    Continue {
        renewal: usize,
    },
}

/// A result of the latest step that a property refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    NotExtended,
    Waited,
    WaitedInVain,
    Cleared,
    StartedFromCheckpoint,
    RenewedByDeposedLeader,
    RenewedFormerLease,
    ExpiryInLaterTerm,
    SparedNewLease,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    bounds: Bounds,
    now: Moment,
    members: [Member; 2],
    leader: usize,
    /// The time until which the deposed leader still has its leader lease.
    overlap_ends: Option<Moment>,
    renewals: Vec<PendingRenewal>,
    /// The time until which the client may rely on the lease.
    pub(super) promised: Moment,
    pub(super) expired_at: Option<Moment>,
    pub(super) event: Option<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Member {
    /// The latest term in which this member has led.
    term: u64,
    /// A deposed leader applies nothing until it leads again.
    stored: StoredLease,
    deadlines: Arc<Deadlines>,
    confirmed_at: Option<Moment>,
    expiry: Option<Fence>,
    /// The checkpoint in flight. The member's task for leases waits for it.
    checkpoint: Option<LeaseCommand>,
}

/// A renewal whose member has checked its leadership, but has not responded yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct PendingRenewal {
    member: usize,
    promise: Moment,
    /// The term and the round of the checkpoint that the renewal is clearing.
    clears: Option<(u64, u64)>,
    /// The round whose clearing has been committed, until the renewal notices that.
    cleared_round: Option<u64>,
}

impl Cluster {
    /// Returns a cluster whose first leader has just granted the lease.
    pub(super) fn new(bounds: Bounds) -> Self {
        let now = Moment(Duration::ZERO);
        let mut members = [1, 0].map(|term| Member {
            term,
            stored: StoredLease { granted_index: 1, remaining_ttl_s: Some(0) },
            deadlines: Arc::new(Deadlines::new(CHECKPOINT_INTERVAL)),
            confirmed_at: None,
            expiry: None,
            checkpoint: None,
        });
        members[0].edit().start_term(1, std::iter::empty(), Duration::ZERO, now);
        members[0].edit().on_grant(LEASE, TTL_S, now);
        Self {
            bounds,
            now,
            members,
            leader: 0,
            overlap_ends: None,
            renewals: Vec::new(),
            promised: Moment(TTL),
            expired_at: None,
            event: None,
        }
    }

    /// Returns the deadline of the current term, if the leader has set it.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let Member { term, deadlines, .. } = &self.members[self.leader];
        deadlines.deadline(LEASE).filter(|_| deadlines.term() == Some(*term))
    }

    /// Returns the earliest deadline that a later leader can derive from the stored checkpoint.
    pub(super) fn checkpointed_deadline(&self) -> Option<Moment> {
        let remaining = self.members[self.leader].stored.remaining_ttl_s.filter(|it| *it > 0)?;
        Some(Moment(self.now.0 + Duration::from_secs(remaining.unsigned_abs())))
    }

    pub(super) fn list_actions(&self, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Tick, Elect, LoseQuorum, StartTerm, HandOver, Regrant]);
        for member in 0..self.members.len() {
            actions.extend([Scan { member }, Renew { member }]);
            actions.extend([CommitExpiry { member }, CommitCheckpoint { member }]);
        }
        actions.extend((0..self.renewals.len()).map(|renewal| Continue { renewal }));
    }

    /// Performs an action. Returns `None` if the action is not possible in this state.
    pub(super) fn perform(&mut self, action: Action) -> Option<()> {
        self.event = None;
        let now = self.now;
        let leader = &mut self.members[self.leader];
        match action {
            Action::Tick => {
                spend(&mut self.bounds.seconds)?;
                self.now.0 += Duration::from_secs(1);
                self.overlap_ends = self.overlap_ends.filter(|end| *end >= self.now);
            }
            Action::Elect => {
                spend(&mut self.bounds.elections)?;
                let Member { term, stored, .. } = *leader;
                self.overlap_ends = Some(Moment(now.0 + self.election_timeout(self.leader)));
                self.leader = 1 - self.leader;
                self.members[self.leader].term = term + 1;
                self.members[self.leader].stored = stored;
            }
            Action::LoseQuorum => {
                spend(&mut self.bounds.quorum_losses)?;
                leader.fence_if_idle()?;
                leader.edit().end_term();
            }
            Action::StartTerm => self.start_term()?,
            Action::HandOver => {
                spend(&mut self.bounds.handovers)?;
                let fence = leader.fence_if_idle()?;
                let (_, remaining) = leader.edit().all_checkpoints(now).pop()?;
                leader.checkpoint = Some(LeaseCommand::Checkpoint(fence, remaining));
            }
            Action::Regrant => {
                spend(&mut self.bounds.regrants)?;
                leader.stored.granted_index += 1;
                leader.stored.remaining_ttl_s = Some(0);
                leader.edit().on_grant(LEASE, TTL_S, now);
                self.promised = Moment(now.0 + TTL);
                self.expired_at = None;
            }
            Action::Scan { member } => self.members[member].scan(now)?,
            Action::CommitExpiry { member } => self.commit_expiry(member)?,
            Action::CommitCheckpoint { member } => {
                let checkpoint = self.members[member].checkpoint.take()?;
                self.commit(checkpoint);
                self.members[member].edit().settle_checkpoints();
            }
            Action::Renew { member } => self.receive_renewal(member)?,
            Action::Continue { renewal } => {
                let renewal = self.renewals.remove(renewal);
                let unfinished = self.continue_renewal(renewal);
                self.renewals.extend(unfinished);
            }
        }
        self.renewals.sort_unstable();
        Some(())
    }

    fn election_timeout(&self, member: usize) -> Duration {
        Duration::from_millis(self.bounds.election_timeouts_ms[member])
    }

    /// Commits a command in the current term, and returns whether the store has accepted it.
    fn commit(&mut self, command: LeaseCommand) -> bool {
        let leader = &mut self.members[self.leader];
        let applied = leader.stored.apply(leader.term, command);
        leader.stored = applied.unwrap_or(leader.stored);
        applied.is_some()
    }

    fn start_term(&mut self) -> Option<()> {
        let extension = new_term_extension(self.election_timeout(self.leader));
        let leader = &mut self.members[self.leader];
        let Member { term, stored, expiry, checkpoint, .. } = *leader;
        // The leader's barrier is ordered after its earlier commands of this term.
        let is_busy = checkpoint.is_some() || expiry.is_some_and(|fence| fence.term == term);
        if is_busy || leader.deadlines.term() == Some(term) {
            return None;
        }
        let known =
            |remaining_ttl_s| KnownLease { id: LEASE, granted_ttl_s: TTL_S, remaining_ttl_s };
        let leases = stored.remaining_ttl_s.into_iter().map(known);
        leader.edit().start_term(term, leases, extension, self.now);
        self.event = (stored.remaining_ttl_s > Some(0)).then_some(Event::StartedFromCheckpoint);
        Some(())
    }

    fn commit_expiry(&mut self, member: usize) -> Option<()> {
        let fence = self.members[member].expiry.take()?;
        if self.commit(LeaseCommand::Revoke(fence)) {
            self.expired_at = Some(self.now);
            self.members[member].edit().forget(LEASE);
        } else if fence.term < self.members[self.leader].term {
            self.event = Some(Event::ExpiryInLaterTerm);
        } else if self.expired_at.is_none() {
            self.event = Some(Event::SparedNewLease);
        }
        Some(())
    }

    fn receive_renewal(&mut self, member: usize) -> Option<()> {
        spend(&mut self.bounds.renewals)?;
        let promise = Moment(self.now.0 + TTL);
        let election_timeout = self.election_timeout(member);
        let receiver = &mut self.members[member];
        let is_timely = receiver.deadlines.deadline(LEASE)? > self.now;
        receiver.edit().renew(LEASE, self.now);
        if is_timely && receiver.deadlines.deadline(LEASE) < Some(promise) {
            self.event = Some(Event::NotExtended);
        }
        let relies = may_rely_on_leader_lease(election_timeout, receiver.confirmed_at, self.now);
        if member == self.leader && !relies {
            receiver.confirmed_at = Some(self.now);
        }
        if member == self.leader || (relies && self.overlap_ends.is_some()) {
            self.renewals.push(PendingRenewal {
                member,
                promise,
                clears: None,
                cleared_round: None,
            });
        }
        Some(())
    }

    /// Takes the next step of a renewal. Returns the renewal unless it has ended.
    fn continue_renewal(&mut self, mut renewal: PendingRenewal) -> Option<PendingRenewal> {
        if let Some((term, round)) = renewal.clears.take() {
            if !self.commit(LeaseCommand::Checkpoint(Fence { term, index: 0 }, 0)) {
                return None;
            }
            renewal.cleared_round = Some(round);
            return Some(renewal);
        }
        if let Some(round) = renewal.cleared_round.take() {
            self.members[renewal.member].edit().on_cleared(LEASE, round);
            self.event = Some(Event::Cleared);
            return Some(renewal);
        }
        let Member { term, stored, checkpoint, .. } = self.members[renewal.member];
        let is_same_lease = stored.granted_index == self.members[self.leader].stored.granted_index;
        match self.members[renewal.member].edit().renew_in_term(term, LEASE, self.now) {
            Renewal::NotLeading | Renewal::Unknown => return None,
            Renewal::Expired => {}
            Renewal::Checkpointing if checkpoint.is_some() => self.event = Some(Event::Waited),
            Renewal::Checkpointing => self.event = Some(Event::WaitedInVain),
            Renewal::Checkpointed { term, round } => renewal.clears = Some((term, round)),
            Renewal::Renewed if is_same_lease => {
                self.promised = self.promised.max(renewal.promise);
                self.event =
                    (renewal.member != self.leader).then_some(Event::RenewedByDeposedLeader);
                return None;
            }
            // The guarantees exclude this case: the member has renewed the revoked lease.
            Renewal::Renewed => {
                self.event = Some(Event::RenewedFormerLease);
                return None;
            }
        }
        Some(renewal)
    }
}

impl Member {
    fn edit(&mut self) -> &mut Deadlines {
        Arc::make_mut(&mut self.deadlines)
    }

    /// Returns the fence for a decision, if the member has deadlines and waits for no checkpoint.
    fn fence_if_idle(&self) -> Option<Fence> {
        let term = self.deadlines.term().filter(|_| self.checkpoint.is_none())?;
        Some(Fence::new(term, STATE_MACHINE_VERSION, self.stored.granted_index))
    }

    fn scan(&mut self, now: Moment) -> Option<()> {
        let fence = self.fence_if_idle()?;
        if self.expiry.is_none() && !self.edit().expired(now, 1).is_empty() {
            self.expiry = Some(fence);
        }
        let due = self.edit().due_checkpoints(now, 1).pop();
        self.checkpoint = due.map(|(_, remaining)| LeaseCommand::Checkpoint(fence, remaining));
        Some(())
    }
}
