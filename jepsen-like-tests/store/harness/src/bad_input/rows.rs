//! The table of the sixty bad-input cases: the input, the expected response, the state that must
//! not change, and this suite's checks of it. The first thirty-four cases are about gRPC.
//!
//! Invariants: each number from 1 to 60 has one row. A full run fails unless it has run every check
//! that a row names.
//!
//! Must not know: how a check works.

use super::services;

/// One row of the bad-input table.
pub(super) struct BadInputRow {
    pub(super) number: u8,
    pub(super) input: &'static str,
    /// The expected response: the exact error message and code, or the result that is served.
    pub(super) response: &'static str,
    /// The state that must not change, or the resource that must not grow.
    pub(super) unchanged: &'static str,
    /// The names of this suite's checks for the row, besides its cases in `services`.
    pub(super) checks: &'static [&'static str],
}

pub(super) const fn row(
    number: u8,
    input: &'static str,
    response: &'static str,
    unchanged: &'static str,
    checks: &'static [&'static str],
) -> BadInputRow {
    BadInputRow { number, input, response, unchanged, checks }
}

/// Returns all rows in order.
pub(super) fn all() -> impl Iterator<Item = &'static BadInputRow> {
    GRPC.iter().chain(super::rows_beyond_grpc::ROWS)
}

/// Returns the row number and name of each check of this suite that a row names.
pub(super) fn suite_checks() -> Vec<(u8, &'static str)> {
    let mut named = services::names();
    for row in all() {
        named.extend(row.checks.iter().map(|name| (row.number, *name)));
    }
    named
}

const PAIRS: &str = "HashKV and revision";
const ALL: &str = "keys, leases, members, users, roles";

const GRPC: &[BadInputRow] = &[
    row(
        1,
        "put or delete with an empty key",
        "`InvalidArgument: etcdserver: key is not provided`",
        PAIRS,
        &[],
    ),
    row(2, "a range whose end is before its key", "an empty response, `count: 0`", PAIRS, &[]),
    row(
        3,
        "a range that ends at `\\0`; the same range from a user who may read only one key",
        "all keys from the start key onward; `PermissionDenied: etcdserver: permission denied`",
        PAIRS,
        &[],
    ),
    row(
        4,
        "keys of 1 byte, 64 KiB, 1.5 MiB",
        "accepted up to the limit, then `InvalidArgument: etcdserver: request is too large`",
        PAIRS,
        &[],
    ),
    row(
        5,
        "a value at the size limit, and a value that is one byte larger",
        "the first is accepted and the second is rejected; the limit is within one byte of etcd's",
        PAIRS,
        &[],
    ),
    row(
        6,
        "a negative limit, revision, lease ID or TTL; a compacted or future revision",
        "the same response as etcd returns, such as `OutOfRange: etcdserver: mvcc: required \
         revision has been compacted`",
        PAIRS,
        &[],
    ),
    row(
        7,
        "a TTL of 0; a TTL of 2^63 - 1",
        "the TTL is raised to 2 s; `OutOfRange: etcdserver: too large lease TTL`",
        PAIRS,
        &[],
    ),
    row(
        8,
        "a lease ID that is in use; the lease ID 0",
        "`FailedPrecondition: etcdserver: lease already exists`; the server chooses an ID",
        "leases",
        &[],
    ),
    row(
        9,
        "transactions with 0, 128 or 129 operations; an operation without a request",
        "accepted up to 128, then `InvalidArgument: etcdserver: too many operations in txn \
         request`; `key not found`",
        PAIRS,
        &[],
    ),
    row(
        10,
        "transactions that are nested 2, 8, 9, 33 or 101 levels deep",
        "accepted up to 32 levels, then `InvalidArgument: etcdserver: too many operations in txn \
         request`; `Internal: … recursion limit reached` above 50 levels",
        PAIRS,
        &[],
    ),
    row(
        11,
        "a transaction that puts a key twice, or puts and deletes it, including in nested \
         transactions",
        "`InvalidArgument: etcdserver: duplicate key given in txn request`",
        PAIRS,
        &[],
    ),
    row(
        12,
        "a comparison whose value is missing or belongs to another target; a comparison of a range",
        "the target is compared with its default value, as in etcd; the comparison must hold for \
         every key in the range",
        PAIRS,
        &[],
    ),
    row(
        13,
        "an unknown sort order or sort target",
        "`InvalidArgument: etcdserver: invalid sort option`",
        PAIRS,
        &[],
    ),
    row(
        14,
        "a range with `count_only`, `keys_only` and a limit together; revision filters that \
         contradict each other",
        "the response has the count and no key-value pairs",
        PAIRS,
        &[],
    ),
    row(
        15,
        "ignore_value and ignore_lease on a missing key, or with a value or lease",
        "`InvalidArgument: etcdserver: key not found`, `value is provided`, `lease is provided`",
        PAIRS,
        &[],
    ),
    row(
        16,
        "a put with an unknown lease",
        "`NotFound: etcdserver: requested lease not found`",
        PAIRS,
        &[],
    ),
    row(
        17,
        "a duplicate watch ID; the watch ID -1; an empty range; a request to cancel an unknown \
         watch",
        "canceled with `duplicate watch ID`; created; canceled with `watcher range is empty`; no \
         response",
        PAIRS,
        &[],
    ),
    row(
        18,
        "a watch that starts at revision -1 or at a compacted revision; a watch that starts at \
         revision 2^63 - 1",
        "the watch is canceled as compacted; the watch waits for that revision",
        PAIRS,
        &[],
    ),
    row(
        19,
        "a progress request before any watch",
        "no response; the stream stays open",
        PAIRS,
        &[],
    ),
    row(
        20,
        "10,000 watches on one stream; one watch more than the limit",
        "all are served; the extra watch is rejected with a reason",
        "other streams",
        &[],
    ),
    row(
        21,
        "a watch client that never reads its events",
        "its queue is bounded, and other watchers receive all events",
        "memory: 256 MiB for 2 GB of unread events",
        &["twenty watches whose client never reads"],
    ),
    row(
        22,
        "floods of stream resets or of CONTINUATION, empty DATA, PING or SETTINGS frames; 1 MB of \
         headers; 100 responses of 1 MiB with flow-control windows of zero",
        "the server closes the connection or keeps serving it, and serves another client's read \
         within 3 s",
        "memory: 64 MiB for each flood, and 256 MiB for the responses; HashKV. As in etcd, only \
         `--max-concurrent-streams` limits the memory of open calls",
        &[
            "streams that are reset at once",
            "streams that the server resets",
            "streams with the headers of a response",
            "endless headers",
            "empty DATA frames",
            "pings",
            "settings",
            "headers of a megabyte",
            "a hundred responses blocked by flow control",
        ],
    ),
    row(
        23,
        "a gzip message that decompresses to 165 MB; an invalid or truncated gzip message; an \
         unknown encoding",
        "`ResourceExhausted` (8); `Internal` (13); `Unimplemented` (12)",
        "HashKV; memory: 48 MiB",
        &[
            "gzip that unpacks to 165 MB",
            "invalid gzip",
            "gzip that is cut off",
            "an unknown encoding",
            "a compressed message without grpc-encoding",
        ],
    ),
    row(
        24,
        "a wrong content type; no `te` header; a truncated frame; a frame of 4 GiB; no message or \
         two messages; an invalid or expired deadline; a health check of an unknown service",
        "the same HTTP status, gRPC code and message as etcd returns; a frame that is truncated \
         within its first five bytes gets `UNKNOWN: unexpected EOF`, and a request without any \
         frame gets `UNKNOWN: EOF`",
        "HashKV; memory: 48 MiB",
        &[
            "a frame with a flag of 7",
            "a frame that is cut off",
            "four of a frame's five bytes",
            "a frame's five bytes alone",
            "a frame of 4 GiB",
            "no message",
            "no message and no frame",
            "two messages",
            "two messages for a stream of responses",
            "a stream that is cut off",
            "the content type of JSON",
            "no content type",
            "no te",
            "the content type application/grpcx",
            "a content type with a parameter",
            "a call by GET",
            "an unknown service as JSON",
            "an invalid deadline",
            "a deadline without a unit",
            "a deadline of nine digits",
            "a deadline with an unknown unit",
            "a deadline in 11,000 years",
            "an expired deadline",
            "a watch until its deadline",
            "the health of an unknown service",
            "watching the health of an unknown service",
        ],
    ),
    row(
        25,
        "protobuf messages with invalid UTF-8, unknown fields, fields of the wrong type, groups, \
         overlong numbers, or lengths that exceed the message",
        "unknown fields are ignored; `Internal` (13) if the message cannot be decoded",
        "HashKV; memory: 48 MiB",
        &[
            "a name that is not UTF-8",
            "an unknown field",
            "a field of another type",
            "an unknown group",
            "a group that does not end",
            "an unmatched end of a group",
            "the field 0",
            "a number of eleven bytes",
            "a length beyond the end",
            "a length of 2^63",
            "groups nested 20,000 deep",
        ],
    ),
    row(
        26,
        "tokens that are missing, forged, expired, issued by another cluster or prefixed with \
         `Bearer `; JWTs with the algorithm `none`, signed with another key, or without a user",
        "`InvalidArgument: etcdserver: user name is empty`; `Unauthenticated: etcdserver: \
         invalid auth token`",
        "nothing is read",
        &[
            "no token",
            "a token of another cluster",
            "a valid token after `Bearer `",
            "a valid JWT after `Bearer `",
            "a JWT with alg none",
            "a JWT without its signature",
            "a JWT of another algorithm",
            "a JWT signed with another key",
            "an expired JWT",
            "a JWT without a user",
            "a JWT whose user is a number",
            "a JWT without a revision",
            "a JWT for an unknown user",
            "a valid token afterwards",
        ],
    ),
    row(
        27,
        "enabling authentication without a root user; deleting the root user; unknown roles and \
         users; granting an empty range",
        "the same error as etcd returns, such as `FailedPrecondition: etcdserver: root user does \
         not exist`",
        ALL,
        &[
            "enabling authentication without the root user",
            "enabling authentication while root lacks the root role",
            "granting a range that ends before its key",
            "granting a range that ends at its key",
            "granting an unknown role to a user",
            "adding an existing role",
        ],
    ),
    row(
        28,
        "adding a member twice or with invalid URLs; removing the last member; promoting a voter; \
         updating a member to another member's URL",
        "the same error as etcd returns, such as `FailedPrecondition: etcdserver: Peer URLs \
         already exists`",
        ALL,
        &[
            "adding a member with another member's URL",
            "a member with no URL",
            "a member with an invalid URL",
            "a member with a path in its URL",
            "promoting a voter",
            "promoting a learner that is not running",
            "updating a learner to another member's URL",
            "one learner too many",
            "removing an unknown member",
            "removing a member twice",
        ],
    ),
    row(
        29,
        "compaction at revision 0, at the current revision, at a future revision, or twice at the \
         same revision",
        "`OutOfRange: etcdserver: mvcc: required revision has been compacted`, `… is a future \
         revision`",
        ALL,
        &[
            "compaction beyond the newest revision",
            "compaction at the newest revision",
            "compaction twice",
            "compaction at revision 0",
        ],
    ),
    row(
        30,
        "HashKV at a compacted or future revision",
        "`OutOfRange: etcdserver: mvcc: required revision has been compacted`, `… is a future \
         revision`",
        ALL,
        &["a hash of a compacted revision", "a hash of a future revision"],
    ),
    row(
        31,
        "snapshot downloads that are aborted",
        "the next download is complete",
        "download slots and open files",
        &["twenty aborted snapshot downloads"],
    ),
    row(
        32,
        "two defragmentations at once",
        "both succeed",
        PAIRS,
        &["two defragmentations at once"],
    ),
    row(
        33,
        "transferring the leadership to a learner or an unknown member",
        "`FailedPrecondition: etcdserver: bad leader transferee`",
        ALL,
        &["moving the leadership to a learner", "moving the leadership to an unknown member"],
    ),
    row(
        34,
        "`Lock` or `Campaign` with a lease that does not exist; resigning twice; `Proclaim` by a \
         former leader",
        "`etcdserver: requested lease not found` without a specific code, as in etcd; a second \
         `Resign` has no effect; `election: not leader`",
        ALL,
        &[
            "a lock with an unknown lease",
            "a campaign with an unknown lease",
            "resigning twice",
            "a proclamation by a former leader",
            "resigning without a leader key",
        ],
    ),
];
