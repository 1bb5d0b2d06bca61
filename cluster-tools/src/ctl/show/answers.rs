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
        .some("cluster_id", header.cluster_id)
        .some("member_id", header.member_id)
        .some("revision", header.revision)
        .some("raft_term", header.raft_term)
}

/// Starts a document with a `header` field, which nearly all responses have.
pub(crate) fn headed(header: Option<&ResponseHeader>) -> MapBuilder {
    match header {
        Some(header) => MapBuilder::new().with("header", header_fields(Some(header))),
        None => MapBuilder::new(),
    }
}

/// Returns the document for a key-value pair.
pub(crate) fn key_value(kv: &KeyValue) -> Doc {
    MapBuilder::new()
        .some("key", Doc::bytes(&kv.key))
        .some("create_revision", kv.create_revision)
        .some("mod_revision", kv.mod_revision)
        .some("version", kv.version)
        .some("value", Doc::bytes(&kv.value))
        .some("lease", kv.lease)
        .into()
}

/// Returns the document for a range response.
pub(crate) fn range(answer: &RangeResponse) -> Doc {
    headed(answer.header.as_ref())
        .some("kvs", Doc::list(&answer.kvs, key_value))
        .some("more", answer.more)
        .some("count", answer.count)
        .into()
}

/// Returns the document for a put response.
pub(crate) fn put(answer: &PutResponse) -> Doc {
    headed(answer.header.as_ref()).some("prev_kv", answer.prev_kv.as_ref().map(key_value)).into()
}

/// Returns the document for a delete response.
pub(crate) fn delete(answer: &DeleteRangeResponse) -> Doc {
    headed(answer.header.as_ref())
        .some("deleted", answer.deleted)
        .some("prev_kvs", Doc::list(&answer.prev_kvs, key_value))
        .into()
}

/// Returns the document for a transaction response.
pub(crate) fn txn(answer: &TxnResponse) -> Doc {
    headed(answer.header.as_ref())
        .some("succeeded", answer.succeeded)
        .some("responses", Doc::list(&answer.responses, response_op))
        .into()
}

fn response_op(op: &ResponseOp) -> Doc {
    let inner = match &op.response {
        Some(Response::ResponseRange(answer)) => {
            MapBuilder::new().with("response_range", range(answer))
        }
        Some(Response::ResponsePut(answer)) => MapBuilder::new().with("response_put", put(answer)),
        Some(Response::ResponseDeleteRange(answer)) => {
            MapBuilder::new().with("response_delete_range", delete(answer))
        }
        Some(Response::ResponseTxn(answer)) => MapBuilder::new().with("response_txn", txn(answer)),
        None => MapBuilder::new(),
    };
    MapBuilder::new().with("Response", inner).into()
}

/// Returns the document for a watch response and its events.
pub(crate) fn watch(answer: &WatchResponse) -> Doc {
    let events =
        if answer.events.is_empty() { Doc::Null } else { Doc::list(&answer.events, event) };
    MapBuilder::new()
        .with("Header", header_fields(answer.header.as_ref()))
        .with("Events", events)
        .with("CompactRevision", answer.compact_revision)
        .with("Canceled", answer.canceled)
        .with("Created", answer.created)
        .with("CancelReason", answer.cancel_reason.as_str())
        .into()
}

fn event(event: &Event) -> Doc {
    MapBuilder::new()
        .some("type", event.r#type)
        .some("kv", event.kv.as_ref().map(key_value))
        .some("prev_kv", event.prev_kv.as_ref().map(key_value))
        .into()
}

/// Returns the document for a member. With `hex`, the ID is hexadecimal, as other commands expect
/// it.
pub(crate) fn member(member: &Member, hex: bool) -> Doc {
    let id = if hex { Doc::from(format!("{:x}", member.id)) } else { Doc::from(member.id) };
    MapBuilder::new()
        .some("ID", id)
        .some("name", member.name.as_str())
        .some("peerURLs", member.peer_urls.as_slice())
        .some("clientURLs", member.client_urls.as_slice())
        .some("isLearner", member.is_learner)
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
                .some("revision", header.revision)
                .some("raft_term", header.raft_term),
        ),
        header => headed(header),
    };
    head.some("member", added.map(|added| member(added, hex)))
        .some("members", Doc::list(all, |one| member(one, hex)))
        .into()
}

/// Returns the document for a member's status.
pub(crate) fn status(answer: &StatusResponse) -> Doc {
    let downgrade = answer.downgrade_info.as_ref().map(|info| {
        MapBuilder::new()
            .some("enabled", info.enabled)
            .some("targetVersion", info.target_version.as_str())
    });
    headed(answer.header.as_ref())
        .some("version", answer.version.as_str())
        .some("dbSize", answer.db_size)
        .some("leader", answer.leader)
        .some("raftIndex", answer.raft_index)
        .some("raftTerm", answer.raft_term)
        .some("raftAppliedIndex", answer.raft_applied_index)
        .some("errors", answer.errors.as_slice())
        .some("dbSizeInUse", answer.db_size_in_use)
        .some("isLearner", answer.is_learner)
        .some("storageVersion", answer.storage_version.as_str())
        .some("dbSizeQuota", answer.db_size_quota)
        .some("downgradeInfo", downgrade)
        .into()
}

/// Returns the document for a HashKV response.
pub(crate) fn hash_kv(answer: &HashKvResponse) -> Doc {
    headed(answer.header.as_ref())
        .some("hash", answer.hash)
        .some("compact_revision", answer.compact_revision)
        .some("hash_revision", answer.hash_revision)
        .into()
}

/// Returns the document for a list of alarms.
pub(crate) fn alarms(header: Option<&ResponseHeader>, alarms: &[AlarmMember]) -> Doc {
    let one = |alarm: &AlarmMember| {
        MapBuilder::new().some("memberID", alarm.member_id).some("alarm", alarm.alarm).into()
    };
    headed(header).some("alarms", Doc::list(alarms, one)).into()
}

/// Returns the document for a role's permissions.
pub(crate) fn permissions(header: Option<&ResponseHeader>, all: &[Permission]) -> Doc {
    let one = |permission: &Permission| {
        MapBuilder::new()
            .some("permType", permission.perm_type)
            .some("key", Doc::bytes(&permission.key))
            .some("range_end", Doc::bytes(&permission.range_end))
            .into()
    };
    headed(header).some("perm", Doc::list(all, one)).into()
}

/// Returns the document for a lease's remaining time to live.
pub(crate) fn time_to_live(answer: &LeaseTimeToLiveResponse) -> Doc {
    let keys = match answer.keys.is_empty() {
        true => Doc::Null,
        false => Doc::list(&answer.keys, |key| Doc::bytes(key)),
    };
    header_fields(answer.header.as_ref())
        .with("id", answer.id)
        .with("ttl", answer.ttl)
        .with("granted-ttl", answer.granted_ttl)
        .with("keys", keys)
        .into()
}
