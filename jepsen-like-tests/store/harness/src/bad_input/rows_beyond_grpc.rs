//! The rows of the bad-input table for HTTP, Kubernetes objects, command lines, files, peers, time
//! and sockets.
//!
//! Must not know: how a check works.

use super::rows::{BadInputRow, row};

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
        &[],
    ),
    row(
        36,
        "a `Host` header that is not allowed; an `Origin` header that is not allowed",
        "status 421; the response has no CORS headers",
        "nothing is read",
        &[],
    ),
    row(
        37,
        "headers and bodies that arrive slowly or not at all",
        "the connection is closed after 10 s; a client has 5 minutes to complete a header that it \
         has begun",
        "memory: 12 KiB for each connection",
        &[],
    ),
    row(
        38,
        "a request with two `Content-Length` headers, or with both `Content-Length` and chunked \
         encoding",
        "the server returns 400 or uses the chunked encoding, then closes the connection; it never \
         reads the remaining bytes as a second request",
        "nothing is written",
        &["a length and chunks", "two lengths", "a space before the colon"],
    ),
    row(
        39,
        "paths with dot segments or encoded slashes; wrong groups and versions; names that are too \
         long; invalid labels",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        40,
        "YAML with aliases that expand exponentially, with tabs, or with two documents",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        41,
        "patches that have 10,001 operations, copy too much data, contain invalid JSON pointers, \
         or have an unknown type",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        42,
        "watches with an invalid `resourceVersion`, `timeoutSeconds` or `allowWatchBookmarks`",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        43,
        "forged continue tokens",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        44,
        "negative limits; invalid selectors",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
    ),
    row(
        45,
        "updates that are stale, change the UID or an immutable field, or have invalid finalizers \
         or owner references",
        "the same status as kube-apiserver returns",
        SAME_OBJECT,
        &[],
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
            "an unknown flag",
            "a flag and its variable",
            "a variable that is not a number",
            "a number below zero",
            "a number of 20 digits",
            "a size with a unit",
            "a retention of -1",
            "a retention below zero",
            "a heartbeat as long as an election",
            "an election of a minute",
            "an unknown kind of token",
            "an invalid boolean",
            "an invalid URL",
        ],
    ),
    row(
        47,
        "configuration files with duplicate or unknown keys, invalid UTF-8, or aliases that expand \
         exponentially; a file of 1 GiB",
        "exit code 1 and a one-line error; unknown and duplicate keys cause only a warning",
        "no data directory is created; memory: at most 900 MiB for the file of 1 GiB",
        &[
            "a key given twice",
            "bytes that are not UTF-8",
            "aliases that multiply",
            "a file of a gigabyte",
            "a list that does not end",
            "a file that is not there",
        ],
    ),
    row(
        48,
        "an `--initial-cluster` that lists this member twice, omits it, or gives it another URL; a \
         different cluster token",
        "exit code 1 and etcd's error message; members with different tokens reject each other",
        NO_DATA,
        &[
            "a cluster that names its member twice",
            "two members with one URL",
            "a cluster without this member",
            "another URL than the member's",
            "joining an unreachable cluster",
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
            "a key of another certificate",
            "a key in the place of the certificate",
            "a key where the CAs should be",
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
            "a file in the place of the data directory",
            "a data directory below a file",
            "a dangling link",
            "a data directory that cannot be created",
            "a link to a directory",
            "a data directory of etcd",
            "a data directory without write permission",
            "a data directory on a read-only mount",
            "a start on a full disk",
            "a disk that fills up",
            "a disk without space for the log",
            "a disk that fails a sync",
            "a full file system",
            "a full file system with a reserve",
        ],
    ),
    row(
        51,
        "a restore into a non-empty directory, or with no snapshot file, two files or an invalid \
         file",
        "etcdutl's error; no directory is created",
        "existing files",
        &[
            "a restore into a directory with files",
            "a restore of a file that is not there",
            "a restore of a file that is not a snapshot",
            "a restore of two files",
            "a restore without a file",
            "a negative revision bump",
            "the status of a file that is not a snapshot",
        ],
    ),
    row(
        52,
        "snapshots that are truncated at a page boundary, are altered, lack a checksum, or have \
         pages that form a cycle; file names that escape the directory",
        "a nonzero exit code and an error that names the file",
        "no directory is created; memory: 600 MiB",
        &[
            "a snapshot cut at its pages",
            "a snapshot with a flipped bit",
            "a snapshot without its checksum",
            "a snapshot whose pages form a cycle",
            "a valid snapshot",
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
            "flipped bits in the log",
            "the log's file lost",
            "the log's folder lost",
            "another member's log",
        ],
    ),
    row(
        54,
        "a state database whose pointer file, manifest or tables are missing or altered; an older \
         copy of the state",
        "exit code 1 and an error that names the file; an older state catches up from the log",
        "the data is complete, or the member does not start",
        &[
            "flipped bits in the manifest",
            "the pointer to the state lost",
            "the state lost",
            "the manifest's pointer lost",
            "an older state",
        ],
    ),
    row(
        55,
        "a missing or outdated Raft vote",
        "exit code 1 if the vote is missing or older than the log; a vote that is older than the \
         state is raised to the state's term",
        "the member never votes twice in a term",
        &["an older log, with its votes", "the member's identity lost"],
    ),
    row(
        56,
        "flipped bits in the tables of the state database, including while the member reads, \
         compacts, defragments or creates snapshots",
        "the request fails or the member exits; the member never returns a wrong value or a \
         silently damaged snapshot",
        "reads are correct or fail",
        &[
            "flipped bits in the tables",
            "flipped bits in the tables of a running member",
            "detected corruption is reported",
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
            "a call of another cluster",
            "a call for another member",
            "a vote in the maximum term",
            "a leader of the maximum term",
            "entries after the maximum index",
            "a commit of the maximum index",
            "entries with a gap",
            "an append of 120 MiB",
            "an append announced with a gigabyte",
            "a snapshot with a file outside of its folder",
            "nothing is written outside of the member's folder",
            "a snapshot with an altered chunk",
            "a truncated snapshot stream",
            "a snapshot older than what is applied",
            "a snapshot of another history",
            "a snapshot beyond its leader",
            "a snapshot of a leader that was not elected",
            "a vote for a member that was removed",
        ],
    ),
    row(
        58,
        "a system clock that is set to 1970, 2038 or 2262",
        "requests are served; leases and elections use the monotonic clock",
        "the data; leases expire on time",
        &["a clock at 1970", "a clock at 2038", "a clock at 2262"],
    ),
    row(
        59,
        "thousands of short-lived TLS connections",
        "these connections and other clients are served",
        "memory: 64 MiB; open files",
        &["thousands of short TLS connections"],
    ),
    row(
        60,
        "no file descriptors left",
        "new connections wait; existing ones are served",
        "the member keeps running; no acknowledged write is lost",
        &["no files left for clients", "no files left because of the peers' port"],
    ),
];
