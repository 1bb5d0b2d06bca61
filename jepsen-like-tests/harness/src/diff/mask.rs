//! What is not compared, each with its reason; and answers as text with that taken out.
//!
//! Must not know: how answers are obtained.

use proto::etcdserverpb::response_op::Response as OpResponse;
use proto::etcdserverpb::{
    LeaseLeasesResponse, LeaseTimeToLiveResponse, ResponseHeader, TxnResponse,
};
use tonic::{Response, Status};

/// What is left out of the comparison, and why.
pub const MASKS: &[(&str, &str)] = &[
    (
        "header.cluster_id, header.member_id",
        "derived from each cluster's own URLs and token; their presence is compared",
    ),
    ("header.raft_term", "counts each cluster's own elections; its presence is compared"),
    ("non-breaking spaces in messages", "Go's protobuf library chooses the kind of space by build"),
    (
        "the headers of watch responses, and how events are grouped into responses",
        "they depend on timing; the events of each watch and their order are compared",
    ),
    (
        "the order of keys with equal sort values",
        "etcd's sort is unstable; with a limit, only the sort values are compared",
    ),
    ("LeaseTimeToLive.ttl", "counts real seconds; the granted time and the keys are compared"),
    (
        "HashKV at a revision that was compacted at (not asked)",
        "etcd's hash differs until the compaction finishes; Engram at once returns the hash from \
         before it",
    ),
    (
        "a compaction at revision 0 (not asked)",
        "etcd then returns an empty hash for the latest revision",
    ),
    (
        "a put that keeps the value or lease of a key deleted before it in one transaction (not asked)",
        "etcd 3.7.3 panics and loses the member; Engram puts an empty value, or no lease",
    ),
    (
        "a cancel of a watch that is still catching up (waited for)",
        "etcd drops the events that it has not sent yet; Engram catches up sooner",
    ),
    (
        "a cancel of a watch that compaction had canceled, or its id given again (not asked)",
        "etcd keeps such a watch until it is canceled again and confirms that; Engram has \
         already removed it",
    ),
    (
        "a progress request beside such a watch or one of the future (not waited for)",
        "etcd never answers it; Engram does once its live watches are up to date",
    ),
    (
        "Status.storageVersion in the first seconds (asked again)",
        "etcd reports an older one until it has written the cluster's version, some moments \
         after its start",
    ),
    (
        "with authentication on, a range that ends before it begins (not asked)",
        "etcd's decision depends on the shape of its permission tree; Engram checks the start key",
    ),
    (
        "an alarm request with an unknown action (not asked)",
        "etcd 3.7.3 panics and loses the member that was asked; Engram answers with no alarm",
    ),
    ("the order of LeaseLeases", "sorted by expiry, which is real time; the set is compared"),
    ("the order of keys in LeaseTimeToLive", "random in etcd; the set is compared"),
    (
        "in `engram-harness auth`, the bodies of maintenance and membership responses",
        "that suite compares who may make the call; `diff` compares the bodies",
    ),
    (
        "sizes, Raft's numbers and the leader in Status, the hash of Hash, the bytes of \
         Snapshot",
        "specific to each server; their presence, Snapshot's trailer and the rest of Status are \
         compared",
    ),
    ("tokens", "drawn at random, or signed with the time; their form is compared"),
    (
        "the order of members and of alarms",
        "sorted by ids, which each cluster draws; members are compared by name",
    ),
    (
        "a lock or a campaign without a lease (not asked)",
        "it gets a random lease id, which is part of its key",
    ),
    (
        "a second lock or campaign of one lease behind others (not asked)",
        "the response's revision depends on timing",
    ),
    (
        "with authentication on, a wait for a lock or an election whose watch etcd refuses",
        "etcd uses the first waiter's token, even after it has expired",
    ),
    (
        "when a member was added, updated or removed: the first seconds (asked again)",
        "the cluster is unhealthy until its members were connected for five seconds",
    ),
    (
        "`Downgrade` with `ENABLE` and a version that etcd goes to (not asked)",
        "etcd changes its versions some time later; Engram's do not change",
    ),
];

/// An answer or an error as text that is equal exactly when the answers are.
pub fn text<T: std::fmt::Debug>(
    answer: Result<Response<T>, Status>,
    mask: impl FnOnce(&mut T),
) -> String {
    match answer {
        Ok(response) => {
            let mut message = response.into_inner();
            mask(&mut message);
            format!("{message:?}")
        }
        Err(status) => error_text(&status),
    }
}

/// Starts the text of a request that failed in the client or on the connection.
pub(crate) const NO_RESPONSE: &str = "no response: ";

/// Formats a gRPC error. A status that has a source was made by the client, not sent by the server.
pub(crate) fn error_text(status: &Status) -> String {
    let origin = if std::error::Error::source(status).is_some() { NO_RESPONSE } else { "" };
    format!("{origin}error {:?}: {}", status.code(), status.message())
}

/// Returns whether both servers responded, and with the same text.
pub(crate) fn agree(theirs: &str, ours: &str) -> bool {
    theirs == ours && !theirs.starts_with(NO_RESPONSE)
}

/// Keeps only the revision.
pub fn header(header: &mut Option<ResponseHeader>) {
    if let Some(header) = header {
        header.cluster_id = 0;
        header.member_id = 0;
        header.raft_term = 0;
    }
}

/// Masks the headers of a transaction's answer; ranges inside ask for no sort (see the generator).
pub fn txn(answer: &mut TxnResponse) {
    header(&mut answer.header);
    for operation in &mut answer.responses {
        match &mut operation.response {
            Some(OpResponse::ResponseRange(range)) => header(&mut range.header),
            Some(OpResponse::ResponsePut(put)) => header(&mut put.header),
            Some(OpResponse::ResponseDeleteRange(delete)) => header(&mut delete.header),
            Some(OpResponse::ResponseTxn(nested)) => txn(nested),
            None => {}
        }
    }
}

/// Masks what counts real seconds.
pub fn time_to_live(answer: &mut LeaseTimeToLiveResponse) {
    header(&mut answer.header);
    answer.ttl = answer.ttl.signum();
    answer.keys.sort();
}

/// Masks what is ordered by real time.
pub fn leases(answer: &mut LeaseLeasesResponse) {
    header(&mut answer.header);
    answer.leases.sort_by_key(|lease| lease.id);
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_of_differences_lists_every_mask() {
        let page = include_str!("../../../../docs/compatibility/differences.md");
        let listed = |row: &(&str, &str)| page.contains(&format!("| {} | {} |", row.0, row.1));
        for row in super::MASKS.iter().chain(crate::bad_input::OURS_ALONE) {
            assert!(listed(row), "the page lacks {row:?}");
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
