//! The protobuf fields whose support level or tests differ from those of their RPC.
//!
//! Invariant: every listed field exists and is listed only once; tests enforce this.

use crate::support::{SupportClaim, better, noted, partly, same};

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

const HEADER: &str = "services/kv::a_put_is_read_back_with_a_full_header";
const FRAGMENTS: &str =
    "hub/previous_and_fragments::large_responses_are_fragmented_only_for_watchers_that_request_it";
const ON_ONE_STREAM: &str = "services/watch::requests_on_one_watch_stream_are_handled_in_order";

/// All fields that have their own row on the compatibility page.
#[rustfmt::skip]
pub(super) const ROWS: &[MessageFields] = &[
    row("ResponseHeader", &["cluster_id", "member_id", "raft_term"],
        noted("each cluster's own", &[HEADER])),
    row("ResponseHeader", &["revision"], same(&["suite diff", HEADER])),
    row("KeyValue", &["key", "create_revision", "mod_revision", "version", "value", "lease"],
        same(&["suite diff", "suite gateway"])),
    row("WatchRequest", &["create_request", "cancel_request", "progress_request"],
        same(&["suite diff", ON_ONE_STREAM])),
    row("WatchCreateRequest", &["progress_notify"],
        same(&["services/watch::an_idle_watcher_gets_periodic_progress_notifications"])),
    row("WatchCreateRequest", &["fragment"], same(&[FRAGMENTS])),
    row("WatchResponse", &["fragment"], same(&[FRAGMENTS])),
    row("WatchResponse", &["events"], noted(
        "several revisions that were committed together may come in one response",
        &["suite diff", "hub/previous_and_fragments::revisions_of_one_log_entry_arrive_in_one_response"])),
    row("LeaseGrantResponse", &["error"], noted("never set, as in etcd", &["suite diff"])),
    row("HashKVResponse", &["hash", "compact_revision"], partly(
        "at the compacted revision, the hash from before the compaction, until a restart",
        &["suite diff"])),
    row("HashResponse", &["hash"], better(
        "equal on members with the same last entry",
        &["services/snapshot::all_members_return_the_same_hash"])),
    row("StatusResponse", &["dbSize", "dbSizeInUse"], noted("of Engram's own files",
        &["services/maintenance::status_returns_the_fields_that_clients_parse"])),
    row("DowngradeRequest", &["action"], partly("`ENABLE`, see the RPC",
        &["services/members::a_downgrade_can_be_validated_enabled_and_cancelled"])),
    row("AuthUserAddRequest", &["password"], better(
        "with `no_password` the password is discarded; etcd keeps it in its log in plain text",
        &["suite auth"])),
];

/// Returns the support claim of a field, if the field has its own row.
pub(super) fn find(message: &str, field: &str) -> Option<&'static SupportClaim> {
    let row = ROWS.iter().find(|row| row.message == message && row.fields.contains(&field));
    row.map(|row| &row.standing)
}
