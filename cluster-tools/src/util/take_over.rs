//! A stopped etcd's data directory made a member's, for the member that starts on it.
//!
//! Invariants: nothing is written into the directory that is read; cluster, members and their ids
//! stay; members that cannot have the same history are refused.
//! Must not know: where the member is to live in the end.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use bbolt::etcd::{Contents, EtcdMember};
use raft::log::RealLogFiles;
use store::Import;

use super::etcd_log::LaterEntries;
use super::replay::replay;
use super::restore::{Bump, damaged, fill};
use super::{States, source};
use crate::ToolError;

/// What is taken over, and where it goes.
#[derive(Debug)]
pub struct TakeOver<'a> {
    /// etcd's data directory.
    pub from: &'a Path,
    /// Its log's directory, when that is not inside.
    pub from_wal_dir: Option<&'a Path>,
    /// A directory for the state; it is made.
    pub state: PathBuf,
    /// A directory for the log, without one of ours.
    pub log: PathBuf,
    /// Forget all other members.
    pub alone: bool,
}

/// What was taken over.
#[derive(Debug)]
pub struct TakenOver {
    /// The newest revision.
    pub revision: i64,
    /// Keys that live.
    pub keys: u64,
    /// What is to be said of etcd's log, a line each.
    pub remarks: Vec<String>,
}

/// Reads etcd's directory and writes a member's state and log.
///
/// *Errors*: etcd runs there, its files are damaged, or its member is one of several that went on
/// for themselves. *Durability*: on return.
pub fn take_over(states: States, plan: &TakeOver<'_>) -> Result<TakenOver, ToolError> {
    let history = source::data_dir(plan.from, plan.from_wal_dir)?;
    let contents = bbolt::etcd::contents(&history.database)?;
    let voters = voters(&contents, &history.later, plan)?;
    let nodes = voters.into_iter().map(|voter| (voter.id, voter.peer_urls.clone()));
    let (cluster_id, member_id) = history.later.owner;
    let restored = raft::taken_over(cluster_id, member_id, nodes)
        .map_err(|error| ToolError::Damaged(error.to_string()))?;
    DirBuilder::new().recursive(true).mode(0o700).create(&plan.state)?;
    let engine = (states.write)(&plan.state).map_err(damaged)?;
    let import = Import::new(engine, restored.applied, restored.membership.clone());
    let store = fill(import.map_err(damaged)?, &history.database, &Bump::NONE)?;
    let store = replay(store, restored.applied, &history.later)?;
    // Order: the state is durable; now the directory gets its owner.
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

/// The members that begin with the same history as this one.
fn voters<'a>(
    contents: &'a Contents,
    later: &LaterEntries,
    plan: &TakeOver<'_>,
) -> Result<Vec<&'a EtcdMember>, ToolError> {
    let (_, own_id) = later.owner;
    let voters: Vec<_> = contents.members.iter().filter(|member| !member.is_learner).collect();
    let own = voters.iter().find(|member| member.id == own_id).copied();
    let Some(own) = own.filter(|_| !later.changes_members) else {
        return Err(refused(plan, "its database does not know all members yet"));
    };
    if plan.alone || voters.len() == 1 {
        return Ok(vec![own]);
    }
    // `etcdutl snapshot restore` writes an entry for each member; a member that ran since has more.
    let founding = voters.len() as u64;
    let is_restored = contents.consistent_index == founding && later.between.1 == founding;
    if is_restored {
        return Ok(voters);
    }
    let text = format!(
        "it belongs to one of {founding} members, whose logs may end at different entries; \
         restore one snapshot for all of them, or start this one alone with \
         --force-new-cluster"
    );
    Err(refused(plan, &text))
}

fn refused(plan: &TakeOver<'_>, why: &str) -> ToolError {
    ToolError::Usage(format!("{} cannot be taken over at a start: {why}", plan.from.display()))
}
