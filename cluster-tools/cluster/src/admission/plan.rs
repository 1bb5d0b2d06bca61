//! Decides whether a server may join, and which servers must be removed first.
//!
//! Invariants: a join removes only servers that were found to be gone, and a voter only if the
//! request names it. While a voter is down, the grown cluster has a quorum without the new server.
//!
//! Must not know: the network, files and clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use proto::etcdserverpb as pb;

use super::JoinRequest;
use crate::clock::CLOCK_SKEW_MAX_S;
use crate::flags::parse_server_name;
use crate::records::find_member;
use crate::roster::{UnknownServer, majority};
use crate::settings::ServerRecord;

/// The facts that the server which receives a join has without asking another server.
pub(super) struct JoinSite<'a> {
    pub(super) own: &'a ServerRecord,
    pub(super) store_only: bool,
    pub(super) version: &'static str,
    pub(super) now_s: i64,
    pub(super) alarm: Option<&'static str>,
    /// Whether a revoked worker has the name of the new server.
    pub(super) is_name_revoked: bool,
}

/// The observed state of a cluster. The servers and members may be newer than the probes.
#[derive(Default)]
pub(super) struct JoinView {
    pub(super) servers: Vec<ServerRecord>,
    pub(super) members: Vec<pb::Member>,
    /// The IDs of the servers that are in the way of the new server, and that do not respond.
    pub(super) gone: BTreeSet<String>,
    /// The replies of the voters, by the IDs of their servers.
    pub(super) probes: BTreeMap<String, VoterProbe>,
    /// The address of the Node that has the name of the new server.
    pub(super) node_address: Option<IpAddr>,
    /// Whether the server that `--replace` names was removed recently.
    pub(super) is_replaced_removed: bool,
}

/// The result of asking a voter to probe the ports of the new server.
pub(super) enum VoterProbe {
    Reaches,
    ClosedPort(String),
    Down(String),
}

pub(super) struct JoinPlan {
    pub(super) running_voters: Vec<ServerRecord>,
    pub(super) replaced: Option<ServerRecord>,
    /// The abandoned joins that hold the new server's name or address, with their learners' IDs.
    pub(super) abandoned: Vec<(ServerRecord, Option<u64>)>,
    /// Whether an earlier attempt of this join has written the server's record.
    pub(super) is_recorded: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum JoinRejection {
    #[error("{0}")]
    Name(anyhow::Error),
    #[error(
        "this machine's clock is {skew_s}s {direction} that of {own:?}: synchronize the clocks"
    )]
    Clock { skew_s: u64, direction: &'static str, own: String },
    #[error(
        "this machine has Engram {given}, but {own:?} has {version}: install the same minor release"
    )]
    Release { given: String, own: String, version: &'static str },
    #[error(
        "--address is {given}, but {own:?} has {address}: either all servers have loopback \
         addresses, or none"
    )]
    Loopback { given: IpAddr, own: String, address: IpAddr },
    #[error("--api-port must be {0} on all servers, because the kubernetes Service has one port")]
    ApiPort(u16),
    #[error(
        "the store rejects writes because of the alarm {0}: fix its cause or remove its server, \
         and run `engram ctl --local alarm disarm`"
    )]
    Alarm(&'static str),
    #[error("the worker {0:?} is revoked: choose another --name")]
    RevokedName(String),
    #[error("the name {0:?} is taken by the worker at {1}: choose another --name")]
    WorkerName(String, IpAddr),
    #[error(transparent)]
    ReplacedUnknown(UnknownServer),
    #[error(
        "the server {0:?} is still running: stop it, or join without --replace and then run \
         `engram cluster remove {0}`"
    )]
    ReplacedRuns(String),
    #[error(
        "{taken} is taken by the server {name:?} at {address}: choose another {flag}, or add \
         --replace {name} if that server is gone"
    )]
    Taken { taken: String, flag: &'static str, name: String, address: IpAddr },
    #[error("the server {0:?} cannot reach this machine at {1}; check --address and the firewall")]
    Unreachable(String, String),
    #[error("another server would endanger the quorum: first start, remove or replace {0}")]
    Quorum(String),
    /// The only rejection after which the new server repeats its call.
    #[error("another server has just joined")]
    Changed,
}

impl JoinSite<'_> {
    /// Rejects a machine that does not suit the cluster.
    pub(super) fn check(&self, request: &JoinRequest) -> Result<(), JoinRejection> {
        let new = &request.server;
        let ServerRecord { name: own, address, api_port, .. } = self.own.clone();
        parse_server_name(&new.name).map_err(JoinRejection::Name)?;
        let skew_s = request.now_s.abs_diff(self.now_s);
        if skew_s > CLOCK_SKEW_MAX_S {
            let direction = if request.now_s > self.now_s { "ahead of" } else { "behind" };
            return Err(JoinRejection::Clock { skew_s, direction, own });
        }
        if request.version.split('.').take(2).ne(self.version.split('.').take(2)) {
            let given = request.version.clone();
            return Err(JoinRejection::Release { given, own, version: self.version });
        }
        if address.is_loopback() != new.address.is_loopback() {
            return Err(JoinRejection::Loopback { given: new.address, own, address });
        }
        let has_service = !self.store_only && !address.is_loopback();
        if has_service && new.api_port != api_port {
            return Err(JoinRejection::ApiPort(api_port));
        }
        if let Some(alarm) = self.alarm {
            return Err(JoinRejection::Alarm(alarm));
        }
        if self.is_name_revoked && !self.store_only {
            return Err(JoinRejection::RevokedName(new.name.clone()));
        }
        Ok(())
    }
}

impl JoinView {
    pub(super) fn decide(&self, request: &JoinRequest) -> Result<JoinPlan, JoinRejection> {
        let new = &request.server;
        // A worker on another machine has a serving certificate for its name.
        if let Some(address) = self.node_address
            && self.servers.iter().chain([new]).all(|it| it.address != address)
        {
            return Err(JoinRejection::WorkerName(new.name.clone(), address));
        }
        let (replaced, others) = self.split_replaced(request);
        match (&replaced, &request.replace) {
            (Some(old), _) if !self.gone.contains(&old.id) => {
                return Err(JoinRejection::ReplacedRuns(old.name.clone()));
            }
            (None, Some(name)) if *name != new.name && !self.is_replaced_removed => {
                return Err(JoinRejection::ReplacedUnknown(UnknownServer::new(name, &others)));
            }
            _ => {}
        }
        let mut abandoned = Vec::new();
        for old in &others {
            let Some((flag, taken)) = find_conflict(old, new) else { continue };
            if self.is_voter(old) || !self.gone.contains(&old.id) {
                let name = old.name.clone();
                return Err(JoinRejection::Taken { taken, flag, name, address: old.address });
            }
            let learner = find_member(&self.members, old);
            assert!(learner.is_none_or(|it| it.is_learner), "an abandoned join has no vote");
            abandoned.push((old.clone(), learner.map(|it| it.id)));
        }
        let is_recorded = others.iter().any(|old| old.id == new.id);
        Ok(JoinPlan {
            running_voters: self.check_voters(others)?,
            replaced,
            abandoned,
            is_recorded,
        })
    }

    /// Returns the server that the request replaces, and the other servers.
    pub(super) fn split_replaced(
        &self,
        request: &JoinRequest,
    ) -> (Option<ServerRecord>, Vec<ServerRecord>) {
        let mut others = self.servers.clone();
        let name = request.replace.as_ref();
        let found =
            others.iter().position(|it| Some(&it.name) == name && it.id != request.server.id);
        (found.map(|at| others.remove(at)), others)
    }

    pub(super) fn is_voter(&self, server: &ServerRecord) -> bool {
        find_member(&self.members, server).is_some_and(|it| !it.is_learner)
    }

    /// Returns the running voters, if they all reach the new server and are enough.
    fn check_voters(&self, servers: Vec<ServerRecord>) -> Result<Vec<ServerRecord>, JoinRejection> {
        let mut running = Vec::new();
        let mut down = Vec::new();
        for voter in servers.into_iter().filter(|it| self.is_voter(it)) {
            match self.probes.get(&voter.id).ok_or(JoinRejection::Changed)? {
                VoterProbe::Reaches => running.push(voter),
                VoterProbe::Down(cause) => down.push(format!("{:?} ({cause})", voter.name)),
                VoterProbe::ClosedPort(port) => {
                    return Err(JoinRejection::Unreachable(voter.name, port.clone()));
                }
            }
        }
        if !down.is_empty() && running.len() < majority(running.len() + down.len() + 1) {
            return Err(JoinRejection::Quorum(down.join(" and ")));
        }
        Ok(running)
    }
}

/// Describes the name or address that two different servers share, with the flag that sets it.
pub(super) fn find_conflict(
    old: &ServerRecord,
    new: &ServerRecord,
) -> Option<(&'static str, String)> {
    if old.id == new.id {
        return None;
    }
    if old.name == new.name {
        return Some(("--name", format!("the name {:?}", new.name)));
    }
    let (_, shared) = new.ports().into_iter().find(|a| old.ports().iter().any(|b| a.1 == b.1))?;
    Some(("--address", format!("the address {shared}")))
}
