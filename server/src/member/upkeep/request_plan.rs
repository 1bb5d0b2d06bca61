//! Decides on a request for a repair. It performs no I/O.
//!
//! Invariants: at most one repair runs at a time. A new ID is handed out only while no member has
//! seen a data directory with it, so two directories never vote under one ID. A member from before
//! a restore or a forced new cluster is denied.

use proto::admin::Repair;
use proto::admin::repair::State;
use raft::{ClusterMember, PeerUrl};
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{KnownIdentity, RepairContacts, RepairRequest};

use super::observe::RepairView;

const OTHER_HISTORY: &str = "the cluster or this member was restored or created again";
pub(super) const FAILED: &str = "a repair has failed: see `engram ctl repair status`";
pub(super) const IN_PROGRESS: &str = "the leader is replacing this member";

/// The leader's reaction to a request.
pub enum RepairPlan {
    /// The leader responds, and changes nothing.
    Respond(Decision),
    /// The leader records a repair of this member, if it finds witnesses.
    Begin(ClusterMember),
    /// The leader records a failure, because this member comes from a recent repair.
    Fail(ClusterMember),
}

impl RepairView {
    /// Decides on a request.
    pub fn plan(&self, request: &RepairRequest) -> RepairPlan {
        let Self { known, members, latest, .. } = self;
        let deny = |reason: &str| RepairPlan::Respond(Decision::Denied(reason.to_owned()));
        let contacts = request.contacts.clone().unwrap_or_default();
        if contacts.member_id != 0 && !shares_history(&contacts, self.cluster_id, &self.trusted) {
            return deny(OTHER_HISTORY);
        }
        let was_seen = |id: u64| known.iter().any(|it| it.member_id == id);
        let is_requester = |id: u64, urls: &[String]| {
            [0, id].contains(&contacts.member_id) && have_same_urls(urls, &request.peer_urls)
        };
        if let Some(own) =
            latest.as_ref().filter(|it| !it.uses_spare && is_requester(it.old_id, &it.peer_urls))
            && !was_seen(own.new_id)
        {
            let awaits_data =
                |it: &ClusterMember| it.id.0 == own.new_id && (it.is_pending || it.is_learner);
            if members.iter().any(awaits_data) && self.is_membership_applied {
                return RepairPlan::Respond(Decision::Granted(own.new_id));
            } else if own.state() == State::Running {
                return postpone(IN_PROGRESS);
            }
        }
        let old = members.iter().find(|it| is_requester(it.id.0, &it.peer_urls)).cloned();
        let Some(old) = old.filter(|_| !request.reason.is_empty()) else {
            return deny(explain_mismatch(members, contacts.member_id, &request.peer_urls));
        };
        if !was_seen(old.id.0) {
            return deny("no member that responds has seen this member run");
        }
        // A member that has started empty responds too, but with another data directory.
        let mut marks = known.iter().filter(|it| it.member_id == old.id.0);
        let has_one_directory = marks.next().is_some_and(|first| marks.all(|it| it == first));
        let is_new = contacts.member_id == 0
            && contacts.identities.iter().any(|it| it.member_id == old.id.0 && known.contains(it));
        let is_healthy = self.healthy.contains(&old.id.0);
        if has_one_directory && (is_new || is_healthy) {
            return deny("a healthy member runs at these peer URLs");
        }
        if ![contacts.member_id, request.confirmed_id].contains(&old.id.0) {
            return RepairPlan::Respond(Decision::Confirm(old.id.0));
        }
        let follows_latest = latest.as_ref().is_some_and(|it| it.new_id == old.id.0);
        match latest.as_ref().map(Repair::state) {
            Some(State::Failed) => postpone(FAILED),
            Some(State::Running) if follows_latest => RepairPlan::Fail(old),
            Some(State::Running) if !self.is_abandoned() => {
                postpone("another repair is in progress")
            }
            // An operator has reset this member's failure.
            Some(State::Canceled) if follows_latest => RepairPlan::Begin(old),
            _ if request.is_repeated || self.repaired.contains(&old.id.0) => RepairPlan::Fail(old),
            _ => RepairPlan::Begin(old),
        }
    }
}

fn postpone(reason: &str) -> RepairPlan {
    RepairPlan::Respond(Decision::Postponed(reason.to_owned()))
}

fn explain_mismatch(members: &[ClusterMember], id: u64, peer_urls: &[String]) -> &'static str {
    if members.iter().any(|it| it.id.0 == id) {
        "--initial-advertise-peer-urls differs from this member's URLs in the member list"
    } else if members.iter().any(|it| have_same_urls(&it.peer_urls, peer_urls)) {
        "the member at these peer URLs has another ID now: move the old data directory aside"
    } else {
        "this member was removed, or the cluster was forced to continue without it"
    }
}

/// Returns whether the requester and the cluster know the same data directories. A restore keeps
/// all IDs, but gives each member a new directory.
fn shares_history(contacts: &RepairContacts, cluster_id: u64, known: &[KnownIdentity]) -> bool {
    let matches = |claim: &KnownIdentity| {
        known.contains(claim) || known.iter().all(|it| it.member_id != claim.member_id)
    };
    contacts.cluster_id == cluster_id && contacts.identities.iter().all(matches)
}

fn have_same_urls(one: &[String], other: &[String]) -> bool {
    let parse = |urls: &[String]| PeerUrl::parse_all(urls.iter().map(String::as_str));
    parse(one) == parse(other)
}
