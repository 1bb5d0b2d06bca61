//! Reads the entries of a stopped etcd's write-ahead log that are not yet in its database.
//!
//! Invariants: the whole log is read and validated before any of it is used; the log and the
//! database belong to the same member; every returned entry is of a kind that Engram knows. Must
//! not know: how commands are applied.

use std::fs::{self, File};
use std::path::Path;

use bbolt::etcd::Contents;
use etcd_wal::{Segment, SegmentName, Survey, TornWrite, WalEntry, WalError, entry_kind};
use raft_proto::log::Command;

use crate::ToolError;
use crate::catalogue::Id;

/// The committed entries in etcd's log that its database lacks, converted to Engram commands.
#[derive(Debug, Default)]
pub(super) struct UnappliedEntries {
    /// The cluster ID and the member ID of the log's owner.
    pub(super) owner: (u64, u64),
    /// The commands that the database has not applied, in log order.
    pub(super) commands: Vec<Command>,
    /// Whether any of these entries is a membership change.
    pub(super) changes_members: bool,
    /// The index range of the entries: the first index is exclusive and the second is inclusive.
    pub(super) index_range: (u64, u64),
    /// The number of further entries that are skipped, because this log does not show whether they
    /// were committed.
    pub(super) skipped: usize,
    /// A final write that a crash left incomplete. It was never acknowledged.
    pub(super) torn: Option<TornWrite>,
}

/// An etcd write-ahead log that has been read and validated once.
pub(super) struct EtcdLog {
    segments: Vec<Segment<File>>,
    survey: Survey,
}

impl EtcdLog {
    /// Reads and validates all files of a log.
    ///
    /// *Errors*: files are missing or corrupt. A final write that was torn by a crash is not an
    /// error.
    pub(super) fn open(directory: &Path) -> Result<Self, ToolError> {
        let mut segments = segments(directory)?;
        let survey =
            etcd_wal::survey(&mut segments).map_err(|error| log_error(directory, &error))?;
        Ok(Self { segments, survey })
    }

    /// Returns the index of etcd's latest snapshot. A database that has not applied that index is
    /// out of date.
    pub(super) fn snapshot_index(&self) -> u64 {
        self.survey.snapshot.map_or(0, |mark| mark.index)
    }

    /// Returns the committed entries that follow the last entry applied to the given database.
    ///
    /// *Errors*: the log belongs to another member, or does not reach back to the database's last
    /// entry.
    pub(super) fn entries_after(
        mut self,
        directory: &Path,
        contents: &Contents,
    ) -> Result<UnappliedEntries, ToolError> {
        let applied = contents.consistent_index;
        let to_tool_error = |error: &WalError| log_error(directory, error);
        let tail = etcd_wal::entries(&mut self.segments, applied).map_err(|e| to_tool_error(&e))?;
        let mismatch = |message: String| to_tool_error(&WalError::Entries(message));
        if let Some(term) =
            tail.term_before.filter(|term| contents.term > 0 && *term != contents.term)
        {
            return Err(mismatch(format!(
                "entry {applied} has term {term} in the log and term {} in the database: they \
                 belong to different members",
                contents.term
            )));
        }
        let Survey { node_id, cluster_id, hard_state, ref torn, .. } = self.survey;
        if !is_member(contents, &tail.entries, node_id) {
            return Err(mismatch(format!(
                "the log belongs to member {node_id:x}, which is not in the database"
            )));
        }
        let last = tail.last_index.max(self.snapshot_index());
        if last < applied {
            return Err(mismatch(format!(
                "the log ends with entry {last}, but the database has applied {applied}"
            )));
        }
        let voters = contents.members.iter().filter(|member| !member.is_learner);
        let voters = voters.map(|member| member.id);
        let count = etcd_wal::committed(&tail.entries, applied, &hard_state, node_id, voters)
            .map_err(|error| to_tool_error(&error))?;
        let (committed, skipped) = tail.entries.split_at(count);
        let commands = committed.iter().filter_map(|entry| etcd_wal::command(entry).transpose());
        let commands = commands.collect::<Result<_, _>>().map_err(|error| to_tool_error(&error))?;
        let until = committed.last().map_or(applied, |entry| entry.index);
        let (skipped, torn) = (skipped.len(), torn.clone());
        let changes_members = committed.iter().any(|entry| entry.kind == entry_kind::CONF_CHANGE);
        Ok(UnappliedEntries {
            owner: (cluster_id, node_id),
            commands,
            changes_members,
            index_range: (applied, until),
            skipped,
            torn,
        })
    }
}

/// Returns whether the log's owner is or was a member. A member that is not in the database yet
/// must be added by one of the entries.
fn is_member(contents: &Contents, entries: &[WalEntry], id: u64) -> bool {
    contents.members.is_empty()
        || contents.members.iter().any(|member| member.id == id)
        || contents.removed_members.contains(&id)
        || etcd_wal::names(entries, id)
}

fn segments(directory: &Path) -> Result<Vec<Segment<File>>, ToolError> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(name) = name.and_then(SegmentName::parse) {
            let content = File::open(&path)?;
            let (display_path, bytes) = (path.display().to_string(), content.metadata()?.len());
            segments.push(Segment { display_name: display_path, name, bytes, content });
        }
    }
    Ok(segments)
}

fn log_error(directory: &Path, error: &WalError) -> ToolError {
    ToolError::new(Id::EtcdLog, format!("etcd's log in {}: {error}", directory.display()))
}
