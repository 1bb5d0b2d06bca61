//! A simulated operator that adds, removes and replaces members while faults are injected.
//!
//! Invariants: changes are requested through the Cluster service of any member, as etcdctl does.
//! Each member slot is used once, so no member comes back under an old address. At the end of a
//! run, every added learner is promoted, and every member whose add request got no response is
//! removed.
//!
//! Must not know: which faults are active.

use std::sync::Arc;

use proto::etcdserverpb as pb;
use raft::StartError;
use store::MemberId;
use tokio::task::JoinHandle;
use tonic::Status;

use crate::clock;
use crate::cluster::SimCluster;
use crate::operator_client::{OperatorClient, OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;

/// Starts the operator if the plan includes membership changes.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> OperatorTask<MemberChanges> {
    let changes = MemberChanges {
        operator: OperatorClient::new(cluster, "operator"),
        joining: Vec::new(),
        strict: plan.strict_changes,
    };
    OperatorTask::start(
        plan.between_changes_ms.map(|interval_ms| move |pause| changes.run(pause, interval_ms)),
    )
}

/// Waits until the added members have joined, and removes the members that will never start. All
/// faults must have been healed first.
pub(crate) async fn finish(work: OperatorTask<MemberChanges>) {
    let Some(mut changes) = work.join().await else { return };
    for joining in changes.joining {
        drop(joining.await);
    }
    changes.operator.remove_unstarted().await;
}

/// The state of the operator that changes the membership during a run.
pub(crate) struct MemberChanges {
    operator: OperatorClient,
    joining: Vec<JoinHandle<()>>,
    /// Whether members reject a membership change that would break the quorum.
    strict: bool,
}

impl MemberChanges {
    async fn run(mut self, pause: Pause, (low, high): (u64, u64)) -> Self {
        loop {
            clock::pass(self.operator.dice.millis(low, high)).await;
            if pause.is_on() {
                return self;
            }
            match self.operator.dice.below(4) {
                0 => self.add(false).await,
                1 => self.add(true).await,
                2 => self.remove().await,
                _ => {
                    self.remove().await;
                    self.add(false).await;
                }
            }
        }
    }

    async fn add(&mut self, is_learner: bool) {
        let Some((member, peer_url)) = self.operator.cluster.spare() else { return };
        let request = pb::MemberAddRequest { peer_urls: vec![peer_url], is_learner };
        let description = format!("add m{member}{}", if is_learner { " as learner" } else { "" });
        let call = self.operator.call(&description, |process| {
            let (mut client, request) = (process.members(), request.clone());
            async move { client.member_add(request).await }
        });
        let id = match call.await {
            Some(Ok(response)) => response.member.map(|member| MemberId(member.id)),
            Some(Err(status)) if is_definite_failure(&status) => return,
            _ => None,
        };
        self.operator.cluster.added(member, id);
        let Some(id) = id else { return };
        let operator = OperatorClient::new(&self.operator.cluster, &format!("joining m{member}"));
        self.joining.push(tokio::spawn(operator.start_and_promote(member, id, is_learner)));
    }

    async fn remove(&mut self) {
        // The candidates include members that were added but never started.
        let cluster = &self.operator.cluster;
        let members = cluster.members_and_added();
        if members.len() < 2 {
            return;
        }
        let member = *self.operator.dice.pick(&members);
        // Unstarted members may have been added as voters, so this removal could leave the running
        // members without a quorum. Only strict reconfiguration checks reject such a removal.
        let waits_for_others =
            (0..cluster.size()).any(|other| other != member && cluster.is_unstarted(other));
        if waits_for_others && !self.strict {
            return;
        }
        let request = pb::MemberRemoveRequest { id: self.operator.cluster.id(member).0 };
        let description = format!("remove m{member}");
        let call = self.operator.call(&description, |process| {
            let mut client = process.members();
            async move { client.member_remove(request).await }
        });
        drop(call.await);
    }
}

impl OperatorClient {
    /// Starts a member that was added and, if it is a learner, promotes it.
    async fn start_and_promote(mut self, member: usize, id: MemberId, is_learner: bool) {
        clock::pass(self.dice.millis(0, 5_000)).await;
        while let Some(members) = self.member_slots(id).await {
            match self.cluster.join(member, &members).await {
                Ok(()) => break,
                // The member's peers are unreachable, or the membership has changed in the
                // meantime.
                Err(StartError::Join(reason)) => {
                    self.cluster.world.note(format_args!("m{member} cannot join yet: {reason}"));
                    clock::pass(RETRY_INTERVAL).await;
                }
                Err(error) => {
                    return self
                        .cluster
                        .world
                        .report(format_args!("m{member} cannot join: {error}"));
                }
            }
        }
        let description = format!("promote m{member}");
        while is_learner && self.member_slots(id).await.is_some() {
            let request = pb::MemberPromoteRequest { id: id.0 };
            let call = self.call(&description, |process| {
                let mut client = process.members();
                async move { client.member_promote(request).await }
            });
            match call.await {
                Some(Ok(_)) => return,
                Some(Err(status))
                    if status.message().ends_with("only promote a learner member") =>
                {
                    return;
                }
                _ => clock::pass(RETRY_INTERVAL).await,
            }
        }
    }

    /// Returns the slot indexes of all members, or `None` if `id` has been removed from the
    /// cluster.
    async fn member_slots(&mut self, id: MemberId) -> Option<Vec<usize>> {
        let members = self.list().await;
        let is_listed = members.iter().any(|member| member.id == id.0);
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        is_listed.then(|| urls.filter_map(|url| self.cluster.with_url(url)).collect())
    }

    /// Requests a linearizable member list, retrying until the request succeeds.
    async fn list(&mut self) -> Vec<pb::Member> {
        loop {
            let request = pb::MemberListRequest { linearizable: true };
            let call = self.call("list", |process| {
                let mut client = process.members();
                async move { client.member_list(request).await }
            });
            if let Some(Ok(response)) = call.await {
                return response.members;
            }
            clock::pass(RETRY_INTERVAL).await;
        }
    }

    /// Removes the members whose add request got no response. The cluster may list these members,
    /// but they are never started.
    async fn remove_unstarted(&mut self) {
        loop {
            let members = self.list().await;
            let unstarted = members.iter().find(|member| {
                let mut slots =
                    member.peer_urls.iter().filter_map(|url| self.cluster.with_url(url));
                slots.any(|slot| self.cluster.is_abandoned(slot))
            });
            let Some(request) = unstarted.map(|member| pb::MemberRemoveRequest { id: member.id })
            else {
                return;
            };
            let call = self.call("remove the unstarted", |process| {
                let mut client = process.members();
                async move { client.member_remove(request).await }
            });
            if !matches!(call.await, Some(Ok(_))) {
                clock::pass(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns whether the error guarantees that the request had no effect.
fn is_definite_failure(status: &Status) -> bool {
    !status.message().contains("timed out") && !status.message().contains("stopped")
}
