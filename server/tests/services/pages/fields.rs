//! The protobuf fields that need a note.
//!
//! Invariant: every listed field exists and is listed only once; tests enforce this.

use super::support::{SupportClaim, better, noted, partly};

/// Fields of one message that share a support level.
pub(super) struct MessageFields {
    pub(super) message: &'static str,
    pub(super) fields: &'static [&'static str],
    pub(super) standing: SupportClaim,
}

const fn row(
    message: &'static str,
    fields: &'static [&'static str],
    standing: SupportClaim,
) -> MessageFields {
    MessageFields { message, fields, standing }
}

/// All fields that have their own row on the compatibility page.
#[rustfmt::skip]
pub(super) const ROWS: &[MessageFields] = &[
    row("ResponseHeader", &["cluster_id", "member_id", "raft_term"],
        noted("each cluster's own")),
    row("WatchResponse", &["events"], noted(
        "several revisions that were committed together may come in one response")),
    row("LeaseGrantResponse", &["error"], noted("never set, as in etcd")),
    row("HashKVResponse", &["hash", "compact_revision"], partly(
        "at the compacted revision, the hash from before the compaction, until a restart")),
    row("HashResponse", &["hash"], better(
        "equal on members with the same last entry")),
    row("StatusResponse", &["dbSize", "dbSizeInUse"], noted("of Engram's own files")),
    row("DowngradeRequest", &["action"], partly("`ENABLE`, see the RPC")),
    row("AuthUserAddRequest", &["password"], better(
        "with `no_password` the password is discarded; etcd keeps it in its log in plain text")),
];

/// Returns the support claim of a field, if the field has its own row.
pub(super) fn find(message: &str, field: &str) -> Option<&'static SupportClaim> {
    let row = ROWS.iter().find(|row| row.message == message && row.fields.contains(&field));
    row.map(|row| &row.standing)
}
