//! The table of the sixty bad-input cases: the input, the expected response, the state that must
//! not change, and the checks that prove it. The first thirty-four cases are about gRPC.
//!
//! Invariants: each number from 1 to 60 has one row. Each check that a row names exists, and the
//! checks of this suite all run in a full run.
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
    pub(super) checks: &'static [BadInputCheck],
}

/// A reference to a check that fails if Engram does not behave as the row describes.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(test), expect(dead_code, reason = "only a test reads the names of other checks"))]
pub(super) enum BadInputCheck {
    /// All cases with this row's number in the `services` module.
    Services,
    /// A check of this suite, by its name.
    Suite(&'static str),
    /// A Rust test: its file, relative to the repository root, and its name.
    Test(&'static str, &'static str),
    /// A case of another suite: the suite's name, the file with its cases, and the case's text or
    /// name.
    Case(&'static str, &'static str, &'static str),
}

use BadInputCheck::{Case, Services, Suite, Test};

pub(super) const fn row(
    number: u8,
    input: &'static str,
    response: &'static str,
    unchanged: &'static str,
    checks: &'static [BadInputCheck],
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
        named.extend(row.checks.iter().filter_map(|check| match check {
            Suite(name) => Some((row.number, *name)),
            _ => None,
        }));
    }
    named
}

const PAIRS: &str = "HashKV and revision";
const ALL: &str = "keys, leases, members, users, roles";
const AUTH_SCRIPT: &str = "jepsen-like-tests/store/harness/src/auth/script.rs";
const HUB: &str = "watch/tests/hub/creating_and_canceling.rs";
const ETCDCTL: &str = "jepsen-like-tests/store/harness/src/etcdctl/transcript.txt";

const GRPC: &[BadInputRow] = &[
    row(
        1,
        "put or delete with an empty key",
        "`InvalidArgument: etcdserver: key is not provided`",
        PAIRS,
        &[Services],
    ),
    row(
        2,
        "a range whose end is before its key",
        "an empty response, `count: 0`",
        PAIRS,
        &[Services],
    ),
    row(
        3,
        "a range that ends at `\\0`; the same range from a user who may read only one key",
        "all keys from the start key onward; `PermissionDenied: etcdserver: permission denied`",
        PAIRS,
        &[
            Services,
            Test(
                "server/tests/services/auth_advisories.rs",
                "an_open_ended_watch_needs_read_permission_on_the_whole_range",
            ),
            Case("authentication", AUTH_SCRIPT, "(\"x\", \"\\0\")"),
        ],
    ),
    row(
        4,
        "keys of 1 byte, 64 KiB, 1.5 MiB",
        "accepted up to the limit, then `InvalidArgument: etcdserver: request is too large`",
        PAIRS,
        &[Services],
    ),
    row(
        5,
        "a value at the size limit, and a value that is one byte larger",
        "the first is accepted and the second is rejected; the limit is within one byte of etcd's",
        PAIRS,
        &[Services],
    ),
    row(
        6,
        "a negative limit, revision, lease ID or TTL; a compacted or future revision",
        "the same response as etcd returns, such as `OutOfRange: etcdserver: mvcc: required \
         revision has been compacted`",
        PAIRS,
        &[Services],
    ),
    row(
        7,
        "a TTL of 0; a TTL of 2^63 - 1",
        "the TTL is raised to 2 s; `OutOfRange: etcdserver: too large lease TTL`",
        PAIRS,
        &[Services],
    ),
    row(
        8,
        "a lease ID that is in use; the lease ID 0",
        "`FailedPrecondition: etcdserver: lease already exists`; the server chooses an ID",
        "leases",
        &[Services, Case("etcdctl transcripts", ETCDCTL, "$ lease grant 600")],
    ),
    row(
        9,
        "transactions with 0, 128 or 129 operations; an operation without a request",
        "accepted up to 128, then `InvalidArgument: etcdserver: too many operations in txn \
         request`; `key not found`",
        PAIRS,
        &[Services],
    ),
    row(
        10,
        "transactions that are nested 2, 8, 9, 33 or 101 levels deep",
        "accepted up to 32 levels, then `InvalidArgument: etcdserver: too many operations in txn \
         request`; `Internal: … recursion limit reached` above 50 levels",
        PAIRS,
        &[
            Services,
            Test(
                "store/src/validate.rs",
                "txn_nesting_limit_stays_within_the_protobuf_decoder_limit",
            ),
            Test(
                "proto/raft/tests/wire/nesting.rs",
                "a_request_beyond_prosts_limit_is_an_error_and_not_a_crash",
            ),
        ],
    ),
    row(
        11,
        "a transaction that puts a key twice, or puts and deletes it, including in nested \
         transactions",
        "`InvalidArgument: etcdserver: duplicate key given in txn request`",
        PAIRS,
        &[Services],
    ),
    row(
        12,
        "a comparison whose value is missing or belongs to another target; a comparison of a range",
        "the target is compared with its default value, as in etcd; the comparison must hold for \
         every key in the range",
        PAIRS,
        &[Services],
    ),
    row(
        13,
        "an unknown sort order or sort target",
        "`InvalidArgument: etcdserver: invalid sort option`",
        PAIRS,
        &[Services],
    ),
    row(
        14,
        "a range with `count_only`, `keys_only` and a limit together; revision filters that \
         contradict each other",
        "the response has the count and no key-value pairs",
        PAIRS,
        &[Services],
    ),
    row(
        15,
        "ignore_value and ignore_lease on a missing key, or with a value or lease",
        "`InvalidArgument: etcdserver: key not found`, `value is provided`, `lease is provided`",
        PAIRS,
        &[Services],
    ),
    row(
        16,
        "a put with an unknown lease",
        "`NotFound: etcdserver: requested lease not found`",
        PAIRS,
        &[Services],
    ),
    row(
        17,
        "a duplicate watch ID; the watch ID -1; an empty range; a request to cancel an unknown \
         watch",
        "canceled with `duplicate watch ID`; created; canceled with `watcher range is empty`; no \
         response",
        PAIRS,
        &[
            Services,
            Test(HUB, "cancel_of_an_unknown_id_gets_no_response"),
            Test(HUB, "reused_watch_id_does_not_receive_events_of_the_canceled_watcher"),
        ],
    ),
    row(
        18,
        "a watch that starts at revision -1 or at a compacted revision; a watch that starts at \
         revision 2^63 - 1",
        "the watch is canceled as compacted; the watch waits for that revision",
        PAIRS,
        &[Services],
    ),
    row(
        19,
        "a progress request before any watch",
        "no response; the stream stays open",
        PAIRS,
        &[Services],
    ),
    row(
        20,
        "10,000 watches on one stream; one watch more than the limit",
        "all are served; the extra watch is rejected with a reason",
        "other streams",
        &[Services, Test(HUB, "watcher_beyond_the_per_stream_limit_is_rejected")],
    ),
    row(
        21,
        "a watch client that never reads its events",
        "its queue is bounded, and other watchers receive all events",
        "memory: 256 MiB for 2 GB of unread events",
        &[
            Suite("twenty watches whose client never reads"),
            Test(
                "watch/tests/hub/catching_up.rs",
                "a_thousand_stalled_streams_do_not_grow_the_queues",
            ),
        ],
    ),
    row(
        22,
        "floods of stream resets or of CONTINUATION, empty DATA, PING or SETTINGS frames; 1 MB of \
         headers; flow-control windows of zero; half-closed streams",
        "the server closes the connection or keeps serving it, and serves another client's read \
         within 3 s",
        "memory: 64 MiB for each flood; HashKV",
        &[
            Suite("streams that are reset at once"),
            Suite("endless headers"),
            Suite("empty DATA frames"),
            Suite("pings"),
            Suite("settings"),
            Suite("headers of a megabyte"),
            Suite("a hundred responses blocked by flow control"),
            Test(
                "server/tests/services/watch.rs",
                "watches_continue_after_the_client_half_closes_the_stream",
            ),
        ],
    ),
    row(
        23,
        "a gzip message that decompresses to 165 MB; an invalid or truncated gzip message; an \
         unknown encoding",
        "`ResourceExhausted` (8); `Internal` (13); `Unimplemented` (12)",
        "HashKV; memory: 48 MiB",
        &[
            Suite("gzip that unpacks to 165 MB"),
            Suite("invalid gzip"),
            Suite("gzip that is cut off"),
            Suite("an unknown encoding"),
            Suite("a compressed message without grpc-encoding"),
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
            Suite("a frame with a flag of 7"),
            Suite("a frame that is cut off"),
            Suite("four of a frame's five bytes"),
            Suite("a frame of 4 GiB"),
            Suite("no message"),
            Suite("no message and no frame"),
            Suite("two messages"),
            Suite("a stream that is cut off"),
            Suite("the content type of JSON"),
            Suite("no content type"),
            Suite("no te"),
            Suite("the content type application/grpcx"),
            Suite("a content type with a parameter"),
            Suite("a call by GET"),
            Suite("an unknown service as JSON"),
            Suite("an invalid deadline"),
            Suite("a deadline without a unit"),
            Suite("a deadline of nine digits"),
            Suite("a deadline with an unknown unit"),
            Suite("a deadline in 11,000 years"),
            Suite("an expired deadline"),
            Suite("a watch until its deadline"),
            Suite("the health of an unknown service"),
            Suite("watching the health of an unknown service"),
        ],
    ),
    row(
        25,
        "protobuf messages with invalid UTF-8, unknown fields, fields of the wrong type, groups, \
         overlong numbers, or lengths that exceed the message",
        "unknown fields are ignored; `Internal` (13) if the message cannot be decoded",
        "HashKV; memory: 48 MiB",
        &[
            Suite("a name that is not UTF-8"),
            Suite("an unknown field"),
            Suite("a field of another type"),
            Suite("an unknown group"),
            Suite("a group that does not end"),
            Suite("an unmatched end of a group"),
            Suite("the field 0"),
            Suite("a number of eleven bytes"),
            Suite("a length beyond the end"),
            Suite("a length of 2^63"),
            Suite("groups nested 20,000 deep"),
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
            Suite("no token"),
            Suite("a token of another cluster"),
            Suite("a valid token after `Bearer `"),
            Suite("a valid JWT after `Bearer `"),
            Suite("a JWT with alg none"),
            Suite("a JWT without its signature"),
            Suite("a JWT of another algorithm"),
            Suite("a JWT signed with another key"),
            Suite("an expired JWT"),
            Suite("a JWT without a user"),
            Suite("a JWT whose user is a number"),
            Suite("a JWT without a revision"),
            Suite("a JWT for an unknown user"),
            Suite("a valid token afterwards"),
            Test(
                "server/tests/services/auth.rs",
                "tokens_expire_when_idle_and_on_password_change_or_user_deletion",
            ),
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
            Suite("enabling authentication without the root user"),
            Suite("enabling authentication while root lacks the root role"),
            Suite("granting a range that ends before its key"),
            Suite("granting a range that ends at its key"),
            Suite("granting an unknown role to a user"),
            Suite("adding an existing role"),
            Test(
                "server/tests/services/auth.rs",
                "root_user_and_role_cannot_be_removed_while_auth_is_enabled",
            ),
            Case("authentication", AUTH_SCRIPT, "AuthCall::UserDelete(\"root\")"),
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
            Suite("adding a member with another member's URL"),
            Suite("a member with no URL"),
            Suite("a member with an invalid URL"),
            Suite("a member with a path in its URL"),
            Suite("promoting a voter"),
            Suite("promoting a learner that is not running"),
            Suite("updating a learner to another member's URL"),
            Suite("one learner too many"),
            Suite("removing an unknown member"),
            Suite("removing a member twice"),
            Test(
                "server/tests/services/members.rs",
                "membership_errors_have_etcd_messages_and_codes",
            ),
            Test(
                "raft/tests/consensus/membership.rs",
                "membership_changes_that_would_lose_the_quorum_are_rejected",
            ),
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
            Suite("compaction beyond the newest revision"),
            Suite("compaction at the newest revision"),
            Suite("compaction twice"),
            Suite("compaction at revision 0"),
        ],
    ),
    row(
        30,
        "HashKV at a compacted or future revision",
        "`OutOfRange: etcdserver: mvcc: required revision has been compacted`, `… is a future \
         revision`",
        ALL,
        &[Suite("a hash of a compacted revision"), Suite("a hash of a future revision")],
    ),
    row(
        31,
        "snapshot downloads that are aborted",
        "the next download is complete",
        "download slots and open files",
        &[
            Suite("twenty aborted snapshot downloads"),
            Test(
                "server/tests/services/snapshot.rs",
                "a_disconnected_client_frees_its_snapshot_slot",
            ),
        ],
    ),
    row(
        32,
        "two defragmentations at once",
        "both succeed",
        PAIRS,
        &[Suite("two defragmentations at once")],
    ),
    row(
        33,
        "transferring the leadership to a learner or an unknown member",
        "`FailedPrecondition: etcdserver: bad leader transferee`",
        ALL,
        &[
            Suite("moving the leadership to a learner"),
            Suite("moving the leadership to an unknown member"),
            Test("server/tests/services/maintenance.rs", "move_leader_rejects_an_unknown_target"),
        ],
    ),
    row(
        34,
        "`Lock` or `Campaign` with a lease that does not exist; resigning twice; `Proclaim` by a \
         former leader",
        "`etcdserver: requested lease not found` without a specific code, as in etcd; a second \
         `Resign` has no effect; `election: not leader`",
        ALL,
        &[
            Suite("a lock with an unknown lease"),
            Suite("a campaign with an unknown lease"),
            Suite("resigning twice"),
            Suite("a proclamation by a former leader"),
            Suite("resigning without a leader key"),
            Test(
                "server/tests/services/coordination.rs",
                "a_caller_whose_lease_ends_while_it_waits_gets_no_lock",
            ),
        ],
    ),
];
