//! The calls between members. Raft is reduced to whole elections and whole rounds of replication,
//! but the product decides whether each call is accepted, and whether a member stops.

use raft::decisions::{is_earlier, is_former_member, proves_removal, proves_superseded};
use raft_proto::peer::PeerHeader;

use super::cluster::{Cluster, Event, Violation};
use super::member::{History, Log, MACHINES, Member, OpenMember, Role, member_id};

impl Cluster {
    /// Returns whether a member responds to the leader, and has its whole log.
    pub(super) fn follows(&self, at: usize, leader: usize) -> bool {
        let pair = self.reach(leader, at).zip(self.member(leader));
        at == leader || pair.is_some_and(|(peer, own)| peer.term == own.term && peer.log == own.log)
    }

    /// Holds an election in a term above those of all voters that accept the candidate's calls.
    pub(super) fn campaign(&mut self, at: usize) -> Option<()> {
        let candidate = self.member(at)?.open();
        let Member { log, mut term, .. } = candidate.data;
        log.nodes[at].filter(|node| node.votes && node.id == candidate.data.id)?;
        let mut voters = vec![at];
        for to in (0..MACHINES).filter(|to| log.nodes[*to].is_some_and(|node| node.votes)) {
            let Some(voter) = self.call(&candidate, at, to) else { continue };
            term = term.max(voter.term);
            if (voter.log.last_term, voter.log.length) <= (log.last_term, log.length) {
                voters.push(to);
            }
        }
        if !self.count_quorum(&log, &voters) {
            return Some(());
        }
        for (machine, member) in self.machines.iter_mut().enumerate() {
            let Some(member) = &mut member.member else { continue };
            if voters.contains(&machine) {
                member.term = term + 1;
                member.role = Role::Follower;
            } else if member.role == Role::ConfirmedLeader && member.log.history == log.history {
                member.role = Role::Leader;
            }
        }
        self.leaderships += 1;
        let author = self.leaderships;
        self.member_mut(at)?.log.push(term + 1, author);
        self.replicate(at)
    }

    /// Appends and replicates a change, once all earlier entries are committed.
    pub(super) fn propose(&mut self, leader: usize, change: impl FnOnce(&mut Log)) -> Option<()> {
        let Member { term, log, applied, .. } = self.member_mut(leader)?;
        if log.length != applied.length || log.history == History::Refounded {
            return None;
        }
        change(log);
        if log == applied {
            return None;
        }
        log.push(*term, applied.last_author());
        self.replicate(leader)
    }

    /// Sends the log to all members. They learn of its commit only in the next round.
    pub(super) fn replicate(&mut self, at: usize) -> Option<()> {
        let leader = self.member(at)?.open();
        let Member { term, log, applied, .. } = leader.data;
        let mut newest_term = term;
        let mut voters = vec![at];
        for to in 0..MACHINES {
            let Some(follower) = self.call(&leader, at, to) else { continue };
            if follower.term > term {
                newest_term = newest_term.max(follower.term);
                continue;
            }
            let before = follower.applied;
            let applied = if applied.length > before.length { applied } else { before };
            *follower = Member { term, role: Role::Follower, log, applied, ..*follower };
            self.require(log.contains(&before), Violation::LostEntry);
            voters.extend(log.nodes[to]?.votes.then_some(to));
        }
        let is_committed = self.count_quorum(&log, &voters);
        if is_committed {
            self.member_mut(at)?.applied = log;
            if let Some(committed) = self.committed.get_mut(log.history as usize) {
                let before = std::mem::replace(committed, log);
                self.require(log.contains(&before), Violation::LostEntry);
            }
        }
        let leader = self.member_mut(at)?;
        leader.term = newest_term;
        leader.role = match is_committed {
            _ if newest_term > term => Role::Follower,
            true => Role::ConfirmedLeader,
            false => Role::Leader,
        };
        Some(())
    }

    pub(super) fn send_first_entry(&mut self, at: usize, to: usize) -> Option<()> {
        self.member(to).filter(|it| it.log.length == 0)?;
        let leader = self.member(at).filter(|it| it.log.history == History::Original)?.open();
        let log = self.first_log();
        let joiner = self.call(&leader, at, to)?;
        *joiner = Member { term: leader.data.term, log, applied: log, ..*joiner };
        Some(())
    }

    /// Returns whether the members on these machines are a quorum, and records their directories.
    fn count_quorum(&mut self, log: &Log, voters: &[usize]) -> bool {
        for voter in voters.iter().filter(|_| log.history != History::Refounded) {
            let Member { id, mark, .. } = *self.member(*voter).expect("the voter has responded");
            let counted = &mut self.counted[log.history as usize][usize::from(id)];
            let before = std::mem::replace(counted, mark);
            self.require(before == 0 || before == mark, Violation::SecondDirectory);
        }
        voters.len() >= log.quorum()
    }

    /// Makes a call of a leader or a candidate. Returns the receiver if it accepts the call.
    fn call(&mut self, sender: &OpenMember, from: usize, to: usize) -> Option<&mut Member> {
        let Member { id, term, log, .. } = &sender.data;
        let target = log.nodes[to]?.id;
        let receiver = self.reach(from, to)?.open();
        if sender.known_mark(target).is_none() {
            sender.identity.learn(member_id(target), &receiver.respond_to_hello(*id)).ok()?;
            self.member_mut(from)?.known_peers[usize::from(target)] = sender.known_mark(target)?;
        }
        let header = sender.identity.header_to(member_id(target));
        self.stop_if_superseded(to, &receiver, &header);
        if is_former_member(&receiver, member_id(*id)) {
            return None;
        }
        let is_first_call = receiver.known_mark(*id).is_none();
        receiver.identity.check(Some(&header)).ok()?;
        self.require(!receiver.data.applied.has_removed(*id), Violation::FormerMemberHeard);
        let member = self.member_mut(to)?;
        if is_first_call {
            member.known_peers[usize::from(*id)] = receiver.known_mark(*id).unwrap_or(0);
        }
        (!is_earlier(*term, member.log.last_term)).then_some(member)
    }

    fn stop_if_superseded(&mut self, at: usize, local: &OpenMember, header: &PeerHeader) {
        if proves_superseded(local, header) {
            let Member { mark, log, .. } = &local.data;
            let node = self.committed.get(log.history as usize).and_then(|log| log.nodes[at]);
            self.require(node.is_none_or(|node| node.mark != Some(*mark)), Violation::WrongStop);
            self.machines[at].member = None;
            self.event = Some(Event::Superseded);
        }
    }

    pub(super) fn notify_silent(&mut self, leader: usize, at: usize) -> Option<()> {
        let node = self.member(leader)?.log.nodes[at].filter(|_| !self.follows(at, leader))?;
        let receiver = self.reach(leader, at)?.open();
        let sender = self.member(leader)?.open();
        let Member { id, mark, .. } = receiver.data;
        let target = if is_former_member(&sender, member_id(id)) { id } else { node.id };
        let header =
            PeerHeader { from_leader: true, ..sender.identity.header_to(member_id(target)) };
        self.stop_if_superseded(at, &receiver, &header);
        let is_wiped = node.id == id && node.mark.is_some_and(|recorded| recorded != mark);
        self.require(!is_wiped || self.member(at).is_none(), Violation::MissedStop);
        Some(())
    }

    pub(super) fn query_removal(&mut self, at: usize, leader: usize) -> Option<()> {
        let responder = self.reach(at, leader).filter(|_| !self.follows(at, leader))?;
        let local = self.member(at)?.open();
        let responder = responder.open();
        let Member { id, log, applied, .. } = &local.data;
        let theirs = &responder.data.log;
        let is_removed =
            self.committed.get(theirs.history as usize).is_some_and(|it| it.has_removed(*id));
        if proves_removal(&local, &responder.respond_to_hello(*id)) {
            let has_authority = match (log.history, theirs.history) {
                (History::Forced, History::Original) => false,
                // A forced cluster replaces the original, unless a former member has forced it.
                (History::Original, History::Forced) => {
                    !theirs.ids().any(|it| applied.has_removed(it))
                }
                _ => true,
            };
            self.require(log.length == 0 || (is_removed && has_authority), Violation::WrongStop);
            self.machines[at].member = None;
            self.event = Some(Event::Removed);
        } else if log.history == theirs.history {
            let knows_leader = log.nodes[leader] == theirs.nodes[leader];
            let is_joining = log.ids().all(|listed| listed != *id);
            self.require(!(is_removed && (knows_leader || is_joining)), Violation::MissedStop);
        } else if theirs.ids().all(|listed| listed != *id) {
            self.event = Some(Event::ClaimIgnored(theirs.history));
        }
        Some(())
    }
}
