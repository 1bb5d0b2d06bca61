//! The leader's decision on a request for a repair.
//!
//! Invariants: at most one repair runs at a time. A new ID is handed out only while no member has
//! seen a data directory with it, so two directories never vote under one ID. A member from before
//! a restore or a forced new cluster is denied.

use proto::admin::Repair;
use proto::admin::repair::State;
use raft::{ClusterMember, PeerUrl};
use raft_proto::peer::repair_response::Result as Decision;
use raft_proto::peer::{KnownIdentity, RepairContacts, RepairRequest, RepairResponse};
use store::MemberId;

use super::agreement::{Agreement, health_of};
use super::record;
use crate::member::Member;
use crate::member::error::ServeError;

/// The free space that a repair needs beyond the size of the state, for the log and a flush.
const SPARE_BYTES: u64 = 256 << 20;
const OTHER_HISTORY: &str = "the cluster or this member was restored or created again";
const FAILED: &str = "a repair has failed: see `engram ctl repair status`";
const IN_PROGRESS: &str = "the leader is replacing this member";

pub(crate) async fn respond(leader: &Member, request: &RepairRequest) -> RepairResponse {
    let decided = decide(leader, request).await;
    RepairResponse {
        result: Some(decided.unwrap_or_else(|error| Decision::Postponed(error.to_string()))),
    }
}

async fn decide(leader: &Member, request: &RepairRequest) -> Result<Decision, ServeError> {
    let deny = |reason: &str| Ok(Decision::Denied(reason.to_owned()));
    let contacts = request.contacts.clone().unwrap_or_default();
    let agreement = Agreement::establish(leader).await;
    leader.read_index().await?;
    let known_to = |counts: &dyn Fn(u64) -> bool| {
        let reports = agreement.reports.iter().filter(|(id, _)| counts(**id)).flat_map(|it| it.1);
        let reported = reports.flat_map(|report| report.identities.clone());
        Vec::from_iter(reported.chain(leader.consensus.known_identities()))
    };
    // A member that responds without following the leader may have another history itself.
    let (known, trusted) =
        (known_to(&|_| true), known_to(&|id| leader.consensus.is_live(MemberId(id))));
    if contacts.member_id != 0 && !shares_history(&contacts, leader.ids.cluster_id, &trusted) {
        return deny(OTHER_HISTORY);
    }
    let was_seen = |id: u64| known.iter().any(|it| it.member_id == id);
    let is_requester = |id: u64, urls: &[String]| {
        [0, id].contains(&contacts.member_id) && have_same_urls(urls, &request.peer_urls)
    };
    let (members, latest) = (leader.consensus.members(), leader.reader.repair());
    if let Some(own) =
        latest.as_ref().filter(|it| !it.uses_spare && is_requester(it.old_id, &it.peer_urls))
        && !was_seen(own.new_id)
    {
        let awaits_data =
            |it: &ClusterMember| it.id.0 == own.new_id && (it.is_pending || it.is_learner);
        if members.iter().any(awaits_data)
            && leader.consensus.membership_index() <= leader.reader.applied_index()
        {
            return Ok(Decision::Granted(own.new_id));
        } else if own.state() == State::Running {
            return Ok(Decision::Postponed(IN_PROGRESS.to_owned()));
        }
    }
    let old = members.iter().find(|it| is_requester(it.id.0, &it.peer_urls)).cloned();
    let Some(old) = old.filter(|_| !request.reason.is_empty()) else {
        return deny(explain_mismatch(&members, contacts.member_id, &request.peer_urls));
    };
    if !was_seen(old.id.0) {
        return deny("no member that responds has seen this member run");
    }
    // A member that has started empty responds too, but with another data directory.
    let mut marks = known.iter().filter(|it| it.member_id == old.id.0);
    let has_one_directory = marks.next().is_some_and(|first| marks.all(|it| it == first));
    let is_new = contacts.member_id == 0
        && contacts.identities.iter().any(|it| it.member_id == old.id.0 && known.contains(it));
    let is_healthy = health_of(&agreement.reports, old.id.0).is_some_and(|it| it.damage.is_empty());
    if has_one_directory && (is_new || is_healthy) {
        return deny("a healthy member runs at these peer URLs");
    }
    if ![contacts.member_id, request.confirmed_id].contains(&old.id.0) {
        return Ok(Decision::Confirm(old.id.0));
    }
    let outcome = begin(leader, request, &agreement, old, latest).await?;
    Ok(Decision::Postponed(outcome.to_owned()))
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

/// Records a new repair if that is safe. Returns the reason why the requester has to ask again.
async fn begin(
    leader: &Member,
    request: &RepairRequest,
    agreement: &Agreement,
    old: ClusterMember,
    latest: Option<Repair>,
) -> Result<&'static str, ServeError> {
    let follows_latest = latest.as_ref().is_some_and(|it| it.new_id == old.id.0);
    let has_failed = match latest.as_ref().map(Repair::state) {
        Some(State::Failed) => return Ok(FAILED),
        Some(State::Running) if follows_latest => true,
        Some(State::Running) => return Ok("another repair is in progress"),
        // An operator has reset this member's failure.
        Some(State::Canceled) if follows_latest => false,
        _ => request.is_repeated || leader.upkeep.repaired.lock().contains_key(&old.id.0),
    };
    let (sequence, reason) = (latest.map_or(0, |it| it.sequence), request.reason.clone());
    let ClusterMember { id, peer_urls, is_learner, .. } = old;
    let mut repair =
        Repair { sequence, old_id: id.0, peer_urls, is_learner, reason, ..Repair::default() };
    leader.enable_controls(Some(id.0)).await?;
    if has_failed {
        let reason = format!("the repaired member needs a repair again: {}", repair.reason);
        return record(leader, Repair { new_id: id.0, reason, ..repair }, State::Failed)
            .await
            .map(|()| FAILED);
    }
    let (needed, available) =
        (leader.reader.sizes().total_bytes + SPARE_BYTES, request.available_bytes);
    if available < needed {
        let (needed, available) = (needed >> 20, available >> 20);
        let text =
            format!("a second copy of the data needs {needed} MiB, and {available} MiB are free");
        return Err(ServeError::Precondition(text));
    }
    repair.witnesses = agreement.witnesses(leader, id.0)?;
    let (token, index) =
        (&leader.config.initial_cluster_token, leader.consensus.membership_index());
    repair.new_id = raft::added_member_id(&repair.peer_urls, token, index, leader.new_nonce()).0;
    record(leader, repair, State::Running).await.map(|()| IN_PROGRESS)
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
