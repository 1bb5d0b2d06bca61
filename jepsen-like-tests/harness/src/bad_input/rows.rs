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
const AUTH_SCRIPT: &str = "jepsen-like-tests/harness/src/auth/script.rs";
const HUB: &str = "watch/tests/hub/creating_and_canceling.rs";
const ETCDCTL: &str = "jepsen-like-tests/harness/src/etcdctl/transcript.txt";

const GRPC: &[BadInputRow] = &[
    row(
        1,
        "put or delete with an empty key",
        "`InvalidArgument: etcdserver: key is not provided`",
        PAIRS,
        &[Services],
    ),
    row(2, "range end before the key", "an empty response, `count: 0`", PAIRS, &[Services]),
    row(
        3,
        "range end `\\0` alone; with a grant of one key",
        "everything from the key on; `PermissionDenied: etcdserver: permission denied`",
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
        "a value at the limit, and one byte more",
        "the same limit as etcd, to the byte",
        PAIRS,
        &[Services],
    ),
    row(
        6,
        "limit, revision, lease and TTL below zero; compacted and future revisions",
        "etcd's response for each: `OutOfRange: etcdserver: mvcc: required revision has been compacted`, …",
        PAIRS,
        &[Services],
    ),
    row(
        7,
        "a TTL of 0 and of 2^63 - 1",
        "raised to 2 s; `OutOfRange: etcdserver: too large lease TTL`",
        PAIRS,
        &[Services],
    ),
    row(
        8,
        "a lease id that is taken; id 0",
        "`FailedPrecondition: etcdserver: lease already exists`; the server chooses an id",
        "leases",
        &[Services, Case("etcdctl transcripts", ETCDCTL, "$ lease grant 600")],
    ),
    row(
        9,
        "transactions of 128, 129 and no operations, and with an empty one",
        "`InvalidArgument: etcdserver: too many operations in txn request`; `key not found` for the empty one",
        PAIRS,
        &[Services],
    ),
    row(
        10,
        "transactions nested 2, 8, 9, 33, 101 deep",
        "accepted up to 32; `InvalidArgument: etcdserver: too many operations in txn request`; \
         `Internal: … recursion limit reached` above 50",
        PAIRS,
        &[
            Services,
            Test(
                "store/src/validate.rs",
                "txn_nesting_limit_stays_within_the_protobuf_decoder_limit",
            ),
            Test(
                "proto/messages/tests/nesting.rs",
                "a_request_beyond_prosts_limit_is_an_error_and_not_a_crash",
            ),
        ],
    ),
    row(
        11,
        "one key put twice, or put and deleted, also across nested branches",
        "`InvalidArgument: etcdserver: duplicate key given in txn request`",
        PAIRS,
        &[Services],
    ),
    row(
        12,
        "a compare with another target's value, without one, of a range",
        "compared with the default, as etcd does",
        PAIRS,
        &[Services],
    ),
    row(
        13,
        "sort order and target out of range",
        "`InvalidArgument: etcdserver: invalid sort option`",
        PAIRS,
        &[Services],
    ),
    row(
        14,
        "count only, keys only and a limit; contradictory filters",
        "the count alone; no pairs and the count",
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
        "watch ids twice and -1, an empty range, a cancel of an unknown watch",
        "canceled with `duplicate watch ID` and `watcher range is empty`; a cancel of an unknown \
         watch is silent",
        PAIRS,
        &[
            Services,
            Test(HUB, "cancel_of_an_unknown_id_gets_no_response"),
            Test(HUB, "reused_watch_id_does_not_receive_events_of_the_canceled_watcher"),
        ],
    ),
    row(
        18,
        "watches from -1, from a compacted revision, from 2^63 - 1",
        "canceled with the compacted revision; a future revision is awaited",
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
        "10,000 watches on one stream; one over the limit",
        "served; rejected with a reason",
        "other streams",
        &[Services, Test(HUB, "watcher_beyond_the_per_stream_limit_is_rejected")],
    ),
    row(
        21,
        "a reader that never reads",
        "its queue is bounded; other watchers get all events",
        "memory: 256 MiB for 2 GB that are not read",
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
        "floods of resets, CONTINUATION, empty DATA, PING, SETTINGS; a header of a megabyte; windows of zero; half-closed streams",
        "the connection is cut off or served; a read of another client within 3 s",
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
        "gzip that unpacks to 165 MB, is invalid or is truncated; an unknown encoding",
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
        "wrong content type, no `te`, frames cut off, a frame of 4 GiB, no message, two; \
         deadlines that are invalid or expired; the health of an unknown service",
        "etcd's HTTP and gRPC code and text for each; a frame that is cut off in its first five bytes: `UNKNOWN: unexpected EOF`; no message and no frame: `UNKNOWN: EOF`",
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
        "invalid UTF-8, unknown fields, fields of another type, groups, numbers and lengths \
         beyond the end",
        "unknown fields are ignored; `Internal` (13) for what cannot be read",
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
        "tokens: missing, forged, of another cluster, after `Bearer `, expired; JWTs with alg \
         none, another key, no user",
        "`InvalidArgument: etcdserver: user name is empty`; `Unauthenticated: etcdserver: invalid auth token`",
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
        "authentication without root, root deleted, unknown roles and users, empty ranges granted",
        "etcd's error for each: `FailedPrecondition: etcdserver: root user does not exist`, …",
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
        "members added twice or with bad URLs; the last removed; a voter promoted; an update to another's address",
        "etcd's error for each: `FailedPrecondition: etcdserver: Peer URLs already exists`, …",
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
        "compaction at 0, at the head, beyond it, twice",
        "`OutOfRange: etcdserver: mvcc: required revision has been compacted`, `… is a future revision`",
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
        "HashKV at a compacted revision, and at a future one",
        "`OutOfRange: etcdserver: mvcc: required revision has been compacted`, `… is a future revision`",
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
        "leadership moved to a learner or an unknown member",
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
        "lock and campaign under a lease that is gone; resigning twice; `Proclaim` by a former \
         leader",
        "`etcdserver: requested lease not found`, without a code, as etcd; a second `Resign` has \
         no effect; `election: not leader`",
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
