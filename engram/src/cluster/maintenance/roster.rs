//! The list of a cluster's servers, as one member knows it.
//!
//! A running server keeps a copy in `store/roster.json`, through which commands find the other
//! servers while it is stopped. The copy is in `store/` so that it moves with the data.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use apiserver::serve::private_file;
use proto::etcdserverpb::RangeRequest;
use proto::key_range::prefix_end;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::Member;
use store::Reader;

use crate::cluster::folder::ServerFolder;
use crate::cluster::records::{PREFIX, server_key};
use crate::cluster::settings::ServerRecord;

pub(super) const EPOCH_RECORD: &str = "epoch";
const VERSION: u32 = 1;

/// The record of the latest recovery, restore or adoption.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Epoch {
    /// The revision at which the store began again. A later epoch has a higher one.
    pub(super) revision: i64,
    /// The servers that were left behind, and that must not run with their data again.
    pub(super) former: Vec<ServerRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster {
    version: u32,
    pub(super) cluster_id: u64,
    pub(super) epoch: Epoch,
    /// The number of voting members, including any that were added without `engram cluster`.
    pub(super) voters: usize,
    pub(super) servers: Vec<RosterEntry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RosterEntry {
    pub(super) server: ServerRecord,
    /// `None` if a removal has not finished.
    pub(super) member_id: Option<u64>,
    pub(super) is_voter: bool,
}

impl Roster {
    /// Returns the roster of a cluster whose only server has not started yet.
    pub(super) fn alone(server: ServerRecord, ids: raft::Identity, epoch: Epoch) -> Self {
        let entry = RosterEntry { server, member_id: Some(ids.member_id.0), is_voter: true };
        Self {
            version: VERSION,
            cluster_id: ids.cluster_id.0,
            epoch,
            voters: 1,
            servers: vec![entry],
        }
    }

    /// Reads the roster from a member's state, without a quorum.
    pub(super) fn read(member: &Member) -> Result<Self> {
        let members = member.consensus().members();
        let is_voter = |it: &raft::ClusterMember| !it.is_learner && !it.is_pending;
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
    pub(super) fn load(folder: &ServerFolder) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path_in(folder)).ok()?).ok()
    }

    pub(super) fn save(&self, folder: &ServerFolder) -> Result<()> {
        let (path, text) = (path_in(folder), serde_json::to_string_pretty(self)? + "\n");
        private_file::replace(&path, &text)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &ServerRecord> {
        self.servers.iter().map(|entry| &entry.server)
    }

    /// Returns the servers, followed by the former servers whose addresses no server has taken.
    pub(super) fn with_former(&self) -> Vec<ServerRecord> {
        distinct_addresses(self.records().chain(&self.epoch.former).cloned())
    }

    pub(super) fn contains(&self, server: &ServerRecord) -> bool {
        self.records().any(|it| it.id == server.id)
    }

    /// Returns whether this cluster was recovered or restored later than `other`.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        self.cluster_id != other.cluster_id && self.epoch.revision > other.epoch.revision
    }
}

/// Returns the first server at each address.
pub(super) fn distinct_addresses(
    servers: impl IntoIterator<Item = ServerRecord>,
) -> Vec<ServerRecord> {
    let mut seen = std::collections::BTreeSet::new();
    servers.into_iter().filter(|it| seen.insert(it.api_address())).collect()
}

fn path_in(folder: &ServerFolder) -> PathBuf {
    folder.store_dir().join("roster.json")
}

/// Reads one record, or all records below a name that ends with a slash.
fn read_records<T: DeserializeOwned>(state: &Reader, name: &str) -> Result<Vec<T>> {
    let mut request = RangeRequest { key: format!("{PREFIX}{name}").into(), ..Default::default() };
    if name.ends_with('/') {
        request.range_end = prefix_end(&request.key).into();
    }
    let found = state.range(&request)?;
    found.kvs.iter().map(|kv| Ok(serde_json::from_slice(&kv.decode()?.value)?)).collect()
}
