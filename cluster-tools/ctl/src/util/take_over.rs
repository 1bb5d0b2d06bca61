//! Converts a stopped etcd's data directory when an Engram member starts on it.
//!
//! Invariants: nothing is written to the source directory; the cluster, its members and their IDs
//! are preserved; a member whose history may differ from that of its peers is rejected. Must not
//! know: the final location of the member's files.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bbolt::etcd::{Contents, EtcdMember};
use raft::log::RealLogFiles;
use store::Import;

use super::etcd_log::UnappliedEntries;
use super::replay::replay;
use super::restore::{Bump, damaged_error, import_database};
use super::{StateOpeners, source};
use crate::ToolError;

/// The source and destination directories for taking over an etcd member's data.
#[derive(Debug)]
pub struct TakeOver<'a> {
    /// etcd's data directory.
    pub from: &'a Path,
    /// etcd's WAL directory, if it is not inside the data directory.
    pub from_wal_dir: Option<&'a Path>,
    /// The directory for the new state, which is created if necessary.
    pub state: PathBuf,
    /// The directory for the new Raft log. It must not already contain an Engram log.
    pub log: PathBuf,
    /// Whether to drop all other members and start as a single-member cluster.
    pub alone: bool,
}

/// The result of taking over an etcd member's data.
#[derive(Debug)]
pub struct TakenOver {
    /// The latest revision of the imported data.
    pub revision: i64,
    /// The number of keys at the latest revision.
    pub keys: u64,
    /// Messages for the operator about etcd's log, one line each.
    pub remarks: Vec<String>,
}

/// Reads etcd's data directory and writes an Engram member's state and log.
///
/// *Errors*: etcd is running in the directory, its files are corrupt, or it is one of several
/// members whose logs may have diverged. *Durability*: the files are durable on return.
pub fn take_over(states: StateOpeners, plan: &TakeOver<'_>) -> Result<TakenOver, ToolError> {
    let history = source::open_data_dir(plan.from, plan.from_wal_dir)?;
    let contents = bbolt::etcd::contents(&history.database)?;
    let voters = voters(&contents, &history.later, plan)?;
    let nodes = voters.into_iter().map(|voter| (voter.id, voter.peer_urls.clone()));
    let (cluster_id, member_id) = history.later.owner;
    let restored = raft::build_migrated_state(cluster_id, member_id, nodes)
        .map_err(|error| ToolError::Damaged(error.to_string()))?;
    DirBuilder::new().recursive(true).mode(0o700).create(&plan.state)?;
    let engine = (states.write)(&plan.state).map_err(damaged_error)?;
    let import = Import::new(engine, restored.applied, restored.membership.clone());
    let store = import_database(import.map_err(damaged_error)?, &history.database, &Bump::NONE)?;
    let store = replay(store, restored.applied, &history.later)?;
    // Order: the log is bound to the member's identity only after the state is durable.
    let log = RealLogFiles::open(&plan.log)?;
    raft::bind_restored(&log, &restored, rand::random())
        .map_err(|error| ToolError::Damaged(error.to_string()))?;
    let reader = store.reader();
    Ok(TakenOver {
        revision: reader.revision().0,
        keys: reader.key_count(),
        remarks: history.later.remarks(),
    })
}

/// Returns the voters of the new cluster, which must all start with the same history as this
/// member.
fn voters<'a>(
    contents: &'a Contents,
    later: &UnappliedEntries,
    plan: &TakeOver<'_>,
) -> Result<Vec<&'a EtcdMember>, ToolError> {
    let (_, own_id) = later.owner;
    let voters: Vec<_> = contents.members.iter().filter(|member| !member.is_learner).collect();
    let own = voters.iter().find(|member| member.id == own_id).copied();
    let Some(own) = own.filter(|_| !later.changes_members) else {
        return Err(take_over_error(plan, "its database does not know all members yet"));
    };
    if plan.alone || voters.len() == 1 {
        return Ok(vec![own]);
    }
    // `etcdutl snapshot restore` writes one entry per member, so a member with more entries has run
    // since the restore.
    let voter_count = voters.len() as u64;
    let is_restored =
        contents.consistent_index == voter_count && later.index_range.1 == voter_count;
    if is_restored {
        return Ok(voters);
    }
    let text = format!(
        "it belongs to one of {voter_count} members, whose logs may end at different entries; \
         restore one snapshot for all of them, or start this one alone with \
         --force-new-cluster"
    );
    Err(take_over_error(plan, &text))
}

fn take_over_error(plan: &TakeOver<'_>, reason: &str) -> ToolError {
    ToolError::Usage(format!("{} cannot be taken over at startup: {reason}", plan.from.display()))
}
