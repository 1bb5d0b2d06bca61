//! The repair of a member that has lost its data, as `server/src/member/upkeep` carries it out.

use std::time::Duration;

use proto::admin::Repair;
use proto::admin::repair::State;
use raft::{ClusterMember, MemberChange};
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{KnownIdentity, RepairContacts, RepairRequest};
use server::decisions::{RepairPlan, RepairView, VoterStep};

use super::cluster::{Action, Cluster, Event, Violation};
use super::member::{
    CLUSTER_ID, Log, MACHINES, Marks, Member, RepairRecord, encode_mark, member_id,
};

/// A request for a repair. An ID of 0 is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    machine: usize,
    id: u8,
    marks: Marks,
    confirmed_id: u64,
}

impl Cluster {
    pub(super) fn list_repair_actions(&self, leader: usize, actions: &mut Vec<Action>) {
        if !self.bounds.auto_repair {
            return;
        }
        actions.push(Action::ContinueRepair(leader));
        for flag in [false, true] {
            actions.push(Action::DeliverOldRequest { leader, is_confirmed: flag });
            let request = |machine| Action::RequestRepair { machine, leader, has_contacts: flag };
            actions.extend((0..MACHINES).map(request));
        }
    }

    pub(super) fn request_repair(
        &mut self,
        machine: usize,
        leader: usize,
        has_contacts: bool,
    ) -> Option<()> {
        let log = self.reach(machine, leader)?.log;
        let requester = &self.machines[machine];
        let (id, marks) = match &requester.member {
            _ if has_contacts => requester.contacts?,
            // A founder that has started empty has only the first entry.
            Some(member) if member.log.length == 1 && member.term == 0 => {
                (0, member.open().known_marks())
            }
            None if requester.bound_id.is_none() && log.nodes[machine].is_some() => {
                Default::default()
            }
            _ => return None,
        };
        let request = Request { machine, id, marks, confirmed_id: 0 };
        let mut decision = self.handle_request(leader, request)?;
        if let Decision::Confirm(confirmed_id) = decision {
            decision = self.handle_request(leader, Request { confirmed_id, ..request })?;
        }
        if let Decision::Granted(id) = decision {
            let id = id as u8;
            let is_unused = log.nodes[machine].is_some_and(|it| it.id == id && it.mark.is_none());
            self.require(is_unused, Violation::WrongRepair);
            self.bind(machine, id);
        }
        Some(())
    }

    /// Delivers a request whose sender no longer waits for the response.
    pub(super) fn deliver_old_request(&mut self, leader: usize, is_confirmed: bool) -> Option<()> {
        let request = self.old_request?;
        let confirmed_id = if is_confirmed { request.confirmed_id } else { 0 };
        let decision = self.handle_request(leader, Request { confirmed_id, ..request })?;
        if is_confirmed && matches!(decision, Decision::Confirm(_)) {
            self.event = Some(Event::OldRequestIgnored);
        }
        Some(())
    }

    fn handle_request(&mut self, leader: usize, request: Request) -> Option<Decision> {
        let view = self.observe(leader)?;
        let (old, state) = match view.plan(&request.encode()) {
            RepairPlan::Respond(decision) => return Some(decision),
            RepairPlan::Begin(old) => (old, State::Running),
            RepairPlan::Fail(old) => (old, State::Failed),
        };
        let Request { machine, .. } = request;
        let old_id = old.id.0 as u8;
        self.require((self.wiped >> old_id) & 1 == 1, Violation::WrongRepair);
        let mut record =
            RepairRecord { state, machine, old_id, new_id: old_id, witnesses: [None; MACHINES] };
        if state == State::Running {
            let latest = self.member(leader)?.applied.repair;
            self.require(
                latest.is_none_or(|it| it.state != State::Running),
                Violation::WrongRepair,
            );
            self.last_id += 1;
            self.old_request = Some(request);
            record.new_id = self.last_id;
            let (witnesses, nodes) =
                (view.witnesses(old.id.0).ok()?, self.member(leader)?.log.nodes);
            record.witnesses =
                nodes.map(|it| Some(it?.id).filter(|id| witnesses.contains(&u64::from(*id))));
        }
        self.propose(leader, |log| log.repair = Some(record))?;
        Some(Decision::Postponed(String::new()))
    }

    fn observe(&self, leader: usize) -> Option<RepairView> {
        let Member { id, log, applied, .. } = self.member(leader)?;
        let mut participants =
            applied.repair.iter().flat_map(|it| it.witnesses.iter().flatten().chain([&it.new_id]));
        let mut view = RepairView {
            cluster_id: CLUSTER_ID,
            leader_id: (*id).into(),
            members: list_members(log),
            latest: applied.repair.map(encode_record),
            is_membership_applied: log.nodes == applied.nodes,
            has_lost_participant: participants.any(|id| applied.has_removed(*id)),
            ..RepairView::default()
        };
        for (at, node) in log.nodes.iter().enumerate() {
            let peer = if at == leader { self.member(at) } else { self.reach(leader, at) };
            let Some(peer) = peer.filter(|it| node.is_some_and(|node| node.id == it.id)) else {
                continue;
            };
            let identities = encode_marks(peer.open().known_marks());
            if self.follows(at, leader) {
                view.trusted.extend(identities.clone());
                view.sound.push(peer.id.into());
                view.started.push(peer.id.into());
            }
            view.known.extend(identities);
            view.healthy.push(peer.id.into());
        }
        Some(view)
    }

    pub(super) fn continue_repair(&mut self, leader: usize) -> Option<()> {
        let Member { term, applied, .. } = *self.member(leader)?;
        let record = applied.repair.filter(|it| it.state == State::Running)?;
        let RepairRecord { machine, new_id, .. } = record;
        let state = match self.observe(leader)?.next_step(Duration::ZERO).ok()? {
            VoterStep::Wait => return None,
            VoterStep::Change(MemberChange::Remove { .. }) => {
                return self.propose(leader, |log| log.remove(machine));
            }
            VoterStep::Change(MemberChange::AddVoter { .. }) => {
                return self.add(leader, machine, new_id);
            }
            VoterStep::Change(other) => unreachable!("the model has no learners: {other:?}"),
            VoterStep::Record(_, state) => state,
        };
        if state == State::Done {
            let votes = applied.nodes[machine].is_some_and(|node| node.votes);
            self.require(votes, Violation::WrongRepair);
            self.event = Some(Event::RepairFinishedInTerm(term));
        }
        let ended = RepairRecord { state, ..record };
        self.propose(leader, |log| log.repair = Some(ended))
    }
}

impl Request {
    fn encode(self) -> RepairRequest {
        let contacts = RepairContacts {
            cluster_id: CLUSTER_ID,
            member_id: self.id.into(),
            identities: encode_marks(self.marks),
            ..RepairContacts::default()
        };
        RepairRequest {
            contacts: Some(contacts),
            peer_urls: peer_urls(self.machine),
            reason: "the data is lost".to_owned(),
            confirmed_id: self.confirmed_id,
            ..RepairRequest::default()
        }
    }
}

fn encode_record(record: RepairRecord) -> Repair {
    Repair {
        state: record.state.into(),
        old_id: record.old_id.into(),
        new_id: record.new_id.into(),
        peer_urls: peer_urls(record.machine),
        witnesses: record.witnesses.into_iter().flatten().map(u64::from).collect(),
        ..Repair::default()
    }
}

fn encode_marks(marks: Marks) -> Vec<KnownIdentity> {
    let known = (0..).zip(marks).filter(|(_, mark)| *mark != 0);
    known
        .map(|(member_id, mark)| KnownIdentity { member_id, identity: encode_mark(mark) })
        .collect()
}

fn list_members(log: &Log) -> Vec<ClusterMember> {
    let listed = |at: usize| {
        log.nodes[at].map(|node| ClusterMember {
            id: member_id(node.id),
            peer_urls: peer_urls(at),
            is_learner: false,
            is_pending: !node.votes,
        })
    };
    (0..MACHINES).filter_map(listed).collect()
}

fn peer_urls(machine: usize) -> Vec<String> {
    vec![format!("http://m{machine}:2380")]
}
