//! The list of a cluster's servers, as one member knows it.
//!
//! A running server keeps a copy in `store/roster.json`, through which commands find the other
//! servers while it is stopped. The copy is in `store/` so that it moves with the data.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use proto::etcdserverpb::RangeRequest;
use proto::key_range::prefix_end;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::Member;
use store::Reader;

use super::folder::{LocalServer, ServerFolder};
use super::management::CONNECT_TIMEOUT;
use super::records::{PREFIX, StoreClient, server_key};
use super::settings::ServerRecord;

pub(crate) const EPOCH_RECORD: &str = "epoch";
const VERSION: u32 = 1;

/// The record of the latest recovery, restore or adoption.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    /// The revision at which the store began again. A later epoch has a higher one.
    pub(crate) revision: i64,
    /// The servers that were left behind, and that must not run with their data again.
    pub(crate) former: Vec<ServerRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    version: u32,
    pub(crate) cluster_id: u64,
    pub(crate) epoch: Epoch,
    /// The number of voting members, including any that were added without `engram cluster`.
    pub(crate) voters: usize,
    pub(crate) servers: Vec<RosterEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RosterEntry {
    pub(crate) server: ServerRecord,
    /// `None` if a removal has not finished.
    pub(crate) member_id: Option<u64>,
    pub(crate) is_voter: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("no server is named {name:?}; the servers are {known}")]
pub(crate) struct UnknownServer {
    name: String,
    known: String,
}

impl UnknownServer {
    pub(crate) fn new(name: &str, servers: &[ServerRecord]) -> Self {
        Self { name: name.to_owned(), known: join_names(servers) }
    }
}

impl Roster {
    /// Returns the roster of a cluster whose only server has not started yet.
    pub(crate) fn alone(server: ServerRecord, ids: raft::Identity, epoch: Epoch) -> Self {
        let entry = RosterEntry { server, member_id: Some(ids.member_id.0), is_voter: true };
        Self {
            version: VERSION,
            cluster_id: ids.cluster_id.0,
            epoch,
            voters: 1,
            servers: vec![entry],
        }
    }

    /// Reads the roster from a member's state, without a quorum. The `saved` copy supplies the
    /// records that a client has deleted, as `etcdctl del / --prefix` does.
    pub(crate) fn read(member: &Member, saved: Option<&Self>) -> Result<Self> {
        let mut roster = Self::read_stored(member)?;
        let Some(saved) = saved.filter(|it| it.cluster_id == roster.cluster_id) else {
            return Ok(roster);
        };
        // Order: the members are read after the records, because a removal ends with the record.
        let members = member.consensus().members();
        for entry in &saved.servers {
            if let Some(found) = members.iter().find(|it| Some(it.id.0) == entry.member_id)
                && roster.records().all(|it| it.name != entry.server.name)
            {
                roster.servers.push(RosterEntry { is_voter: is_voter(found), ..entry.clone() });
            }
        }
        roster.servers.sort_by(|a, b| a.server.name.cmp(&b.server.name));
        if saved.epoch.revision > roster.epoch.revision {
            roster.epoch.clone_from(&saved.epoch);
        }
        Ok(roster)
    }

    fn read_stored(member: &Member) -> Result<Self> {
        let members = member.consensus().members();
        let servers = read_records::<ServerRecord>(member.reader(), &server_key(""))?;
        let servers = servers.into_iter().map(|server| {
            let found = members.iter().find(|it| it.peer_urls.contains(&server.peer_url()));
            RosterEntry {
                server,
                member_id: found.map(|it| it.id.0),
                is_voter: found.is_some_and(is_voter),
            }
        });
        Ok(Self {
            version: VERSION,
            cluster_id: member.ids().cluster_id,
            epoch: read_records(member.reader(), EPOCH_RECORD)?.pop().unwrap_or_default(),
            voters: members.iter().filter(|it| is_voter(it)).count(),
            servers: servers.collect(),
        })
    }

    /// Reads the copy in a server's folder. A damaged copy counts as missing, because the server
    /// writes it again.
    pub(crate) fn load(folder: &ServerFolder) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path_in(folder)).ok()?).ok()
    }

    pub(crate) fn save(&self, folder: &ServerFolder) -> Result<()> {
        let (path, text) = (path_in(folder), serde_json::to_string_pretty(self)? + "\n");
        durable::replace(&path, &text).with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &ServerRecord> {
        self.servers.iter().map(|entry| &entry.server)
    }

    /// Returns the servers, followed by the former servers whose addresses no server has taken.
    pub(crate) fn with_former(&self) -> Vec<ServerRecord> {
        distinct_addresses(self.records().chain(&self.epoch.former).cloned())
    }

    pub(crate) fn contains(&self, server: &ServerRecord) -> bool {
        self.records().any(|it| it.id == server.id)
    }

    /// Returns whether the recovery or restore of this cluster knew a server at this address.
    pub(crate) fn has_former(&self, server: &ServerRecord) -> bool {
        self.epoch.former.iter().any(|it| it.api_address() == server.api_address())
    }

    /// Returns whether this cluster was recovered or restored later than `other`.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        self.cluster_id != other.cluster_id && self.epoch.revision > other.epoch.revision
    }

    /// Returns whether `server`, which has the roster `other`, stops when it finds this cluster.
    pub(crate) fn retires(&self, server: &ServerRecord, other: &Self) -> bool {
        self.supersedes(other) && self.has_former(server)
    }

    pub(crate) fn has_address_of(&self, server: &ServerRecord) -> bool {
        self.records().any(|it| it.api_address() == server.api_address())
    }
}

/// Writes the records of the servers and of the epoch again, if a client has deleted them.
pub(crate) async fn rewrite_deleted(member: &Arc<Member>, folder: &ServerFolder) -> Result<()> {
    let whole = Roster::read(member, Roster::load(folder).as_ref())?;
    let (stored, store) = (Roster::read_stored(member)?, StoreClient::in_process(member));
    for RosterEntry { server, member_id, .. } in &whole.servers {
        if !stored.contains(server)
            && store.members().await?.iter().any(|it| Some(it.id) == *member_id)
            && store.put_if(&server_key(&server.name), server, 0).await?
        {
            tracing::warn!(name = server.name, "wrote the deleted record of a server again");
        }
    }
    if stored.epoch != whole.epoch {
        store.put_if(EPOCH_RECORD, &whole.epoch, 0).await?;
    }
    Ok(())
}

/// Returns the servers that the local member or its roster knows, without a quorum.
pub(crate) async fn list_known_servers(local: &LocalServer) -> Vec<ServerRecord> {
    let stored = async { local.store().await?.list_servers(true).await };
    let stored = tokio::time::timeout(CONNECT_TIMEOUT, stored).await;
    let mut servers = stored.ok().and_then(Result::ok).unwrap_or_default();
    servers.extend(Roster::load(&local.folder).iter().flat_map(Roster::records).cloned());
    servers.push(local.state.server.clone());
    distinct_addresses(servers)
}

/// Returns the names of the former servers that have not joined again.
pub(crate) fn list_left_behind(folder: &ServerFolder) -> Vec<String> {
    let Some(roster) = Roster::load(folder) else { return Vec::new() };
    let names = roster.with_former().into_iter().map(|it| it.name);
    names.filter(|name| roster.records().all(|it| it.name != *name)).collect()
}

/// Returns the first server at each address.
pub(crate) fn distinct_addresses(
    servers: impl IntoIterator<Item = ServerRecord>,
) -> Vec<ServerRecord> {
    let mut seen = std::collections::BTreeSet::new();
    servers.into_iter().filter(|it| seen.insert(it.api_address())).collect()
}

fn is_voter(member: &raft::ClusterMember) -> bool {
    !member.is_learner && !member.is_pending
}

fn path_in(folder: &ServerFolder) -> PathBuf {
    folder.store_dir().join("roster.json")
}

/// Reads one record, or all records below a name that ends with a slash.
pub(crate) fn read_records<T: DeserializeOwned>(state: &Reader, name: &str) -> Result<Vec<T>> {
    let mut request = RangeRequest { key: format!("{PREFIX}{name}").into(), ..Default::default() };
    if name.ends_with('/') {
        request.range_end = prefix_end(&request.key).into();
    }
    let found = state.range(&request)?;
    found.kvs.iter().map(|kv| Ok(serde_json::from_slice(&kv.decode()?.value)?)).collect()
}

/// Returns the number of voters that form a quorum.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

pub(crate) fn join_names<'a>(servers: impl IntoIterator<Item = &'a ServerRecord>) -> String {
    servers.into_iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ")
}
