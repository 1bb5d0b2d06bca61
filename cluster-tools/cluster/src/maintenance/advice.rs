//! Tells the operator what is wrong with a cluster, and what is safe to do next.

use std::collections::BTreeSet;

use server::version::ENGRAM_VERSION;

use super::findings::Findings;
use super::server_status::ServerStatus;
use super::survey::{Contact, Survey};
use crate::clock::CLOCK_SKEW_MAX_S;
use crate::flags::NEW_ADDRESS_ADVICE;
use crate::folder::LocalServer;
use crate::roster::{join_names, majority};

/// Adds the faults that make a cluster unhealthy. `servers` is in the order of the survey.
pub(super) fn add_problems(
    local: &LocalServer,
    survey: &Survey,
    servers: &[ServerStatus],
    findings: &mut Findings,
) {
    findings.fail("quorum", (!survey.has_quorum()).then(|| describe_lost_quorum(survey)));
    let url = survey.serving().first().map(|it| it.api_url());
    for ((_, contact), status) in survey.servers().zip(servers) {
        let is_local = contact.server.id == local.state.server.id;
        findings.fail("servers", describe_server(contact, status, is_local, url.as_deref()));
        if let Some(cause) = contact.report().and_then(|it| it.controllers_stall.as_ref()) {
            findings.fail(
                "controllers",
                [format!("The controllers of {} are stuck: {cause}.", status.name)],
            );
        }
    }
    let foreign = survey.roster.voters.saturating_sub(survey.voters().count());
    if foreign > 0 {
        let text = "of the store's voters belong to no server: see `engram ctl member list`.";
        findings.fail("servers", [format!("{foreign} {text}")]);
    }
    let reports = survey.voters().filter_map(Contact::report);
    findings.fail("store", reports.flat_map(|it| &it.store_problems).cloned());
    findings.fail("startup", survey.setting_problems().cloned());
    findings.fail("backup", survey.backup_problems().cloned());
    findings
        .fail("servers", survey.contacts.iter().filter_map(|it| it.describe_stray(&survey.roster)));
}

/// `url` is that of a server through which a machine can join, if the cluster has a quorum.
fn describe_server(
    contact: &Contact,
    status: &ServerStatus,
    is_local: bool,
    url: Option<&str>,
) -> Option<String> {
    let name = &status.name;
    let cause =
        contact.reply.as_ref().err().map_or("another server has its address", String::as_str);
    let has_lost_address = || {
        let bound = std::net::UdpSocket::bind((contact.server.address, 0));
        bound.is_err_and(|it| it.kind() == std::io::ErrorKind::AddrNotAvailable)
    };
    Some(match (status.role, status.state, url) {
        ("leaving", ..) => {
            format!("The removal of {name} is unfinished: run `engram cluster remove {name}`.")
        }
        ("joining", "down", _) => format!(
            "The join of {name} is unfinished: repeat it on that machine, or run `engram cluster remove {name}`."
        ),
        ("joining", ..) => format!("{name} is joining, and votes once it has copied the data."),
        (_, "down", _) if is_local && has_lost_address() => {
            format!("{name} is down, and this machine lacks its address; {NEW_ADDRESS_ADVICE}.")
        }
        (_, "down", _) if is_local => format!(
            "{name} is this machine's server, and is down: {cause}. Start its unit engram-cluster, or \
             run `engram cluster run`."
        ),
        (_, "down", Some(url)) => format!(
            "{name} is down: {cause}. Start it, or repair the network to it. If it is gone for good, \
             run `engram cluster remove {name}`, or on a new machine `engram cluster join {url} \
             --replace {name} --token TOKEN`, with the token that `engram cluster token server` \
             prints here."
        ),
        (_, "down", None) => format!("{name} is down: {cause}."),
        (_, "unknown", _) if !contact.has_survived() => format!("{name} cannot serve: {cause}."),
        (_, "unknown", _) => format!("{name} runs, but does not report its state: {cause}."),
        (_, "no-leader", Some(_)) => format!(
            "{name} does not hear the leader: check the firewall for {}.",
            contact.server.peer_address()
        ),
        (_, "faulty", _) => {
            format!("{name} reports that {}.", contact.report()?.faults.join(", and "))
        }
        (_, "starting", _) => {
            format!("{name} is starting or stopping. If that lasts, see its log.")
        }
        (_, "behind", _) => format!("{name} is catching up with the leader."),
        _ => return None,
    })
}

fn describe_lost_quorum(survey: &Survey) -> String {
    let (running, needed) =
        (survey.voters().filter(|it| it.has_survived()).count(), majority(survey.roster.voters));
    if running >= needed {
        return "Enough servers run, but they have no leader. If that lasts, check the clocks and \
                the connections between the peer ports."
            .to_owned();
    }
    let down = join_names(survey.voters().filter(|it| !it.has_survived()).map(|it| &it.server));
    let logs = survey.voters().filter_map(|it| Some((it.report()?.last_entry, &it.server.name)));
    let repair = match logs.max() {
        Some((_, best)) => format!(
            "run `engram cluster recover` on {best}, which has the newest log of the running servers"
        ),
        None => {
            "use `engram cluster recover` or `engram backup restore --cluster SOURCE`".to_owned()
        }
    };
    format!(
        "A quorum needs {} more of {down}. Starting them loses nothing. If they run, repair the \
         network to them, and change nothing else, because they may have a quorum. If they are \
         gone for good, {repair}.",
        needed - running
    )
}

/// Adds the findings that need attention, but do not affect the service yet.
pub(super) fn add_warnings(local: &LocalServer, survey: &Survey, findings: &mut Findings) {
    let of_keys = survey.voters().filter_map(Contact::report).flat_map(|it| &it.key_warnings);
    findings.warn("keys", BTreeSet::from_iter(of_keys.map(|text| format!("Keys: {text}."))));
    for contact @ Contact { server, clock_skew_s, .. } in survey.voters() {
        let Some(report) = contact.report() else { continue };
        let name = &server.name;
        let problems = report.manifest_problems.iter();
        findings.warn("manifests", problems.map(|text| format!("Manifests on {name}: {text}")));
        let warnings = report.backup_warnings.iter();
        findings.warn("backup", warnings.map(|text| format!("Backup on {name}: {text}.")));
        let faults = report.watch_faults.iter();
        findings.warn("controllers", faults.map(|text| format!("Controllers on {name}: {text}.")));
        if let (Some(cause), None) = (&report.controllers_restart, &report.controllers_stall) {
            let text = format!("{name} restarted its controllers within the last day: {cause}.");
            findings.warn("controllers", [text]);
        }
        if clock_skew_s.unsigned_abs() > CLOCK_SKEW_MAX_S {
            let text =
                format!("The clock of {name} differs from this machine's by {clock_skew_s} s.");
            findings.warn("clocks", [text]);
        }
    }
    let versions = survey.voters().filter_map(Contact::report).map(|it| it.version.as_str());
    let versions = Vec::from_iter(BTreeSet::from_iter(versions));
    if versions.len() > 1 {
        let text = format!("The servers run {}: finish the upgrade.", versions.join(" and "));
        findings.warn("versions", [text]);
    }
    if !survey.roster.contains(&local.state.server) {
        let text = "This machine is no longer a server. `engram cluster join` adds it again.";
        findings.warn("servers", [text.to_owned()]);
    }
    if survey.roster.voters < 3 && survey.has_quorum() {
        let text = "Only three or more servers tolerate a failure. Add a server with `engram cluster \
                    join`.";
        findings.warn("quorum", [text.to_owned()]);
    }
}

/// Returns the server to upgrade next if that is safe, and an explanation. The leaders come last,
/// so that the leadership moves as seldom as possible.
pub(super) fn plan_upgrade(
    servers: &[ServerStatus],
    controllers_leader: Option<&str>,
) -> (Option<String>, String) {
    let voters: Vec<_> = servers.iter().filter(|it| it.is_voter()).collect();
    // An abandoned join does not matter, but a running one is about to change the quorum.
    let mut relevant = servers.iter().filter(|it| it.is_voter() || it.state != "down");
    if let Some(server) = relevant.find(|it| !it.is_ready()) {
        return (
            None,
            format!("Do not upgrade or restart another server until {} is ready.", server.name),
        );
    }
    let versions = voters.iter().filter_map(|it| it.version.as_deref());
    let newest = versions.chain([ENGRAM_VERSION]).max_by_key(|it| parse_version(it));
    let next = voters.iter().min_by_key(|it| {
        (
            it.version.as_deref() == newest,
            it.role == "leader",
            Some(&*it.name) == controllers_leader,
        )
    });
    let (Some(ServerStatus { name, version, .. }), Some(newest)) = (next, newest) else {
        return (None, "Do not upgrade a server now.".to_owned());
    };
    let text = match (version.as_deref() == Some(newest), voters.len()) {
        (true, ..3) => "An upgrade or a restart of any server interrupts the cluster.".to_owned(),
        (true, _) => format!("It is safe to upgrade or restart one server. Begin with {name}."),
        (false, ..3) => {
            format!("Upgrade {name} to {newest} next. Its restart interrupts the cluster.")
        }
        (false, _) => format!("It is safe to upgrade {name} to {newest} next."),
    };
    (Some(name.clone()), text)
}

/// Returns a key that orders versions by their numbers, with a pre-release before its release.
fn parse_version(version: &str) -> (Vec<u64>, bool) {
    let numbers = version.split(['.', '-', '+']).take(3).map(|it| it.parse().unwrap_or(0));
    (numbers.collect(), !version.contains('-'))
}
