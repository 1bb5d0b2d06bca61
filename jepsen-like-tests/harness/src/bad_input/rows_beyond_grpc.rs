//! The rows of the bad-input table for HTTP, Kubernetes objects, command lines, files, peers, time
//! and sockets.
//!
//! Must not know: how a check works.

use super::rows::BadInputCheck::{Case, Suite, Test};
use super::rows::{BadInputRow, row};

const GATEWAY: &str = "server/tests/services/gateway.rs";
const GATEWAY_ROWS: &str = "jepsen-like-tests/harness/src/diff/gateway/rows.rs";
const SCANNED: &str = "server/src/api/http/gateway/scan.rs";
const OBJECTS: &str = "jepsen-like-tests/kubernetes/src/diff/bad_input.txt";
const OBJECTS_IN_CODE: &str = "jepsen-like-tests/kubernetes/src/diff/bad_input.rs";
const KUBERNETES: &str = "Kubernetes bad input";
const DAMAGE: &str = "raft/tests/log/damage.rs";
const ENGINES: &str = "store/rocks/tests/engine_rocks.rs";
const PAGES: &str = "store/bbolt/tests/damaged.rs";
const CONFIG: &str = "engram/tests/binary/config.rs";
const TLS: &str = "engram/tests/binary/tls.rs";
const UNSUITABLE: &str = "engram/tests/binary/unsuitable_certificates.rs";
const SAME_OBJECT: &str = "the object and its resourceVersion";
const NO_DATA: &str = "no data directory is made or changed";

pub(super) const ROWS: &[BadInputRow] = &[
    row(
        35,
        "JSON with bad base64, numbers beyond 2^63, keys twice, 10 MB, 10,000 levels, NaN",
        "etcd's messages and codes; 429 above the limit, `proto: exceeded max recursion depth`",
        "memory: one body of the limit",
        &[
            Case("gateway", GATEWAY_ROWS, "\"limit\\\":NaN"),
            Case("gateway", GATEWAY_ROWS, "9223372036854775808"),
            Test(GATEWAY, "invalid_requests_return_grpc_gateway_error_messages"),
            Test(GATEWAY, "an_oversized_body_is_rejected_without_being_buffered"),
            Test(SCANNED, "depth_and_size_are_bounded"),
        ],
    ),
    row(
        36,
        "a foreign Host or Origin",
        "421; no CORS headers",
        "nothing is read",
        &[
            Test(GATEWAY, "unknown_hosts_are_rejected_and_unknown_origins_get_no_cors_headers"),
            Case("gateway", GATEWAY_ROWS, "Host: evil\\r\\n"),
        ],
    ),
    row(
        37,
        "headers and bodies that come slowly or never",
        "ended after 10 s; 5 minutes for the rest of a header",
        "memory: 12 KiB for each",
        &[Case("silent connections", "jepsen-like-tests/harness/src/silent.rs", "HalfHello")],
    ),
    row(
        38,
        "requests with two lengths, or a length and chunks",
        "400, or the chunks count, and the connection ends: never a second request",
        "nothing is written",
        &[Suite("a length and chunks"), Suite("two lengths"), Suite("a space before the colon")],
    ),
    row(
        39,
        "paths with dots and encoded slashes, wrong groups and versions, long names, bad labels",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== the path /api/v1/namespaces/bad-input/configmaps/%2e%2e"),
            Case(KUBERNETES, OBJECTS, "== a name that is too long"),
            Case(KUBERNETES, OBJECTS, "== an invalid label"),
            Case(KUBERNETES, OBJECTS, "== another group"),
        ],
    ),
    row(
        40,
        "YAML with aliases that double, tabs, two documents",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== aliases that double"),
            Case(KUBERNETES, OBJECTS, "== YAML with a tab"),
            Case(KUBERNETES, OBJECTS, "== YAML of two documents"),
        ],
    ),
    row(
        41,
        "patches of 10,001 operations, that copy too much, with bad pointers, of an unknown type",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS_IN_CODE, "a JSON patch of 10,001 operations"),
            Case(KUBERNETES, OBJECTS_IN_CODE, "a JSON patch that copies too much"),
            Case(KUBERNETES, OBJECTS, "== a JSON patch with a bad pointer"),
            Case(KUBERNETES, OBJECTS, "== a patch of an unknown type"),
        ],
    ),
    row(
        42,
        "watches with bad resourceVersions and timeouts, bookmarks abused",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a watch with resourceVersion=x"),
            Case(KUBERNETES, OBJECTS, "== a watch with timeoutSeconds=-1"),
            Case(KUBERNETES, OBJECTS, "== a watch with allowWatchBookmarks=perhaps"),
        ],
    ),
    row(
        43,
        "continue tokens that are forged",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a forged token x"),
            Case(KUBERNETES, OBJECTS, "== a forged token e30="),
        ],
    ),
    row(
        44,
        "limits below zero, invalid selectors",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a watch with continue=forged&limit=-1"),
            Case(KUBERNETES, OBJECTS, "== a watch with fieldSelector=x"),
        ],
    ),
    row(
        45,
        "updates that are stale, with another uid or immutable fields, bad finalizers and owners",
        "kube-apiserver's status for each",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a stale update"),
            Case(KUBERNETES, OBJECTS, "== changing the uid"),
            Case(KUBERNETES, OBJECTS, "== changing the selector"),
            Case(KUBERNETES, OBJECTS, "== itself as owner"),
        ],
    ),
    row(
        46,
        "flags that are unknown, given twice over, below zero, too large, of the wrong kind; retention -1; heartbeat as long as an election",
        "etcd's text; exit code 2 for a syntax error, 1 for an unusable value",
        NO_DATA,
        &[
            Suite("an unknown flag"),
            Suite("a flag and its variable"),
            Suite("a variable that is not a number"),
            Suite("a number below zero"),
            Suite("a number of 20 digits"),
            Suite("a size with a unit"),
            Suite("a retention of -1"),
            Suite("a retention below zero"),
            Suite("a heartbeat as long as an election"),
            Suite("an election of a minute"),
            Suite("an unknown kind of token"),
            Suite("an invalid boolean"),
            Suite("an invalid URL"),
            Test(CONFIG, "invalid_arguments_exit_with_etcds_codes_and_messages"),
        ],
    ),
    row(
        47,
        "configuration files with duplicate keys, unknown keys, a gigabyte, invalid UTF-8, aliases that multiply",
        "code 1 and one line; unknown keys and those given twice are warned about",
        "no data directory; memory: 900 MiB at most for a gigabyte",
        &[
            Suite("a key given twice"),
            Suite("bytes that are not UTF-8"),
            Suite("aliases that multiply"),
            Suite("a file of a gigabyte"),
            Suite("a list that does not end"),
            Suite("a file that is not there"),
            Test(CONFIG, "missing_or_invalid_config_file_fails_startup_with_a_reason"),
            Test(CONFIG, "config_file_overrides_flags_and_can_serve_http_on_a_separate_port"),
        ],
    ),
    row(
        48,
        "an initial cluster that names its member twice, or not, or elsewhere; another token",
        "etcd's text, code 1; members with different tokens reject each other",
        NO_DATA,
        &[
            Suite("a cluster that names its member twice"),
            Suite("two members with one URL"),
            Suite("a cluster without this member"),
            Suite("another URL than the member's"),
            Suite("joining an unreachable cluster"),
            Test(
                "raft/tests/consensus/identities.rs",
                "members_with_different_cluster_tokens_ignore_each_other",
            ),
        ],
    ),
    row(
        49,
        "keys of other certificates, or that everybody may read; CAs exchanged, also under a \
         member that runs; certificates expired, not yet valid, without a name or for another",
        "etcd's text, code 1; the handshake fails as with etcd; a warning if the member's own certificate is unsuitable",
        NO_DATA,
        &[
            Suite("a key of another certificate"),
            Suite("a key in the place of the certificate"),
            Suite("a key where the CAs should be"),
            Test(TLS, "invalid_tls_files_fail_startup_with_a_reason"),
            Test(TLS, "client_certificates_are_accepted_and_rejected_like_etcd"),
            Test(TLS, "an_untrusted_peer_is_rejected_with_the_same_log_line_as_in_etcd"),
            Test(
                UNSUITABLE,
                "members_with_unsuitable_certificates_start_but_clients_reject_them_like_etcd",
            ),
            Test(UNSUITABLE, "unsuitable_client_certificates_are_handled_like_etcd"),
            Test(UNSUITABLE, "world_readable_keys_are_accepted_like_etcd_with_a_warning"),
        ],
    ),
    row(
        50,
        "data directories that cannot be made or written in, are files, links, in use, of etcd, of another member or release; disks that are full, or get full, or fail a sync, under a member that runs",
        "code 1, one line with the path and the cause; the failed write is never acknowledged, \
         and no sync is retried",
        "no data directory is made or changed; acknowledged writes survive",
        &[
            Suite("a file in the place of the data directory"),
            Suite("a data directory below a file"),
            Suite("a dangling link"),
            Suite("a data directory that cannot be created"),
            Suite("a link to a directory"),
            Suite("a data directory of etcd"),
            Suite("a data directory without write permission"),
            Suite("a data directory on a read-only mount"),
            Suite("a start on a full disk"),
            Suite("a disk that fills up"),
            Suite("a disk without space for the log"),
            Suite("a disk that fails a sync"),
            Suite("a full file system"),
            Test(
                "engram/src/server/data_dir.rs",
                "data_directory_has_mode_0700_and_is_locked_exclusively",
            ),
            Test(
                "engram/src/server/data_dir.rs",
                "etcd_data_directory_is_rejected_and_left_unchanged",
            ),
            Test(DAMAGE, "log_of_another_member_is_rejected_with_the_owner_id"),
            Test(DAMAGE, "newer_log_format_is_rejected_with_its_version"),
        ],
    ),
    row(
        51,
        "a restore into a non-empty directory, or with no, two or invalid files",
        "etcdutl's error; no directory is created",
        "existing files",
        &[
            Suite("a restore into a directory with files"),
            Suite("a restore of a file that is not there"),
            Suite("a restore of a file that is not a snapshot"),
            Suite("a restore of two files"),
            Suite("a restore without a file"),
            Suite("a negative revision bump"),
            Suite("the status of a file that is not a snapshot"),
        ],
    ),
    row(
        52,
        "snapshots cut at their pages, altered, without a checksum, with pages in a circle; names that lead outside",
        "a code above 0 and a line that names the file",
        "no directory is made; memory: 600 MiB",
        &[
            Suite("a snapshot cut at its pages"),
            Suite("a snapshot with a flipped bit"),
            Suite("a snapshot without its checksum"),
            Suite("a snapshot whose pages form a cycle"),
            Suite("a valid snapshot"),
            Test(PAGES, "a_truncated_file_is_rejected"),
            Test(PAGES, "a_branch_that_points_to_itself_is_rejected"),
            Test(PAGES, "altered_bytes_never_panic"),
            Test(ENGINES, "file_names_that_escape_the_directory_are_rejected"),
        ],
    ),
    row(
        53,
        "the log: each bit flipped, lengths of 2^31, gaps, tails of zeros, another member's",
        "code 1 and the file and place; a torn end is cut",
        "the data: it is complete, or the member does not start",
        &[
            Suite("flipped bits in the log"),
            Suite("the log's file lost"),
            Suite("the log's folder lost"),
            Suite("another member's log"),
            Test(DAMAGE, "bit_flip_in_a_group_recorded_as_synced_is_corruption"),
            Test(DAMAGE, "write_torn_at_any_offset_is_truncated_and_the_log_stays_usable"),
            Test(DAMAGE, "missing_middle_segment_is_corruption"),
            Test("raft/src/log/format.rs", "decoding_garbage_never_panics"),
        ],
    ),
    row(
        54,
        "the state's pointer, manifest or tables lost or altered; an older copy",
        "code 1 and the file; an older state catches up from the log",
        "the data: it is complete, or the member does not start",
        &[
            Suite("flipped bits in the manifest"),
            Suite("the pointer to the state lost"),
            Suite("the state lost"),
            Suite("the manifest's pointer lost"),
            Suite("an older state"),
            Test(ENGINES, "a_missing_pointer_file_is_reported_as_damage"),
            Test(ENGINES, "a_missing_database_directory_is_an_error_and_is_not_recreated"),
        ],
    ),
    row(
        55,
        "the vote lost or older",
        "exit code 1 if the vote is missing or older than the log; a vote older than the state \
         is raised to its term",
        "no second vote in a term",
        &[
            Suite("an older log, with its votes"),
            Suite("the member's identity lost"),
            Test("raft/src/log/codec.rs", "vote_with_another_version_or_length_is_rejected"),
            Test(DAMAGE, "lost_vote_record_is_corruption_and_no_older_vote_is_used"),
            Test(
                "raft/tests/consensus/votes.rs",
                "vote_survives_a_crash_and_a_member_with_a_lost_vote_does_not_start",
            ),
            Test(
                "raft/tests/consensus/identities.rs",
                "wiped_member_started_in_isolation_cannot_rejoin_or_vote",
            ),
        ],
    ),
    row(
        56,
        "flipped bits in the state's tables, also of a member that reads, compacts, defragments \
         and makes snapshots",
        "an error, or the member exits; never a wrong value or a silently damaged snapshot",
        "the data: reads are correct or fail",
        &[
            Suite("flipped bits in the tables"),
            Suite("flipped bits in the tables of a running member"),
            Suite("detected corruption is reported"),
            Test("store/tests/store.rs", "store_with_corrupt_rows_fails_to_open"),
            Test("store/src/format/codec.rs", "any_flipped_bit_is_detected_as_corruption"),
        ],
    ),
    row(
        57,
        "calls to the port of peers: of removed members, other clusters, terms and indexes at \
         their maximum, 120 MiB, 1 GiB announced, snapshots that are invalid, older than the \
         state, or of another history",
        "`FailedPrecondition` with the reason; `Aborted: malformed message: …`; `OutOfRange`",
        "leadership, term, HashKV; memory: 64 MiB",
        &[
            Suite("a call of another cluster"),
            Suite("a call for another member"),
            Suite("a vote in the maximum term"),
            Suite("a leader of the maximum term"),
            Suite("entries after the maximum index"),
            Suite("a commit of the maximum index"),
            Suite("entries with a gap"),
            Suite("an append of 120 MiB"),
            Suite("an append announced with a gigabyte"),
            Suite("a snapshot with a file outside of its folder"),
            Suite("nothing is written outside of the member's folder"),
            Suite("a snapshot with an altered chunk"),
            Suite("a truncated snapshot stream"),
            Suite("a snapshot older than what is applied"),
            Suite("a snapshot of another history"),
            Suite("a snapshot beyond its leader"),
            Suite("a snapshot of a leader that was not elected"),
            Suite("a vote for a member that was removed"),
            Test("raft/src/peer/convert.rs", "terms_and_indexes_that_could_overflow_are_rejected"),
            Test(
                "raft/src/identity/local.rs",
                "peer_limit_rejects_new_peers_but_still_accepts_known_peers",
            ),
        ],
    ),
    row(
        58,
        "a clock at 1970, 2038 and 2262",
        "served; leases and elections use the monotonic clock",
        "the data; leases expire on time",
        &[Suite("a clock at 1970"), Suite("a clock at 2038"), Suite("a clock at 2262")],
    ),
    row(
        59,
        "thousands of short TLS connections",
        "served, beside other clients",
        "memory: 64 MiB; open files",
        &[Suite("thousands of short TLS connections")],
    ),
    row(
        60,
        "no file descriptors left",
        "new connections wait; existing ones are served",
        "the member keeps running; nothing acknowledged is lost",
        &[Suite("no files left for clients"), Suite("no files left because of the peers' port")],
    ),
];
