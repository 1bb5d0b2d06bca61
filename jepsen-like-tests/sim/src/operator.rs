//! A simulated operator that adds, removes, replaces and moves members while faults are injected.
//!
//! Invariants: changes are requested through the Cluster service of any member, as etcdctl does.
//! Each member slot is added once. At the end of a run, every learner is promoted, and every member
//! that will never run is removed.
//!
//! Must not know: which faults are active.

mod calls;

use std::sync::Arc;
use std::time::Duration;

use proto::admin::repair::State;
use raft::{ClusterMember, StartError};
use store::MemberId;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use self::calls::{ChangeFailure, MemberCalls};
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::member_book::MemberFact;
use crate::network::{member_at, peer_url};
use crate::operator_client::{OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::rare::RareState;
use crate::verdict::{LIVENESS_TIMEOUT, describe, eventually, members_converged, write_through};
use crate::{clock, repair};

/// The time that a healthy cluster has to complete all repairs and changes of members.
const CHANGES_TIMEOUT: Duration = Duration::from_secs(90);

/// Adds the members that the run needs before its faults, and starts the operator.
pub(crate) async fn start(
    cluster: &Arc<SimCluster>,
    plan: &SimPlan,
) -> OperatorTask<MemberChanges> {
    let mut changes = MemberChanges {
        cluster: Arc::clone(cluster),
        plan: plan.clone(),
        calls: MemberCalls::new(cluster, "operator"),
        dice: cluster.world.dice("changes"),
        joining: Vec::new(),
        updates: 0,
    };
    // A cluster needs three voters to survive the loss of one.
    if repair::destroys_data(cluster) || plan.has_spare || cluster.world.has(Feature::Growth) {
        for member in plan.members..3 {
            changes.add_and_wait(member).await;
        }
    }
    if let Some(spare) = plan.spare() {
        cluster.book.lock().has_spare = true;
        // The spare may replace a member before that member is repaired.
        cluster.roster.lock().unrepairable.extend(0..cluster.size());
        changes.add_and_wait(spare).await;
    }
    OperatorTask::start(Some(move |pause| changes.run(pause)))
}

/// Completes all changes of members. All faults must have been healed first.
pub(crate) async fn finish(work: OperatorTask<MemberChanges>) {
    let Some(mut changes) = work.join().await else { return };
    let cluster = Arc::clone(&changes.cluster);
    let clean_up = async {
        while !changes.clean_up().await {
            clock::pass(RETRY_INTERVAL).await;
        }
    };
    if timeout(CHANGES_TIMEOUT, clean_up).await.is_err() {
        let members = describe(&cluster);
        cluster.world.report(format_args!("the changes of members do not end: {members:?}"));
    }
    repair::check_repair_counts(&cluster);
}

/// Closes the peer URLs that updates have replaced, and checks that no member needs them.
pub(crate) async fn close_former_urls(cluster: &SimCluster) {
    let members = cluster.committed_members().filter(|_| cluster.world.has(Feature::Updates));
    let Some(members) = members else { return };
    cluster.network.keep_only(members.into_iter().flat_map(|it| it.peer_urls).collect());
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    for member in cluster.running() {
        write_through(cluster, member, deadline).await;
    }
    let failure = "members did not agree at their new URLs";
    eventually(cluster, deadline, failure, || members_converged(cluster)).await;
}

/// The state of the operator that changes the membership during a run.
pub(crate) struct MemberChanges {
    cluster: Arc<SimCluster>,
    plan: SimPlan,
    calls: MemberCalls,
    dice: Dice,
    joining: Vec<JoinHandle<()>>,
    updates: u16,
}

impl MemberChanges {
    async fn run(mut self, pause: Pause) -> Self {
        let (low, high) = self.plan.between_changes_ms;
        let joins = self.cluster.world.has(Feature::Joins);
        let updates = self.cluster.world.has(Feature::Updates);
        self.calls.cancelled_per_mille = 200;
        loop {
            clock::pass(self.dice.millis(low, high)).await;
            if pause.is_on() {
                self.calls.cancelled_per_mille = 0;
                return self;
            }
            match self.dice.below(if updates { 6 } else { 4 }) {
                0 if joins => self.add(false).await,
                1 if joins => self.add(true).await,
                2 if joins => self.remove().await,
                3 if joins => {
                    self.remove().await;
                    self.add(false).await;
                }
                _ if updates => self.update().await,
                _ => {}
            }
            drop(timeout(RETRY_INTERVAL, self.calls.list()).await);
        }
    }

    async fn add(&mut self, is_learner: bool) {
        let Some(member) = self.cluster.free_slot() else { return };
        let added = self.calls.add(member, is_learner).await;
        if added != Err(ChangeFailure::Rejected) {
            self.cluster.added(member, added.ok());
        }
        let Ok(id) = added else { return };
        let (cluster, delay) = (Arc::clone(&self.cluster), self.dice.millis(0, 5_000));
        self.joining.push(tokio::spawn(async move {
            let mut calls = MemberCalls::new(&cluster, &format!("joining m{member}"));
            clock::pass(delay).await;
            join(&cluster, &mut calls, member, id).await;
            while calls.list().await.iter().any(|it| it.id == id.0 && it.is_learner) {
                calls.promote(id.0).await;
                clock::pass(RETRY_INTERVAL).await;
            }
        }));
    }

    /// Adds a voter or the spare to a healthy cluster, and starts it.
    async fn add_and_wait(&mut self, member: usize) {
        let is_spare = self.plan.spare() == Some(member);
        let added = loop {
            match self.calls.add(member, is_spare).await {
                Err(ChangeFailure::Rejected) => clock::pass(RETRY_INTERVAL).await,
                added => break added.ok(),
            }
        };
        let Some(id) = added else {
            return self
                .cluster
                .world
                .report(format_args!("adding m{member} timed out without faults"));
        };
        self.cluster.added(member, added);
        self.cluster.book.lock().allow(MemberFact::Promoted(id.0));
        join(&self.cluster, &mut self.calls, member, id).await;
    }

    async fn remove(&mut self) {
        // The candidates include members that were added but never started.
        let cluster = &self.cluster;
        let mut members = cluster.members_and_added();
        members.retain(|member| self.plan.spare() != Some(*member));
        if members.len() < 2 {
            return;
        }
        let member = *self.dice.pick(&members);
        // Unstarted members may have been added as voters, so this removal could leave the running
        // members without a quorum. Only strict reconfiguration checks reject such a removal.
        let waits_for_others =
            (0..cluster.size()).any(|other| other != member && cluster.is_unstarted(other));
        if (waits_for_others && !self.plan.strict_changes) || !cluster.can_remove(member) {
            return;
        }
        // A removal cancels a repair, and can take away all peers that a wiped member knows.
        cluster.roster.lock().unrepairable.extend(0..cluster.size());
        self.calls.remove(cluster.id(member).0).await;
    }

    async fn update(&mut self) {
        let member = *self.dice.pick(&self.cluster.members());
        // The member keeps its flags, and a repair requires that they have its present URL.
        self.cluster.roster.lock().unrepairable.insert(member);
        self.updates += 1;
        self.calls.update(self.cluster.id(member).0, peer_url(member, self.updates)).await;
    }

    /// Takes one step towards a cluster whose members all run and vote. Returns true once no step
    /// is left.
    async fn clean_up(&mut self) -> bool {
        let cluster = Arc::clone(&self.cluster);
        self.calls.list().await;
        let leader = cluster.leader().and_then(|leader| cluster.process(leader));
        let Some((leader, listed)) = leader.zip(cluster.committed_members()) else { return false };
        let in_use = cluster.members_and_added();
        if let Some(closed) = listed.iter().find(|it| !in_use.contains(&slot_of(it))) {
            self.calls.remove(closed.id.0).await;
            return false;
        }
        let repair = leader.reader().repair();
        if repair.as_ref().is_some_and(|it| it.state() == State::Running)
            || !self.joining.iter().all(JoinHandle::is_finished)
        {
            return false;
        }
        if let Some(learner) = listed.iter().find(|it| it.is_learner) {
            self.calls.promote(learner.id.0).await;
            return false;
        }
        if repair.as_ref().is_some_and(|it| it.state() == State::Failed) {
            cluster.world.report(format_args!("a repair has failed: {repair:x?}"));
        } else if repair.is_some_and(|it| it.uses_spare) {
            cluster.world.reach(RareState::SpareUsed);
        }
        for member in in_use.into_iter().filter(|it| listed.iter().all(|m| slot_of(m) != *it)) {
            // A removed member is not restarted, but it has to stop by itself if it can know.
            cluster.close(member);
            if !can_learn_of_removal(&cluster, member, &listed) {
                cluster.switch_off(member, &mut self.dice).await;
            }
        }
        true
    }
}

/// Starts a member that was added, unless it is removed first.
async fn join(cluster: &Arc<SimCluster>, calls: &mut MemberCalls, member: usize, id: MemberId) {
    loop {
        let listed = calls.list().await;
        if listed.iter().all(|it| it.id != id.0) {
            return cluster.close(member);
        }
        let urls = Vec::from_iter(listed.into_iter().flat_map(|it| it.peer_urls));
        match cluster.join(member, &urls).await {
            Ok(()) => return,
            // The member's peers are unreachable, or the membership has changed in the meantime.
            Err(StartError::Join(reason)) => {
                cluster.world.note(format_args!("m{member} cannot join yet: {reason}"));
                clock::pass(RETRY_INTERVAL).await;
            }
            Err(error) => {
                return cluster.world.report(format_args!("m{member} cannot join: {error}"));
            }
        }
    }
}

fn slot_of(member: &ClusterMember) -> usize {
    member_at(&member.peer_urls[0])
}

/// Returns whether a removed member runs, and knows one of the present members. A member that is
/// still catching up also knows the members in its flags.
fn can_learn_of_removal(cluster: &SimCluster, member: usize, listed: &[ClusterMember]) -> bool {
    let Some(process) = cluster.process(member) else { return false };
    let known = process.consensus().members();
    let knows = |id: MemberId| known.iter().any(|it| it.id == id);
    let config = cluster.config(member);
    let is_in_flags =
        |slot: usize| config.initial_cluster.members.iter().any(|it| it.name == format!("m{slot}"));
    listed.iter().any(|it| knows(it.id) || (!knows(cluster.id(member)) && is_in_flags(slot_of(it))))
}
