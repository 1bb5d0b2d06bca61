//! Checks which members are up and whether there is a quorum, and advises how to recover a lost
//! quorum.
//!
//! Invariant: `--force-new-cluster` and a restore are advised only if nothing indicates that a
//! majority of voters is running, and only after the steps that lose no data.

use tonic::Code;

use super::super::observe::{Sample, voters};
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
pub(super) fn members(seen: &Examination) -> Finding {
    let unlisted = seen.list_error.iter().map(|why| {
        let finding = Finding::bad("members", format!("the member list cannot be read: {why}"));
        let errors = seen.samples.iter().filter_map(|sample| sample.status.as_ref().err());
        let advice = errors.chain([why]).find_map(|error| access_advice(error));
        let otherwise = match seen.samples.iter().any(runs) {
            true => SEE_QUORUM,
            false => "check --endpoints, and start the members",
        };
        finding.next(advice.unwrap_or(otherwise))
    });
    let parts = unlisted.chain(seen.samples.iter().map(member));
    let responding = seen.responding().map(|_| Finding::well("members", String::new()));
    let parts = responding.chain(parts).collect();
    Finding::worst("members", parts, format!("all {} respond", seen.samples.len()))
}

fn member(sample: &Sample) -> Finding {
    let name = sample.name();
    match &sample.status {
        Ok(status) if status.header.is_some_and(|it| Some(it.member_id) != sample.id()) => {
            Finding::bad("members", format!("another member responds at the client URL of {name}"))
                .next("give each member its own --advertise-client-urls, and check its data")
        }
        Ok(_) => match (sample.target.member.as_ref(), &sample.target.endpoint) {
            (Some(member), Some(used)) if !member.client_urls.contains(used) => {
                let text = format!("this machine reaches {name} at {used}, not at its client URL");
                Finding::skipped("members", text)
            }
            _ => Finding::well("members", name),
        },
        Err(error) if classify(error) == Id::Learner => {
            Finding::skipped("members", format!("{name} is a learner, which accepts no login"))
        }
        Err(error) if sample.reports_leader().is_some() => {
            Finding::warning("members", format!("{name} is running but does not respond ({error})"))
                .next(access_advice(error).unwrap_or(SEE_QUORUM))
        }
        Err(error) => {
            let start = format!(
                "start {name} or read its log; only if its data is lost, run `engram ctl member \
                 replace {name} --name NAME --peer-urls URL`"
            );
            Finding::warning("members", format!("{name} does not respond ({error})"))
                .next(access_advice(error).unwrap_or(&start))
        }
    }
}

fn classify(error: &str) -> Id {
    match catalogue::of_connection(error) {
        Id::Unreachable if error == Code::Unimplemented.description() => Id::PeerPort,
        Id::Unreachable => catalogue::of_status(Code::Unavailable, error),
        id => id,
    }
}

/// Returns the next step if the error shows a running server that this client cannot use.
fn access_advice(error: &str) -> Option<&'static str> {
    let id = classify(error);
    let is_login = matches!(id, Id::NoUser | Id::BadPassword | Id::PermissionDenied | Id::Learner);
    let is_port = matches!(id, Id::Tls | Id::PlainPort | Id::NotGrpc | Id::PeerPort);
    (is_login || is_port).then(|| catalogue::entry(id).next)
}

/// Returns whether there is any evidence that the member's process is running.
fn runs(sample: &Sample) -> bool {
    let error = sample.status.as_ref().err();
    error.is_none_or(|error| access_advice(error).is_some() || sample.reports_leader().is_some())
}

/// Returns whether a member's read failed for lack of a leader, a quorum or a link.
fn is_stalled(tests: &MemberTests) -> bool {
    let stalls = [Id::Timeout, Id::NoLeader, Id::Unavailable, Id::Unreachable];
    matches!(&tests.read, Some(Err(failure)) if stalls.contains(&failure.id))
}

/// Checks whether enough voters are serving for a quorum, and how many more may fail.
pub(super) fn quorum(seen: &Examination, now_s: i64) -> Finding {
    let responds = seen.responding().next().is_some();
    if seen.list_error.is_some() && responds {
        return Finding::skipped("quorum", "the voting members are not known".to_owned());
    }
    if !responds && !seen.is_quorum_proven {
        let finding = Finding::bad("quorum", "unknown: no member responds".to_owned());
        return finding.next(recovery_steps(seen, now_s));
    }
    let (all, _, quorum) = voters(&seen.samples);
    let serving = seen.responding().filter(|(it, _, tests)| it.votes() && !is_stalled(tests));
    let well = serving.count().min(all);
    let figures = format!("{well} of {all} voting members are healthy, {quorum} are needed");
    match well.checked_sub(quorum) {
        // A linearizable read proves a quorum, even if this machine does not reach its members.
        None if well > 0 || seen.is_quorum_proven => {
            Finding::bad("quorum", format!("{figures}, yet a quorum serves reads")).next(UNUSABLE)
        }
        None => Finding::bad("quorum", format!("{figures}: no writes are possible"))
            .next(recovery_steps(seen, now_s)),
        Some(0) if all > well => Finding::warning("quorum", format!("{figures}: none may be lost"))
            .next("bring back the members that the other checks report"),
        Some(0) if all > 1 => Finding::warning("quorum", format!("{figures}: none may be lost"))
            .next("add a member: `engram ctl member add NAME --learner --peer-urls URL`"),
        Some(0) => Finding::well("quorum", format!("{figures}: a single-member cluster")),
        Some(margin) if all % 2 == 0 => Finding::warning(
            "quorum",
            format!("{figures}: {margin} may be lost, the same as with one member fewer"),
        )
        .next("an odd number of voting members is just as safe, and cheaper"),
        Some(margin) => Finding::well("quorum", format!("{figures}: {margin} may be lost")),
    }
}

/// Returns the steps that bring a quorum back, from the least to the most destructive.
fn recovery_steps(seen: &Examination, now_s: i64) -> String {
    let (_, _, quorum) = voters(&seen.samples);
    let voters = || seen.samples.iter().filter(|sample| sample.votes());
    let errors = || voters().filter_map(|sample| Some((sample, sample.status.as_ref().err()?)));
    let down: Vec<_> = voters().filter(|sample| !runs(sample)).map(Sample::name).collect();
    let access = errors().find_map(|(_, error)| access_advice(error));
    let has_leader = voters().any(|sample| sample.reports_leader() == Some(true));
    // Without the member list, the user's endpoints may cover only a minority of the voters.
    let knows_voters = seen.list_error.is_none() || access.is_some();
    if has_leader || (knows_voters && voters().count() - down.len() >= quorum) {
        let network = "enough members run, so keep their data: check the network between their \
                       peer URLs, their peer certificates and their disks";
        let step = if any_expired(seen, now_s) { RENEW } else { access.unwrap_or(network) };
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
pub(super) fn leader(seen: &Examination) -> Finding {
    let views = seen.responding().map(|(_, status, _)| (status.leader, status.raft_term));
    let mut views: Vec<_> = views.collect();
    views.sort_unstable();
    views.dedup();
    match views.as_slice() {
        [] => Finding::unchecked("leader"),
        [.., (0, term)] => Finding::bad("leader", format!("none in term {term}"))
            .next("follow the steps of the check `quorum`"),
        [(leader, term)] => {
            Finding::well("leader", format!("{leader:x}, term {term} ({})", seen.name_of(*leader)))
        }
        _ => {
            let each = seen.responding().map(|(sample, status, _)| match status.leader {
                0 => format!("{} has none", sample.name()),
                id => {
                    let (name, term) = (sample.name(), status.raft_term);
                    format!("{name} reports leader {} in term {term}", seen.name_of(id))
                }
            });
            Finding::warning("leader", each.collect::<Vec<_>>().join(", "))
                .next("run this again: an election may be in progress")
        }
    }
}

/// Reports learners that have not been promoted yet.
pub(super) fn learners(seen: &Examination) -> Finding {
    let learners = seen.samples.iter().filter(|sample| !sample.votes()).map(Sample::name);
    let learners: Vec<_> = learners.collect();
    match learners.first() {
        None if seen.list_error.is_some() => Finding::unchecked("learners"),
        None => Finding::well("learners", "none".to_owned()),
        Some(first) => {
            Finding::warning("learners", format!("{} does not vote yet", learners.join(", ")))
                .next(format!("engram ctl member promote {first}, when it is in sync"))
        }
    }
}

/// Checks that all members run the same version. A skew of over one minor version is a fault.
pub(super) fn versions(seen: &Examination) -> Finding {
    let mut all: Vec<_> = seen.responding().map(|(_, status, _)| status.version.clone()).collect();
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
        [_] if all.len() == 1 => Finding::well("versions", text),
        [(a, b), (c, d)] if a != c || d.abs_diff(*b) > 1 => {
            Finding::bad("versions", format!("{text}: more than one minor version apart"))
                .next(next)
        }
        [_] | [_, _] => Finding::warning("versions", text).next(next),
        _ => Finding::bad("versions", text).next(next),
    }
}
