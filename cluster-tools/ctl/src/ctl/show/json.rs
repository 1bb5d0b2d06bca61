//! Converts etcd responses to etcdctl's JSON documents.
//!
//! Compat: as in etcdctl 3.7, two styles are mixed: protobuf messages with their proto field names,
//! and the client library's own structs, which embed the header (leases) or have capitalized names
//! (watch).

use proto::authpb::Permission;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    AlarmMember, DeleteRangeResponse, HashKvResponse, LeaseTimeToLiveResponse, Member, PutResponse,
    RangeResponse, ResponseHeader, ResponseOp, StatusResponse, TxnResponse, WatchResponse,
};
use proto::mvccpb::{Event, KeyValue};

use super::{Doc, MapBuilder};

/// Returns a map with the fields of a response header.
pub(crate) fn header_fields(header: Option<&ResponseHeader>) -> MapBuilder {
    let header = header.copied().unwrap_or_default();
    MapBuilder::new()
        .with_nonempty("cluster_id", header.cluster_id)
        .with_nonempty("member_id", header.member_id)
        .with_nonempty("revision", header.revision)
        .with_nonempty("raft_term", header.raft_term)
}

/// Starts a document with a `header` field, which nearly all responses have.
pub(crate) fn with_header(header: Option<&ResponseHeader>) -> MapBuilder {
    match header {
        Some(header) => MapBuilder::new().with("header", header_fields(Some(header))),
        None => MapBuilder::new(),
    }
}

/// Returns the document for a key-value pair.
pub(crate) fn key_value(kv: &KeyValue) -> Doc {
    MapBuilder::new()
        .with_nonempty("key", Doc::bytes(&kv.key))
        .with_nonempty("create_revision", kv.create_revision)
        .with_nonempty("mod_revision", kv.mod_revision)
        .with_nonempty("version", kv.version)
        .with_nonempty("value", Doc::bytes(&kv.value))
        .with_nonempty("lease", kv.lease)
        .into()
}

/// Returns the document for a range response.
pub(crate) fn range(response: &RangeResponse) -> Doc {
    with_header(response.header.as_ref())
        .with_nonempty("kvs", Doc::list(&response.kvs, key_value))
        .with_nonempty("more", response.more)
        .with_nonempty("count", response.count)
        .into()
}

/// Returns the document for a put response.
pub(crate) fn put(response: &PutResponse) -> Doc {
    with_header(response.header.as_ref())
        .with_nonempty("prev_kv", response.prev_kv.as_ref().map(key_value))
        .into()
}

/// Returns the document for a delete response.
pub(crate) fn delete(response: &DeleteRangeResponse) -> Doc {
    with_header(response.header.as_ref())
        .with_nonempty("deleted", response.deleted)
        .with_nonempty("prev_kvs", Doc::list(&response.prev_kvs, key_value))
        .into()
}

/// Returns the document for a transaction response.
pub(crate) fn txn(response: &TxnResponse) -> Doc {
    with_header(response.header.as_ref())
        .with_nonempty("succeeded", response.succeeded)
        .with_nonempty("responses", Doc::list(&response.responses, response_op))
        .into()
}

fn response_op(op: &ResponseOp) -> Doc {
    let inner = match &op.response {
        Some(Response::ResponseRange(result)) => {
            MapBuilder::new().with("response_range", range(result))
        }
        Some(Response::ResponsePut(result)) => MapBuilder::new().with("response_put", put(result)),
        Some(Response::ResponseDeleteRange(result)) => {
            MapBuilder::new().with("response_delete_range", delete(result))
        }
        Some(Response::ResponseTxn(result)) => MapBuilder::new().with("response_txn", txn(result)),
        None => MapBuilder::new(),
    };
    MapBuilder::new().with("Response", inner).into()
}

/// Returns the document for a watch response and its events.
pub(crate) fn watch(response: &WatchResponse) -> Doc {
    let events =
        if response.events.is_empty() { Doc::Null } else { Doc::list(&response.events, event) };
    MapBuilder::new()
        .with("Header", header_fields(response.header.as_ref()))
        .with("Events", events)
        .with("CompactRevision", response.compact_revision)
        .with("Canceled", response.canceled)
        .with("Created", response.created)
        .with("CancelReason", response.cancel_reason.as_str())
        .into()
}

fn event(event: &Event) -> Doc {
    MapBuilder::new()
        .with_nonempty("type", event.r#type)
        .with_nonempty("kv", event.kv.as_ref().map(key_value))
        .with_nonempty("prev_kv", event.prev_kv.as_ref().map(key_value))
        .into()
}

/// Returns the document for a member. With `hex`, the ID is hexadecimal, as other commands expect
/// it.
pub(crate) fn member(member: &Member, hex: bool) -> Doc {
    let id = if hex { Doc::from(format!("{:x}", member.id)) } else { Doc::from(member.id) };
    MapBuilder::new()
        .with_nonempty("ID", id)
        .with_nonempty("name", member.name.as_str())
        .with_nonempty("peerURLs", member.peer_urls.as_slice())
        .with_nonempty("clientURLs", member.client_urls.as_slice())
        .with_nonempty("isLearner", member.is_learner)
        .into()
}

/// Returns the document for a response of the Cluster service, with its list of members.
pub(crate) fn members(
    header: Option<&ResponseHeader>,
    added: Option<&Member>,
    all: &[Member],
    hex: bool,
) -> Doc {
    let head = match header {
        Some(header) if hex => MapBuilder::new().with(
            "header",
            MapBuilder::new()
                .with("cluster_id", format!("{:x}", header.cluster_id))
                .with("member_id", format!("{:x}", header.member_id))
                .with_nonempty("revision", header.revision)
                .with_nonempty("raft_term", header.raft_term),
        ),
        header => with_header(header),
    };
    head.with_nonempty("member", added.map(|added| member(added, hex)))
        .with_nonempty("members", Doc::list(all, |listed| member(listed, hex)))
        .into()
}

/// Returns the document for a member's status.
pub(crate) fn status(response: &StatusResponse) -> Doc {
    let downgrade = response.downgrade_info.as_ref().map(|info| {
        MapBuilder::new()
            .with_nonempty("enabled", info.enabled)
            .with_nonempty("targetVersion", info.target_version.as_str())
    });
    with_header(response.header.as_ref())
        .with_nonempty("version", response.version.as_str())
        .with_nonempty("dbSize", response.db_size)
        .with_nonempty("leader", response.leader)
        .with_nonempty("raftIndex", response.raft_index)
        .with_nonempty("raftTerm", response.raft_term)
        .with_nonempty("raftAppliedIndex", response.raft_applied_index)
        .with_nonempty("errors", response.errors.as_slice())
        .with_nonempty("dbSizeInUse", response.db_size_in_use)
        .with_nonempty("isLearner", response.is_learner)
        .with_nonempty("storageVersion", response.storage_version.as_str())
        .with_nonempty("dbSizeQuota", response.db_size_quota)
        .with_nonempty("downgradeInfo", downgrade)
        .into()
}

/// Returns the document for a HashKV response.
pub(crate) fn hash_kv(response: &HashKvResponse) -> Doc {
    with_header(response.header.as_ref())
        .with_nonempty("hash", response.hash)
        .with_nonempty("compact_revision", response.compact_revision)
        .with_nonempty("hash_revision", response.hash_revision)
        .into()
}

/// Returns the document for a list of alarms.
pub(crate) fn alarms(header: Option<&ResponseHeader>, alarms: &[AlarmMember]) -> Doc {
    let to_document = |alarm: &AlarmMember| {
        MapBuilder::new()
            .with_nonempty("memberID", alarm.member_id)
            .with_nonempty("alarm", alarm.alarm)
            .into()
    };
    with_header(header).with_nonempty("alarms", Doc::list(alarms, to_document)).into()
}

/// Returns the document for a role's permissions.
pub(crate) fn permissions(header: Option<&ResponseHeader>, all: &[Permission]) -> Doc {
    let to_document = |permission: &Permission| {
        MapBuilder::new()
            .with_nonempty("permType", permission.perm_type)
            .with_nonempty("key", Doc::bytes(&permission.key))
            .with_nonempty("range_end", Doc::bytes(&permission.range_end))
            .into()
    };
    with_header(header).with_nonempty("perm", Doc::list(all, to_document)).into()
}

/// Returns the document for a lease's remaining time to live.
pub(crate) fn time_to_live(response: &LeaseTimeToLiveResponse) -> Doc {
    let keys = match response.keys.is_empty() {
        true => Doc::Null,
        false => Doc::list(&response.keys, |key| Doc::bytes(key)),
    };
    header_fields(response.header.as_ref())
        .with("id", response.id)
        .with("ttl", response.ttl)
        .with("granted-ttl", response.granted_ttl)
        .with("keys", keys)
        .into()
}
