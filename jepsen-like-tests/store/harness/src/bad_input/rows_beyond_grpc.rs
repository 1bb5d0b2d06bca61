//! The rows of the bad-input table for HTTP, Kubernetes objects, command lines, files, peers, time
//! and sockets.
//!
//! Must not know: how a check works.

use super::rows::BadInputCheck::{Case, Suite, Test};
use super::rows::{BadInputRow, row};

const GATEWAY: &str = "server/tests/services/gateway.rs";
const GATEWAY_ROWS: &str = "jepsen-like-tests/store/harness/src/diff/gateway/rows.rs";
const SCANNED: &str = "server/src/api/http/gateway/scan.rs";
const OBJECTS: &str = "jepsen-like-tests/kubernetes/src/diff/bad_input.txt";
const OBJECTS_IN_CODE: &str = "jepsen-like-tests/kubernetes/src/diff/bad_input.rs";
const KUBERNETES: &str = "Kubernetes bad input";
const DAMAGE: &str = "raft/tests/consensus/log/damage.rs";
const ENGINES: &str = "store/rocks/tests/rocks/engine_rocks.rs";
const PAGES: &str = "store/bbolt/tests/files/damaged.rs";
const CONFIG: &str = "engram/tests/binary/config.rs";
const TLS: &str = "engram/tests/binary/tls.rs";
const UNSUITABLE: &str = "engram/tests/binary/unsuitable_certificates.rs";
const SAME_OBJECT: &str = "the object and its resourceVersion";
const NO_DATA: &str = "no data directory is created or changed";

pub(super) const ROWS: &[BadInputRow] = &[
    row(
        35,
        "JSON with invalid base64, numbers above 2^63, duplicate keys or NaN; a body of 10 MB; \
         10,000 levels of nesting",
        "the same message and code as etcd returns; status 429; `proto: exceeded max recursion \
         depth`",
        "memory: one body of the maximum size",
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
        "a `Host` header that is not allowed; an `Origin` header that is not allowed",
        "status 421; the response has no CORS headers",
        "nothing is read",
        &[
            Test(GATEWAY, "unknown_hosts_are_rejected_and_unknown_origins_get_no_cors_headers"),
            Case("gateway", GATEWAY_ROWS, "Host: evil\\r\\n"),
        ],
    ),
    row(
        37,
        "headers and bodies that arrive slowly or not at all",
        "the connection is closed after 10 s; a client has 5 minutes to complete a header that it \
         has begun",
        "memory: 12 KiB for each connection",
        &[Case("silent connections", "jepsen-like-tests/store/harness/src/silent.rs", "HalfHello")],
    ),
    row(
        38,
        "a request with two `Content-Length` headers, or with both `Content-Length` and chunked \
         encoding",
        "the server returns 400 or uses the chunked encoding, then closes the connection; it never \
         reads the remaining bytes as a second request",
        "nothing is written",
        &[Suite("a length and chunks"), Suite("two lengths"), Suite("a space before the colon")],
    ),
    row(
        39,
        "paths with dot segments or encoded slashes; wrong groups and versions; names that are too \
         long; invalid labels",
        "the same status as kube-apiserver returns",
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
        "YAML with aliases that expand exponentially, with tabs, or with two documents",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== aliases that double"),
            Case(KUBERNETES, OBJECTS, "== YAML with a tab"),
            Case(KUBERNETES, OBJECTS, "== YAML of two documents"),
        ],
    ),
    row(
        41,
        "patches that have 10,001 operations, copy too much data, contain invalid JSON pointers, \
         or have an unknown type",
        "the same status as kube-apiserver returns",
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
        "watches with an invalid `resourceVersion`, `timeoutSeconds` or `allowWatchBookmarks`",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a watch with resourceVersion=x"),
            Case(KUBERNETES, OBJECTS, "== a watch with timeoutSeconds=-1"),
            Case(KUBERNETES, OBJECTS, "== a watch with allowWatchBookmarks=perhaps"),
        ],
    ),
    row(
        43,
        "forged continue tokens",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a forged token x"),
            Case(KUBERNETES, OBJECTS, "== a forged token e30="),
        ],
    ),
    row(
        44,
        "negative limits; invalid selectors",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[
            Case(KUBERNETES, OBJECTS, "== a watch with continue=forged&limit=-1"),
            Case(KUBERNETES, OBJECTS, "== a watch with fieldSelector=x"),
        ],
    ),
    row(
        45,
        "updates that are stale, change the UID or an immutable field, or have invalid finalizers \
         or owner references",
        "the same status as kube-apiserver returns",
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
        "unknown flags; values that are negative, too large or of the wrong type; a retention of \
         -1; a heartbeat interval as long as the election timeout; a flag that is also set in the \
         environment",
        "etcd's error message, with exit code 2 for a syntax error and 1 for an unusable value; a \
         flag takes precedence over its environment variable",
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
        "configuration files with duplicate or unknown keys, invalid UTF-8, or aliases that expand \
         exponentially; a file of 1 GiB",
        "exit code 1 and a one-line error; unknown and duplicate keys cause only a warning",
        "no data directory is created; memory: at most 900 MiB for the file of 1 GiB",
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
        "an `--initial-cluster` that lists this member twice, omits it, or gives it another URL; a \
         different cluster token",
        "exit code 1 and etcd's error message; members with different tokens reject each other",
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
        "a key that does not match its certificate or is world-readable; swapped CAs, including on \
         a running member; certificates that are expired, not yet valid, or have no name or the \
         wrong name",
        "exit code 1 and etcd's error message, or a failed handshake, as in etcd; a world-readable \
         key or an unsuitable certificate of the member itself causes a warning",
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
        "a data directory that cannot be created or written, is a file or a dangling link, is in \
         use, or belongs to etcd, another member or a newer release; a disk that is full at \
         startup, or that fills up or fails a sync while the member runs",
        "exit code 1 and one line with the path and the cause; the failed write is never \
         acknowledged, and no sync is retried",
        "no data directory is created or changed; acknowledged writes survive",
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
            Suite("a full file system with a reserve"),
            Test(
                "cluster-tools/member/src/data_dir.rs",
                "data_directory_has_mode_0700_and_is_locked_exclusively",
            ),
            Test(
                "cluster-tools/member/src/data_dir.rs",
                "etcd_data_directory_is_rejected_and_left_unchanged",
            ),
            Test(DAMAGE, "log_of_another_member_is_rejected_with_the_owner_id"),
            Test(DAMAGE, "newer_log_format_is_rejected_with_its_version"),
        ],
    ),
    row(
        51,
        "a restore into a non-empty directory, or with no snapshot file, two files or an invalid \
         file",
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
        "snapshots that are truncated at a page boundary, are altered, lack a checksum, or have \
         pages that form a cycle; file names that escape the directory",
        "a nonzero exit code and an error that names the file",
        "no directory is created; memory: 600 MiB",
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
        "a Raft log with flipped bits, record lengths of 2^31, gaps or trailing zeros; the log of \
         another member",
        "exit code 1 and an error with the file and the offset; a torn write at the end of the log \
         is truncated",
        "the data is complete, or the member does not start",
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
        "a state database whose pointer file, manifest or tables are missing or altered; an older \
         copy of the state",
        "exit code 1 and an error that names the file; an older state catches up from the log",
        "the data is complete, or the member does not start",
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
        "a missing or outdated Raft vote",
        "exit code 1 if the vote is missing or older than the log; a vote that is older than the \
         state is raised to the state's term",
        "the member never votes twice in a term",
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
        "flipped bits in the tables of the state database, including while the member reads, \
         compacts, defragments or creates snapshots",
        "the request fails or the member exits; the member never returns a wrong value or a \
         silently damaged snapshot",
        "reads are correct or fail",
        &[
            Suite("flipped bits in the tables"),
            Suite("flipped bits in the tables of a running member"),
            Suite("detected corruption is reported"),
            Test("store/tests/store/interface.rs", "store_with_corrupt_rows_fails_to_open"),
            Test("store/src/format/codec.rs", "any_flipped_bit_is_detected_as_corruption"),
        ],
    ),
    row(
        57,
        "peer requests from removed members or other clusters, with the maximum term or index, of \
         120 MiB, or with a declared size of 1 GiB; snapshots that are invalid, are older than the \
         state, or have a different history",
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
        "a system clock that is set to 1970, 2038 or 2262",
        "requests are served; leases and elections use the monotonic clock",
        "the data; leases expire on time",
        &[Suite("a clock at 1970"), Suite("a clock at 2038"), Suite("a clock at 2262")],
    ),
    row(
        59,
        "thousands of short-lived TLS connections",
        "these connections and other clients are served",
        "memory: 64 MiB; open files",
        &[Suite("thousands of short TLS connections")],
    ),
    row(
        60,
        "no file descriptors left",
        "new connections wait; existing ones are served",
        "the member keeps running; no acknowledged write is lost",
        &[Suite("no files left for clients"), Suite("no files left because of the peers' port")],
    ),
];
