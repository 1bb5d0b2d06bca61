//! Lists the parts of responses that are not compared, with reasons, and formats responses without
//! those parts.
//!
//! Must not know: how responses are obtained.

use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{
    LeaseLeasesResponse, LeaseTimeToLiveResponse, ResponseHeader, TxnResponse,
};
use tonic::{Response, Status};

/// The items excluded from the comparison, each with the reason.
pub const MASKS: &[(&str, &str)] = &[
    (
        "header.cluster_id, header.member_id",
        "They are derived from each cluster's own URLs and token. Only their presence is \
         compared.",
    ),
    ("header.raft_term", "It counts each cluster's own elections. Only its presence is compared."),
    (
        "non-breaking spaces in messages, and a second space in the alarms of Status",
        "Go's protobuf library varies these spaces between builds.",
    ),
    (
        "the headers of watch responses, and how events are grouped into responses",
        "They depend on timing. The events of each watch and their order are compared.",
    ),
    (
        "the order of keys with equal sort values",
        "etcd's sort is unstable. With a limit, only the sort values are compared.",
    ),
    ("LeaseTimeToLive.ttl", "It depends on real time. The granted TTL and the keys are compared."),
    (
        "HashKV at the compacted revision (not sent)",
        "etcd's hash changes until the compaction finishes. Engram immediately returns the hash \
         from before the compaction.",
    ),
    (
        "a compaction at revision 0 (not sent)",
        "After it, etcd returns an empty hash for the latest revision.",
    ),
    (
        "a put that keeps the value or lease of a key that the same transaction deleted (not \
         sent)",
        "etcd 3.7.3 panics. Engram puts an empty value, or no lease.",
    ),
    (
        "cancelling a watch that is still catching up (the suite waits first)",
        "etcd drops the events that it has not sent yet, and Engram catches up sooner.",
    ),
    (
        "cancelling a watch that a compaction has cancelled, or reusing its ID (not sent)",
        "etcd keeps such a watch until the client cancels it, and confirms that. Engram has \
         already removed the watch.",
    ),
    (
        "a progress request on a stream with such a watch, or with a watch of a future revision \
         (no response is awaited)",
        "etcd never responds. Engram responds once the stream's live watches are up to date.",
    ),
    (
        "Status.storageVersion in the first seconds (retried)",
        "etcd reports an older version until it has written the cluster version, shortly after \
         it starts.",
    ),
    (
        "with authentication enabled, a range that ends before it begins (not sent)",
        "etcd's decision depends on the shape of its permission tree. Engram checks the start \
         key.",
    ),
    (
        "an alarm request with an unknown action (not sent)",
        "etcd 3.7.3 panics. Engram returns an empty list of alarms.",
    ),
    (
        "the order of LeaseLeases",
        "The leases are sorted by expiry, which depends on real time. They are compared as a \
         set.",
    ),
    (
        "the order of keys in LeaseTimeToLive",
        "The order is random in etcd. The keys are compared as a set.",
    ),
    (
        "in `engram-harness auth`, the bodies of maintenance and membership responses",
        "That suite compares who may make the call, and `diff` compares the bodies.",
    ),
    (
        "the sizes, Raft's numbers and the leader in Status, the hash of Hash, and the bytes of \
         Snapshot",
        "They are specific to each server. Their presence, the trailer of Snapshot and the rest \
         of Status are compared.",
    ),
    ("tokens", "They are random, or include the time. Only their format is compared."),
    (
        "the order of members and of alarms",
        "They are sorted by ID, and IDs differ between clusters. Members are compared by name.",
    ),
    (
        "a lock or campaign without a lease (not sent)",
        "It gets a random lease ID, which is part of its key.",
    ),
    (
        "a second lock or campaign with the same lease while others wait (not sent)",
        "The revision of the response depends on timing.",
    ),
    (
        "with authentication enabled, waiting for a lock or election when etcd rejects the \
         watch",
        "etcd uses the first waiter's token, even after that token has expired.",
    ),
    (
        "the first seconds after a member was added, updated or removed (retried)",
        "The cluster counts as unhealthy until its members have been connected for five \
         seconds.",
    ),
    (
        "`Downgrade` with `ENABLE` and a version that etcd supports (not sent)",
        "etcd changes its versions some time later. Engram's versions do not change.",
    ),
];

/// Formats a masked response or an error as text that is equal exactly when the responses are
/// equal.
pub fn text<T: std::fmt::Debug>(
    result: Result<Response<T>, Status>,
    mask: impl FnOnce(&mut T),
) -> String {
    match result {
        Ok(response) => {
            let mut message = response.into_inner();
            mask(&mut message);
            format!("{message:?}")
        }
        Err(status) => error_text(&status),
    }
}

/// The prefix of the text for a request that failed in the client or on the connection.
pub(crate) const NO_RESPONSE: &str = "no response: ";

/// Formats a gRPC error. A status that has a source was created by the client, not sent by the
/// server.
pub(crate) fn error_text(status: &Status) -> String {
    let origin = if std::error::Error::source(status).is_some() { NO_RESPONSE } else { "" };
    format!("{origin}error {:?}: {}", status.code(), status.message())
}

/// Returns whether both servers responded, and with the same text.
pub(crate) fn agree(etcd: &str, engram: &str) -> bool {
    etcd == engram && !etcd.starts_with(NO_RESPONSE)
}

/// Masks all fields of a response header except the revision.
pub fn header(header: &mut Option<ResponseHeader>) {
    if let Some(header) = header {
        header.cluster_id = 0;
        header.member_id = 0;
        header.raft_term = 0;
    }
}

/// Masks the headers in a transaction response. Its ranges need no masking, because the generator
/// never sorts them.
pub fn txn(result: &mut TxnResponse) {
    header(&mut result.header);
    for operation in &mut result.responses {
        match &mut operation.response {
            Some(OpResponse::ResponseRange(range)) => header(&mut range.header),
            Some(OpResponse::ResponsePut(put)) => header(&mut put.header),
            Some(OpResponse::ResponseDeleteRange(delete)) => header(&mut delete.header),
            Some(OpResponse::ResponseTxn(nested)) => txn(nested),
            None => {}
        }
    }
}

/// Masks the remaining TTL, which depends on wall-clock time, and sorts the keys.
pub fn time_to_live(result: &mut LeaseTimeToLiveResponse) {
    header(&mut result.header);
    result.ttl = result.ttl.signum();
    result.keys.sort();
}

/// Sorts the leases by ID, because their order depends on wall-clock time.
pub fn leases(result: &mut LeaseLeasesResponse) {
    header(&mut result.header);
    result.leases.sort_by_key(|lease| lease.id);
}

#[cfg(test)]
mod tests {
    #[test]
    fn generated_page_lists_every_mask() {
        rig::generated::check_table("docs/testing/etcd.md", "## gRPC requests", super::MASKS);
    }

    #[test]
    fn differences_page_lists_the_cases_that_only_engram_gets() {
        let page = include_str!("../../../../../docs/compatibility/differences.md");
        for (subject, reason) in crate::bad_input::ENGRAM_ONLY_CASES {
            let row = format!("| {subject} | {reason} |");
            assert!(page.contains(&row), "the page lacks {subject}");
        }
    }

    #[test]
    fn a_failed_connection_on_both_sides_is_a_difference() {
        use super::{Status, agree, error_text};
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let failed = error_text(&Status::from_error(refused.into()));
        assert!(!agree(&failed, &failed));
        let rejected = error_text(&Status::unavailable("etcdserver: no leader"));
        assert!(agree(&rejected, &rejected));
    }
}
