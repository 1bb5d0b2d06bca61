//! The states of the identity model, its faults, and its changes of the membership.

use raft::decisions::start_next;

use super::member::{History, Log, MACHINES, Marks, Member, Node, Role};
use super::repair::Request;
use crate::models::spend;

/// The cluster's origin, and the number of events of each kind that may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Bounds {
    /// How many of the first three members have founded the cluster. The others have joined it.
    pub(super) founders: usize,
    pub(super) auto_repair: bool,
    pub(super) network_changes: u8,
    pub(super) elections: u8,
    pub(super) wipes: u8,
    pub(super) removals: u8,
    pub(super) additions: u8,
    /// At most 1, because [`History`] has one forced cluster.
    pub(super) forced_starts: u8,
}

/// A step. Its numbers are machines, and the first machine acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Cuts this machine off instead of any other, or connects it again.
    TogglePartition(usize),
    Wipe(usize),
    /// An empty founder starts with its first flags, while no peer responds.
    Found(usize),
    /// An empty machine takes its ID from a peer's list. No peer reports that the ID is in use.
    Join(usize, usize),
    Force(usize),
    Campaign(usize),
    Replicate(usize),
    /// A new member receives only the first entry, whose membership lacks it.
    SendFirstEntry(usize, usize),
    Add(usize, usize),
    Remove(usize, usize),
    RecordMarks(usize),
    GiveVote(usize, usize),
    QueryRemoval(usize, usize),
    NotifySilent(usize, usize),
    RequestRepair {
        machine: usize,
        leader: usize,
        has_contacts: bool,
    },
    DeliverOldRequest {
        leader: usize,
        is_confirmed: bool,
    },
    ContinueRepair(usize),
}

/// A broken invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    LostEntry,
    SecondDirectory,
    FormerMemberHeard,
    WrongStop,
    MissedStop,
    WrongRepair,
}

/// A result of the latest step that a property refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Removed,
    ClaimIgnored(History),
    Superseded,
    RepairFinishedInTerm(u64),
    OldRequestIgnored,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Machine {
    pub(super) member: Option<Member>,
    /// The ID in the data directory, whether or not its member still runs.
    pub(super) bound_id: Option<u8>,
    /// The ID and the marks that the member saved for a repair before it lost its data.
    pub(super) contacts: Option<(u8, Marks)>,
    directories: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    pub(super) bounds: Bounds,
    pub(super) machines: [Machine; MACHINES],
    isolated: Option<usize>,
    /// A copy of the request that began the latest repair, which may arrive at any time.
    pub(super) old_request: Option<Request>,
    pub(super) last_id: u8,
    pub(super) leaderships: u8,
    /// The committed entries of the original and the forced cluster.
    pub(super) committed: [Log; 2],
    /// The directory that has counted towards a quorum under each ID, in the same two clusters.
    pub(super) counted: [Marks; 2],
    /// One bit for each ID that has lost a data directory.
    pub(super) wiped: u16,
    pub(super) violation: Option<Violation>,
    pub(super) event: Option<Event>,
}

impl Cluster {
    /// Returns three voters with recorded marks, of which the first has led from the start.
    pub(super) fn new(bounds: Bounds) -> Self {
        use Action::*;
        let mut steps = Vec::from_iter((0..bounds.founders).map(Found));
        steps.extend((bounds.founders > 1).then_some(Campaign(0)));
        steps.push(RecordMarks(0));
        for new in bounds.founders..3 {
            steps.extend([
                Add(0, new),
                Join(new, 0),
                Replicate(0),
                RecordMarks(0),
                GiveVote(0, new),
            ]);
        }
        steps.push(Replicate(0));
        let setup = Bounds { elections: 1, additions: 2, ..bounds };
        let mut cluster = Self { bounds: setup, last_id: bounds.founders as u8, ..Self::default() };
        for step in steps {
            assert!(cluster.perform(step).is_some(), "{step:?} is not possible in {cluster:?}");
        }
        Self { bounds, ..cluster }
    }

    pub(super) fn member(&self, machine: usize) -> Option<&Member> {
        self.machines[machine].member.as_ref()
    }

    pub(super) fn member_mut(&mut self, machine: usize) -> Option<&mut Member> {
        self.machines[machine].member.as_mut()
    }

    /// Returns the member on another machine, if it runs and the network connects the two.
    pub(super) fn reach(&self, from: usize, to: usize) -> Option<&Member> {
        let is_cut = self.isolated == Some(from) || self.isolated == Some(to);
        self.member(to).filter(|_| from != to && !is_cut)
    }

    pub(super) fn require(&mut self, holds: bool, otherwise: Violation) {
        if !holds {
            self.violation.get_or_insert(otherwise);
        }
    }

    pub(super) fn list_actions(&self, actions: &mut Vec<Action>) {
        use Action::*;
        for at in 0..MACHINES {
            let others = (0..MACHINES).filter(|other| *other != at);
            if self.machines[at].directories > 0 {
                actions.extend([TogglePartition(at), Wipe(at)]);
            }
            match self.member(at).map(|member| member.role) {
                None if self.machines[at].bound_id.is_some() => {}
                None => actions.extend(others.map(|peer| Join(at, peer)).chain([Found(at)])),
                Some(Role::Follower) => actions.extend([Force(at), Campaign(at)]),
                Some(Role::Leader) => actions.extend([Force(at), Replicate(at)]),
                Some(Role::ConfirmedLeader) => {
                    actions.extend([Force(at), Replicate(at), RecordMarks(at)]);
                    for other in others {
                        actions.extend([Add(at, other), Remove(at, other), GiveVote(at, other)]);
                        actions.extend([QueryRemoval(other, at), NotifySilent(at, other)]);
                        actions.push(SendFirstEntry(at, other));
                    }
                    self.list_repair_actions(at, actions);
                }
            }
        }
    }

    /// Performs an action. Returns `None` if the action is not possible in this state.
    pub(super) fn perform(&mut self, action: Action) -> Option<()> {
        self.event = None;
        match action {
            Action::TogglePartition(at) => {
                self.isolated = (self.isolated != Some(at)).then_some(at);
                spend(&mut self.bounds.network_changes)
            }
            Action::Wipe(at) => self.wipe(at),
            Action::Found(at) => self.found(at),
            Action::Join(at, peer) => {
                let node = self.reach(at, peer)?.log.nodes[at]?;
                self.bind(at, node.id);
                Some(())
            }
            Action::Force(at) => self.force(at),
            Action::Campaign(at) => {
                spend(&mut self.bounds.elections)?;
                self.campaign(at)
            }
            Action::Replicate(leader) => self.replicate(leader),
            Action::SendFirstEntry(leader, at) => self.send_first_entry(leader, at),
            Action::Add(leader, at) => {
                spend(&mut self.bounds.additions)?;
                self.last_id += 1;
                self.add(leader, at, self.last_id)
            }
            Action::Remove(leader, at) => {
                spend(&mut self.bounds.removals)?;
                self.propose(leader, |log| log.remove(at))
            }
            Action::RecordMarks(leader) => self.record_marks(leader),
            Action::GiveVote(leader, at) => {
                let node = self.member(leader)?.log.nodes[at];
                let node =
                    node.filter(|it| !it.votes && it.mark.is_some() && self.follows(at, leader))?;
                let voter = Node { votes: true, ..node };
                self.propose(leader, |log| log.nodes[at] = Some(voter))
            }
            Action::QueryRemoval(at, leader) => self.query_removal(at, leader),
            Action::NotifySilent(leader, at) => self.notify_silent(leader, at),
            Action::RequestRepair { machine, leader, has_contacts } => {
                self.request_repair(machine, leader, has_contacts)
            }
            Action::DeliverOldRequest { leader, is_confirmed } => {
                self.deliver_old_request(leader, is_confirmed)
            }
            Action::ContinueRepair(leader) => self.continue_repair(leader),
        }
    }

    /// Starts a member with a new data directory.
    pub(super) fn bind(&mut self, at: usize, id: u8) -> &mut Member {
        let machine = &mut self.machines[at];
        machine.directories += 1;
        machine.bound_id = Some(id);
        machine.contacts = None;
        let mark = 10 * at as u8 + machine.directories;
        machine.member.insert(Member { id, mark, ..Member::default() })
    }

    pub(super) fn add(&mut self, leader: usize, at: usize, id: u8) -> Option<()> {
        let node = Node { id, mark: None, votes: false };
        self.propose(leader, |log| log.nodes[at] = log.nodes[at].or(Some(node)))
    }

    fn record_marks(&mut self, leader: usize) -> Option<()> {
        let lacks_marks = |it: &&Member| it.log.nodes.iter().flatten().any(|it| it.mark.is_none());
        let local = self.member(leader).filter(lacks_marks)?.open();
        self.propose(leader, |log| {
            for node in log.nodes.iter_mut().flatten() {
                node.mark = node.mark.or_else(|| local.known_mark(node.id));
            }
        })
    }

    fn wipe(&mut self, at: usize) -> Option<()> {
        spend(&mut self.bounds.wipes)?;
        let machine = &mut self.machines[at];
        self.wiped |= 1 << machine.bound_id.take()?;
        let lost = machine.member.take().filter(|_| self.bounds.auto_repair);
        machine.contacts = lost.map(|member| (member.id, member.open().known_marks()));
        Some(())
    }

    /// Returns the log with which the founders start.
    pub(super) fn first_log(&self) -> Log {
        let mut log = Log::default();
        for (node, id) in log.nodes[..self.bounds.founders].iter_mut().zip(1..) {
            *node = Some(Node { id, mark: None, votes: true });
        }
        log.push(0, 0);
        log
    }

    fn found(&mut self, at: usize) -> Option<()> {
        let mut log = self.first_log();
        if self.machines[at].directories > 0 {
            log.history = History::Refounded;
        }
        self.bind(at, log.nodes[at]?.id).log = log;
        if log.quorum() == 1 { self.campaign(at) } else { Some(()) }
    }

    fn force(&mut self, at: usize) -> Option<()> {
        spend(&mut self.bounds.forced_starts)?;
        let author = self.leaderships + 1;
        let Member { id, term, log, .. } = self.member_mut(at)?;
        if log.length == 0 || log.history != History::Original {
            return None;
        }
        (0..MACHINES).filter(|other| *other != at).for_each(|other| log.remove(other));
        log.nodes[at] = Some(Node { id: *id, mark: None, votes: true });
        log.history = History::Forced;
        *term = start_next(*term);
        log.push(*term, author);
        self.campaign(at)
    }
}
