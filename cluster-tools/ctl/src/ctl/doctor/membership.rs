//! Checks which members are up and whether there is a quorum, and advises how to recover a lost
//! quorum.
//!
//! Invariant: `--force-new-cluster` and a restore are advised only if nothing indicates that a
//! majority of voters is running, and only after the steps that lose no data.

use super::super::observe::{ObservedError, Sample, count_voters};
use super::certificates::any_expired;
use super::examination::{Examination, MemberTests};
use super::finding::Finding;
use super::storage::is_damaged;
use crate::catalogue::{self, Id};

const RENEW: &str = "renew the expired certificates; members reload them without a restart";
const SEE_QUORUM: &str = "see the check `quorum`, then the log of each running member";
const UNUSABLE: &str =
    "the other members run but cannot be used: see the checks `members` and `links`";

/// Checks that each member responds, and that the response carries that member's ID.
pub(super) fn check_members(examination: &Examination) -> Finding {
    let unlisted = examination.list_error.iter().map(|reason| {
        let finding = Finding::bad("members", format!("the member list cannot be read: {reason}"));
        let errors = examination.samples.iter().filter_map(|sample| sample.status.as_ref().err());
        let advice = errors.chain([reason]).find_map(|error| access_advice(error));
        let default_advice = match examination.samples.iter().any(is_running) {
            true => SEE_QUORUM,
            false => "check --endpoints, and start the members",
        };
        finding.with_next_step(advice.unwrap_or(default_advice))
    });
    let parts = unlisted.chain(examination.samples.iter().map(check_member));
    let responding = examination.responding().map(|_| Finding::ok("members", String::new()));
    let parts = responding.chain(parts).collect();
    Finding::worst("members", parts, format!("all {} respond", examination.samples.len()))
}

fn check_member(sample: &Sample) -> Finding {
    let name = sample.name();
    match &sample.status {
        Ok(status) if status.header.is_some_and(|it| Some(it.member_id) != sample.id()) => {
            Finding::bad("members", format!("another member responds at the client URL of {name}"))
                .with_next_step(
                    "give each member its own --advertise-client-urls, and check its data",
                )
        }
        Ok(_) => match (sample.target.member.as_ref(), &sample.target.endpoint) {
            (Some(member), Some(used)) if !member.client_urls.contains(used) => {
                let text = format!("this machine reaches {name} at {used}, not at its client URL");
                Finding::skipped("members", text)
            }
            _ => Finding::ok("members", name),
        },
        Err(error) if error.id == Id::Learner => {
            Finding::skipped("members", format!("{name} is a learner, which accepts no login"))
        }
        Err(error) if sample.reports_leader().is_some() => {
            Finding::warning("members", format!("{name} is running but does not respond ({error})"))
                .with_next_step(access_advice(error).unwrap_or(SEE_QUORUM))
        }
        Err(error) => {
            let start = format!(
                "start {name} or read its log; only if its data is lost, run `engram ctl member \
                 replace {name} --name NAME --peer-urls URL`"
            );
            Finding::warning("members", format!("{name} does not respond ({error})"))
                .with_next_step(access_advice(error).unwrap_or(&start))
        }
    }
}

/// Returns the next step if the error shows a running server that this client cannot use.
fn access_advice(error: &ObservedError) -> Option<&'static str> {
    let id = error.id;
    let is_login = matches!(id, Id::NoUser | Id::BadPassword | Id::PermissionDenied | Id::Learner);
    let is_port = matches!(id, Id::Tls | Id::PlainPort | Id::NotGrpc | Id::PeerPort);
    (is_login || is_port).then(|| catalogue::entry(id).next)
}

/// Returns whether there is any evidence that the member's process is running.
fn is_running(sample: &Sample) -> bool {
    let error = sample.status.as_ref().err();
    error.is_none_or(|error| access_advice(error).is_some() || sample.reports_leader().is_some())
}

/// Returns whether a member's read failed for lack of a leader, a quorum or a link.
fn is_stalled(tests: &MemberTests) -> bool {
    let stalls = [Id::Timeout, Id::NoLeader, Id::Unavailable, Id::Unreachable];
    matches!(&tests.read, Some(Err(failure)) if stalls.contains(&failure.id))
}

/// Checks whether enough voters are serving for a quorum, and how many more may fail.
pub(super) fn check_quorum(examination: &Examination, now_s: i64) -> Finding {
    let responds = examination.responding().next().is_some();
    if examination.list_error.is_some() && responds {
        return Finding::skipped("quorum", "the voting members are not known".to_owned());
    }
    if !responds && !examination.is_quorum_proven {
        let finding = Finding::bad("quorum", "unknown: no member responds".to_owned());
        return finding.with_next_step(recovery_steps(examination, now_s));
    }
    let (all, _, quorum) = count_voters(&examination.samples);
    let serving =
        examination.responding().filter(|(it, _, tests)| it.is_voter() && !is_stalled(tests));
    let healthy = serving.count().min(all);
    let counts = format!("{healthy} of {all} voting members are healthy, {quorum} are needed");
    match healthy.checked_sub(quorum) {
        // A linearizable read proves a quorum, even if this machine does not reach its members.
        None if healthy > 0 || examination.is_quorum_proven => {
            Finding::bad("quorum", format!("{counts}, yet a quorum serves reads"))
                .with_next_step(UNUSABLE)
        }
        None => Finding::bad("quorum", format!("{counts}: no writes are possible"))
            .with_next_step(recovery_steps(examination, now_s)),
        Some(0) if all > healthy => {
            Finding::warning("quorum", format!("{counts}: none may be lost"))
                .with_next_step("bring back the members that the other checks report")
        }
        Some(0) if all > 1 => Finding::warning("quorum", format!("{counts}: none may be lost"))
            .with_next_step("add a member: `engram ctl member add NAME --learner --peer-urls URL`"),
        Some(0) => Finding::ok("quorum", format!("{counts}: a single-member cluster")),
        Some(margin) if all % 2 == 0 => Finding::warning(
            "quorum",
            format!("{counts}: {margin} may be lost, the same as with one member fewer"),
        )
        .with_next_step("an odd number of voting members is just as safe, and cheaper"),
        Some(margin) => Finding::ok("quorum", format!("{counts}: {margin} may be lost")),
    }
}

/// Returns the steps that bring a quorum back, from the least to the most destructive.
fn recovery_steps(examination: &Examination, now_s: i64) -> String {
    let (_, _, quorum) = count_voters(&examination.samples);
    let voters = || examination.samples.iter().filter(|sample| sample.is_voter());
    let errors = || voters().filter_map(|sample| Some((sample, sample.status.as_ref().err()?)));
    let down: Vec<_> = voters().filter(|sample| !is_running(sample)).map(Sample::name).collect();
    let access = errors().find_map(|(_, error)| access_advice(error));
    let has_leader = voters().any(|sample| sample.reports_leader() == Some(true));
    // Without the member list, the user's endpoints may cover only a minority of the voters.
    let knows_voters = examination.list_error.is_none() || access.is_some();
    if has_leader || (knows_voters && voters().count() - down.len() >= quorum) {
        let network = "enough members run, so keep their data: check the network between their \
                       peer URLs, their peer certificates and their disks";
        let step = if any_expired(examination, now_s) { RENEW } else { access.unwrap_or(network) };
        return step.to_owned();
    }
    // A member with damaged files would not restart, so it cannot be the survivor.
    let survivors = voters().filter(|sample| !is_damaged(sample));
    let survivors = survivors.filter_map(|sample| Some((sample, committed_index(sample)?)));
    let survivor = survivors.max_by_key(|(_, index)| *index);
    let survivor =
        survivor.map_or("the member with the newest data".to_owned(), |(sample, _)| sample.name());
    let down = if down.is_empty() { "the other members".to_owned() } else { down.join(", ") };
    format!(
        "1. start {down} and leave them running: a member accepts no clients until it has a \
         quorum. 2. If they run, check the network and renew expired certificates. \
         3. If they are lost for good, restart {survivor} once with --force-new-cluster, which \
         keeps its data. 4. Only if no member's data is left, restore from a snapshot"
    )
}

fn committed_index(sample: &Sample) -> Option<u64> {
    match &sample.status {
        Ok(status) => Some(status.raft_index),
        Err(_) => sample.metric("etcd_server_proposals_committed_total").map(|index| index as u64),
    }
}

/// Checks that all members name the same leader.
pub(super) fn check_leader(examination: &Examination) -> Finding {
    let views = examination.responding().map(|(_, status, _)| (status.leader, status.raft_term));
    let mut views: Vec<_> = views.collect();
    views.sort_unstable();
    views.dedup();
    match views.as_slice() {
        [] => Finding::unchecked("leader"),
        [.., (0, term)] => Finding::bad("leader", format!("none in term {term}"))
            .with_next_step("follow the steps of the check `quorum`"),
        [(leader, term)] => Finding::ok(
            "leader",
            format!("{leader:x}, term {term} ({})", examination.name_of(*leader)),
        ),
        _ => {
            let each = examination.responding().map(|(sample, status, _)| match status.leader {
                0 => format!("{} has none", sample.name()),
                id => {
                    let (name, term) = (sample.name(), status.raft_term);
                    format!("{name} reports leader {} in term {term}", examination.name_of(id))
                }
            });
            Finding::warning("leader", each.collect::<Vec<_>>().join(", "))
                .with_next_step("run this again: an election may be in progress")
        }
    }
}

/// Reports learners that have not been promoted yet.
pub(super) fn check_learners(examination: &Examination) -> Finding {
    let learners = examination.samples.iter().filter(|sample| !sample.is_voter()).map(Sample::name);
    let learners: Vec<_> = learners.collect();
    match learners.first() {
        None if examination.list_error.is_some() => Finding::unchecked("learners"),
        None => Finding::ok("learners", "none".to_owned()),
        Some(first) => {
            Finding::warning("learners", format!("{} does not vote yet", learners.join(", ")))
                .with_next_step(format!("engram ctl member promote {first}, when it is in sync"))
        }
    }
}

/// Checks that all members run the same version. A skew of over one minor version is a fault.
pub(super) fn check_versions(examination: &Examination) -> Finding {
    let mut all: Vec<_> =
        examination.responding().map(|(_, status, _)| status.version.clone()).collect();
    all.sort();
    all.dedup();
    let minor = |version: &String| {
        let mut parts = version.split('.').map(|part| part.parse::<u64>().unwrap_or(0));
        (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
    };
    let mut minors: Vec<_> = all.iter().map(minor).collect();
    minors.dedup();
    let text = all.join(", ");
    let next = "bring all members to the same version, one at a time";
    match minors.as_slice() {
        [] => Finding::unchecked("versions"),
        [_] if all.len() == 1 => Finding::ok("versions", text),
        [(a, b), (c, d)] if a != c || d.abs_diff(*b) > 1 => {
            Finding::bad("versions", format!("{text}: more than one minor version apart"))
                .with_next_step(next)
        }
        [_] | [_, _] => Finding::warning("versions", text).with_next_step(next),
        _ => Finding::bad("versions", text).with_next_step(next),
    }
}
