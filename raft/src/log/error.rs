//! The errors that prevent a Raft log from opening, and their messages.

use std::io;

/// An error that makes the Raft log unusable. Retrying does not help.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk failed.
    #[error("raft log: {0}")]
    Io(#[from] io::Error),
    /// Bytes that had been synced are wrong or missing. The log never guesses what was there.
    #[error(
        "raft log damaged: {file} in {directory}, offset {offset}: {problem}. This \
         member must be replaced: \
         remove it from the cluster and add a new one; a cluster of one is restored from a snapshot"
    )]
    Damaged {
        /// The log's directory.
        directory: String,
        /// The segment's file name.
        file: String,
        /// The offset of the damage in the file, in bytes.
        offset: u64,
        /// A description of the damage.
        problem: String,
    },
    /// The log belongs to another member or another cluster.
    #[error(
        "raft log in {directory} belongs to member {found_member:x} of cluster {found_cluster:x}, \
         this is member {member:x} of cluster {cluster:x}: check --data-dir, --name and \
         --initial-cluster"
    )]
    Foreign {
        /// The log's directory.
        directory: String,
        /// The cluster ID found in the log.
        found_cluster: u64,
        /// The member ID found in the log.
        found_member: u64,
        /// The cluster that was expected.
        cluster: u64,
        /// The member that was expected.
        member: u64,
    },
    /// The log was written by a later release, in an unknown format.
    #[error(
        "raft log in {directory} has format {found}; this release reads format {known}: upgrade"
    )]
    Format {
        /// The log's directory.
        directory: String,
        /// The format found.
        found: u32,
        /// The format this release writes.
        known: u32,
    },
}
