//! The operator's calls of the Cluster service. Each call is recorded in the member book, and each
//! member list in a response is checked against that book.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::etcdserverpb as pb;
use services::etcdserverpb::cluster_client::ClusterClient;
use store::MemberId;
use tokio::time::timeout;
use tonic::{Response, Status};

use crate::clock;
use crate::cluster::SimCluster;
use crate::member_book::MemberFact;
use crate::network::{member_at, peer_url};
use crate::operator_client::{OperatorClient, RETRY_INTERVAL};
use crate::rare::RareState;
use crate::schedule::SimService;

/// The reason why a change was not acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeFailure {
    Rejected,
    Unknown,
}

/// A client of the Cluster service that makes one call at a time.
pub(super) struct MemberCalls {
    cluster: Arc<SimCluster>,
    client: OperatorClient,
    /// The share of the changes that are cancelled early, in thousandths.
    pub(super) cancelled_per_mille: u32,
    /// The facts that were certain when the latest call began.
    known: BTreeSet<MemberFact>,
}

impl MemberCalls {
    pub(super) fn new(cluster: &Arc<SimCluster>, name: &str) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            client: OperatorClient::new(cluster, name),
            cancelled_per_mille: 0,
            known: BTreeSet::new(),
        }
    }

    pub(super) async fn add(
        &mut self,
        member: usize,
        is_learner: bool,
    ) -> Result<MemberId, ChangeFailure> {
        let url = peer_url(member, 0);
        let request = pb::MemberAddRequest { peer_urls: vec![url.clone()], is_learner };
        let call = self.change(MemberFact::UrlGiven(url), |mut client| async move {
            client.member_add(request).await
        });
        let response = call.await?;
        let id = response.member.map_or(0, |member| member.id);
        let role =
            if is_learner { MemberFact::AddedAsLearner(id) } else { MemberFact::Promoted(id) };
        self.confirm(MemberFact::Added(id));
        self.confirm(role);
        self.check("Cluster/MemberAdd", &response.members);
        Ok(MemberId(id))
    }

    pub(super) async fn remove(&mut self, id: u64) {
        let call = self.change(MemberFact::Removed(id), |mut client| async move {
            client.member_remove(pb::MemberRemoveRequest { id }).await
        });
        if let Ok(response) = call.await {
            self.check("Cluster/MemberRemove", &response.members);
        }
    }

    pub(super) async fn promote(&mut self, id: u64) {
        let call = self.change(MemberFact::Promoted(id), |mut client| async move {
            client.member_promote(pb::MemberPromoteRequest { id }).await
        });
        if let Ok(response) = call.await {
            self.check("Cluster/MemberPromote", &response.members);
        }
    }

    /// Gives a member a peer URL that has never been used.
    pub(super) async fn update(&mut self, id: u64, url: String) {
        let request = pb::MemberUpdateRequest { id, peer_urls: vec![url.clone()] };
        let call = self.change(MemberFact::UrlGiven(url.clone()), |mut client| async move {
            client.member_update(request).await
        });
        let Ok(response) = call.await else { return };
        // An earlier update with an unknown outcome may still take effect, but no other can.
        for fact in self.known.clone() {
            if let MemberFact::UrlGiven(old) = fact
                && old != url
                && member_at(&old) == member_at(&url)
            {
                self.confirm(MemberFact::UrlReplaced(id, old));
            }
        }
        self.check("Cluster/MemberUpdate", &response.members);
    }

    /// Requests a linearizable member list, retrying until the request succeeds.
    pub(super) async fn list(&mut self) -> Vec<pb::Member> {
        loop {
            self.known = self.cluster.book.lock().certain.clone();
            let request = pb::MemberListRequest { linearizable: true };
            let call = self.client.call("list", |process| {
                let mut client = process.members();
                async move { client.member_list(request).await }
            });
            if let Some(Ok(response)) = call.await {
                self.check("Cluster/MemberList", &response.members);
                return response.members;
            }
            clock::pass(RETRY_INTERVAL).await;
        }
    }

    /// Requests the change that makes `fact` true.
    async fn change<T, F>(
        &mut self,
        fact: MemberFact,
        call: impl FnOnce(ClusterClient<SimService>) -> F,
    ) -> Result<T, ChangeFailure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.known = self.cluster.book.lock().certain.clone();
        self.cluster.book.lock().allow(fact.clone());
        let dice = &mut self.client.dice;
        let cancel_after = dice.chance(self.cancelled_per_mille).then(|| dice.millis(1, 200));
        let description = format!("{fact:x?}");
        self.cluster.world.note(format_args!("operator requests {description}"));
        let call = self.client.call(&description, |process| call(process.members()));
        let response = match cancel_after {
            Some(span) => timeout(span, call).await.ok().flatten(),
            None => call.await,
        };
        match response {
            Some(Ok(response)) => {
                self.confirm(fact);
                Ok(response)
            }
            Some(Err(status)) if is_definite_failure(&status) => {
                self.cluster.book.lock().withdraw(&fact);
                Err(ChangeFailure::Rejected)
            }
            _ => {
                self.cluster.world.reach(RareState::MemberChangeUnknown);
                Err(ChangeFailure::Unknown)
            }
        }
    }

    fn confirm(&mut self, fact: MemberFact) {
        self.cluster.book.lock().certain.insert(fact.clone());
        self.known.insert(fact);
    }

    fn check(&self, rpc: &'static str, list: &[pb::Member]) {
        let outcome = self.cluster.book.lock().check(&self.known, list);
        self.cluster.world.check_response(rpc, outcome);
    }
}

/// Returns whether the error guarantees that the request had no effect.
fn is_definite_failure(status: &Status) -> bool {
    !status.message().contains("timed out") && !status.message().contains("stopped")
}
