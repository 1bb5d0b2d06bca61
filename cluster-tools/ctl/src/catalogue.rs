//! The errors that an operator can encounter, each with a stable ID, its cause and the next step.
//!
//! Invariants: IDs are unique and never reused for another error; `docs/reference/errors.md` is
//! generated from this table, and a test compares them.
//!
//! Must not know: where an error arises.

use tonic::Code;

macro_rules! catalogue {
    ($(
        $name:ident $id:literal $exit_code:literal $title:literal,
        $cause:literal, $next:literal;
    )*) => {
        /// Identifies an error of the catalogue in the code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Id {
            $(
                #[doc = $title]
                $name,
            )*
        }

        /// All errors, ordered by ID.
        pub const TABLE: &[CatalogueEntry] = &[
            $(CatalogueEntry {
                name: Id::$name,
                id: $id,
                exit_code: $exit_code,
                title: $title,
                cause: $cause,
                next: $next,
            },)*
        ];
    };
}

/// The description of one error, as shown to the user.
#[derive(Debug)]
pub struct CatalogueEntry {
    /// The error's name in the code.
    pub name: Id,
    /// The stable ID that scripts and documentation use, such as `E-CTL-001`.
    pub id: &'static str,
    /// The exit code of the process.
    pub exit_code: u8,
    /// A short summary of the error.
    pub title: &'static str,
    /// The likely cause of the error.
    pub cause: &'static str,
    /// The recommended next step for the user.
    pub next: &'static str,
}

catalogue! {
    Usage "E-CTL-001" 128 "the command line is invalid",
        "A flag or argument is missing, unknown, or conflicts with another one; nothing was sent.",
        "Run the same command with --help: it lists the arguments and flags with examples.";
    Input "E-CTL-002" 3 "the text on standard input is invalid",
        "A transaction line, an interactive watch command or a password could not be read; nothing was sent.",
        "Compare with the example in `engram ctl txn --help`; each part of a transaction ends with an empty line.";
    NotOffered "E-CTL-003" 4 "the option is not supported",
        "etcdctl has this option, but in Engram it has no effect or has a better replacement.",
        "The error message names the replacement.";
    Context "E-CTL-004" 128 "the context is not known or its file cannot be read",
        "--context, ENGRAM_CONTEXT or the current context names an entry that the contexts file does not have, or the file is damaged.",
        "`engram ctl context list` shows the contexts and the file's path; `engram ctl context set NAME --endpoints …` creates one.";
    Unreachable "E-CTL-010" 2 "no endpoint is reachable",
        "Nothing listens at the address, a firewall drops the packets, or the name does not resolve.",
        "Is the server running? `engram dev` starts one; --endpoints, ETCDCTL_ENDPOINTS or `engram ctl context use` selects another.";
    Tls "E-CTL-011" 2 "the TLS handshake failed",
        "The server's certificate is not signed by the given CA, is expired or is for another name, or the server requires a client certificate, or has rejected one that is revoked.",
        "Pass the CA with --cacert and, if the server requires them, --cert and --key; `engram doctor` shows when certificates expire. Replace a revoked certificate with a new one.";
    TlsFiles "E-CTL-012" 128 "a certificate or key file cannot be used",
        "The file is missing, not PEM, or holds no certificate or key; or only one of --cert and --key is given.",
        "Check the paths and `openssl x509 -in FILE -noout -text`; a key must be unencrypted PEM.";
    Timeout "E-CTL-013" 1 "the request timed out",
        "The member did not respond within --command-timeout: it has no leader, is overloaded, or has a slow disk.",
        "`engram ctl endpoint status --cluster` shows the leader; a longer --command-timeout helps only if the member is slow.";
    NoLeader "E-CTL-014" 2 "the cluster has no leader, or the leader just changed",
        "A majority of the voting members cannot reach each other, or an election is in progress.",
        "Try again in a few seconds; if the error persists, `engram doctor` shows which members are missing.";
    Unavailable "E-CTL-015" 2 "the member is unavailable",
        "The connection broke, or the member is stopping or starting.",
        "Try again, or specify more endpoints; `engram ctl endpoint health --cluster` shows which members are healthy.";
    PlainPort "E-CTL-016" 2 "the port does not use TLS",
        "The endpoint uses https://, or a TLS flag implies it, but the server sent plain text or closed the connection during the handshake.",
        "Write the endpoint with http://. If the server does use TLS there, its log shows why \
         it closed the connection.";
    NotGrpc "E-CTL-017" 2 "the port does not speak plain gRPC",
        "The port expects TLS, is the peer port of etcd, or belongs to another program.",
        "Write the endpoint with https:// and pass --cacert, or use the client port, which is 2379 by default.";
    PeerPort "E-CTL-018" 1 "this is a peer port, not a client port",
        "The port speaks gRPC but not etcd's API, like the peer port that members use among themselves (2380 by default).",
        "Use one of the member's --advertise-client-urls; the client port is 2379 by default.";
    NoUser "E-CTL-020" 1 "credentials are needed",
        "Authentication is enabled and the request came without a user or with a token that is no longer valid.",
        "Pass --user NAME and type the password at the prompt (or set ETCDCTL_USER and ETCDCTL_PASSWORD).";
    BadPassword "E-CTL-021" 2 "the user or the password is wrong",
        "The server does not reveal which of the two is wrong.",
        "Type the password again; root can set a new one with `engram ctl user passwd NAME`.";
    PermissionDenied "E-CTL-022" 1 "the user lacks permission",
        "None of the user's roles grants the key range, or the request requires the root role.",
        "`engram ctl user get NAME --detail` shows what is granted; root grants more with `engram ctl role grant-permission`.";
    AuthState "E-CTL-023" 1 "users, roles or authentication are not in the required state",
        "The user or role already exists or does not exist, the root user lacks the root role, or authentication is disabled.",
        "`engram ctl user list`, `role list` and `auth status` show the current state.";
    Password "E-CTL-024" 128 "the password was not entered correctly",
        "The password was empty, the two entries differ, or there was no terminal for the prompt.",
        "Run it again; in scripts, pipe the password in with --interactive=false, which keeps it off the command line.";
    KeyMissing "E-CTL-030" 1 "the key is empty or does not exist",
        "The key is empty, or --ignore-value or --ignore-lease was given for a key that does not exist.",
        "Specify a key; to select all keys, use --prefix with an empty key.";
    Compacted "E-CTL-031" 1 "the revision has been compacted",
        "Compaction has discarded the history before the compacted revision.",
        "Read without --rev, or watch from the revision given in the message.";
    FutureRevision "E-CTL-032" 1 "the revision is in the future",
        "The store has not reached that revision yet; revisions from another cluster do not apply.",
        "`engram ctl endpoint status` and `get -o json` show the current revision.";
    LeaseNotFound "E-CTL-033" 1 "no such lease",
        "The lease expired or was revoked, or the ID belongs to another cluster.",
        "`engram ctl lease list` shows the leases; `lease grant` creates one.";
    TooLarge "E-CTL-034" 1 "the request is too large",
        "The value, or the transaction with all its parts, is over the server's --max-request-bytes or --max-txn-ops.",
        "Split the request, or raise the limit on every member.";
    NoSpace "E-CTL-035" 1 "the database has reached its quota",
        "A member reached --quota-backend-bytes and raised the NOSPACE alarm, or no majority has --min-free-disk-bytes free; reads and deletes are still served.",
        "Compact and defragment, then run `engram ctl alarm disarm` if there is an alarm; `engram doctor` shows the sizes.";
    Overloaded "E-CTL-036" 1 "the member has too many requests",
        "More requests are waiting than the member admits.",
        "Try again later or spread the load over more endpoints.";
    Corrupt "E-CTL-037" 1 "members disagree about the data",
        "The CORRUPT alarm is active: the state of at least one member differs.",
        "`engram ctl endpoint hashkv --cluster` shows which member differs; replace that member with `engram ctl member replace`.";
    BadRequest "E-CTL-038" 1 "the server rejected the request as invalid",
        "A value is out of range, or two parts of the request conflict.",
        "The error message describes the problem; nothing was changed.";
    Limited "E-CTL-039" 1 "a limit applies, or cannot be changed",
        "An operator has limited this client or prefix, or the limit cannot be changed as requested; nothing was changed.",
        "`engram ctl limit list` shows the limits and their usage to a user with the root role.";
    MemberNotFound "E-CTL-040" 1 "no such member",
        "The ID or name is not in the member list; IDs are hexadecimal and never reused.",
        "`engram ctl member list` shows ids and names.";
    MembersUnfit "E-CTL-041" 1 "the membership cannot be changed in its current state",
        "Too few members are started or connected, a learner already exists, or a URL is in use.",
        "`engram doctor` shows how many members may fail; fix the problems that it reports, then try again.";
    LearnerBehind "E-CTL-042" 1 "the learner is not in sync yet",
        "A learner is promoted only when it has nearly all of the leader's log.",
        "Wait and try again; `engram ctl member replace` waits and promotes automatically.";
    NotLeader "E-CTL-043" 1 "the leadership cannot be transferred",
        "The endpoint is not the leader, or the target is not a running voting member.",
        "Specify the endpoints of all members; `engram ctl endpoint status --cluster` shows the leader.";
    QuorumAtRisk "E-CTL-044" 1 "rejected: the cluster could lose its quorum",
        "This step could leave fewer than a majority of the voting members healthy.",
        "Start the members that are down; `engram doctor` lists them, and the next steps if they are lost.";
    ReplaceStopped "E-CTL-045" 1 "the replacement is not finished",
        "The new member did not catch up in time; nothing is broken, and it remains a learner.",
        "Start the new member with the printed command, then run the same `member replace` again, or undo it with --rollback.";
    Learner "E-CTL-046" 1 "the endpoint is a learner",
        "A learner serves only its status and serializable reads; nothing was changed.",
        "Add the client URL of a voting member to --endpoints.";
    SessionLost "E-CTL-050" 1 "the session of the lock or election has ended",
        "The session's lease expired because it was not renewed in time, so another client may hold the lock now.",
        "Use the lock's revision (ETCD_LOCK_REV) as a fencing token for the protected resource; set a longer --ttl.";
    WatchCanceled "E-CTL-051" 5 "the watch was canceled by the server",
        "The start revision is compacted, access was revoked, or the member lost its leader.",
        "Start again from the revision after the last event you saw.";
    Exec "E-CTL-052" 1 "the command to run failed",
        "The program given after the arguments could not be started, or exited with an error.",
        "See the program's output for the reason; its exit code, if any, is passed on.";
    Unimplemented "E-CTL-060" 1 "the server does not implement this request",
        "The server runs an older version, or is behind a proxy.",
        "`engram ctl endpoint status` shows the server's version.";
    Unhealthy "E-CTL-061" 1 "some endpoints are unhealthy",
        "The endpoints listed above are down, have no leader, or have an alarm.",
        "`engram doctor` runs more checks and suggests the next command.";
    Server "E-CTL-062" 1 "the server returned an error",
        "The error message comes from the server.",
        "See the server's log from that time for details.";
    Damaged "E-CTL-070" 1 "a file is damaged or of the wrong type",
        "A checksum does not match, or the file has another format.",
        "Use another copy; a member with damaged files must be replaced, not repaired.";
    Io "E-CTL-071" 6 "reading or writing failed",
        "A file, a terminal or a pipe could not be read or written.",
        "The message comes from the operating system; check the path, permissions and free space.";
    InUse "E-CTL-072" 1 "a data directory is in use",
        "A running member or another tool is using the directory; nothing was read or written.",
        "Stop the member first. While it runs, query it instead: `engram ctl endpoint status`, `endpoint hashkv`, `engram backup save`.";
    EtcdLog "E-CTL-073" 1 "etcd's write-ahead log cannot be imported",
        "The log of etcd's data directory (member/wal) is damaged, lacks files, or does not belong to the database next to it; nothing was written.",
        "Use the data directory of another member, or a snapshot; or start etcd once on a copy of the directory: it reports the same error or repairs the log.";
    TargetExists "E-CTL-074" 1 "the target directory already has files",
        "A restore or an import needs an empty data directory and a new --wal-dir; nothing was written.",
        "Choose other directories, or move the existing ones away.";
    Unfinished "E-CTL-075" 1 "a data directory is incomplete",
        "A restore or an import is still writing to the directory, or was interrupted.",
        "Wait for it, or move the data directory and its --wal-dir away and run the command again.";
    OtherData "E-CTL-080" 1 "the target of the copy holds other data",
        "The target has keys that the source does not have, or another client writes to it.",
        "Copy into an empty cluster, or use --replace to delete keys that the source lacks, or recreate the target with `engram util import`.";
    CopyDiffers "E-CTL-081" 1 "the copy is incomplete or differs from the source",
        "The source compacted revisions that were not copied yet, or the final comparison found differences.",
        "Run the same command again: it copies only the differences. If the source is compacted often, stop its writers first.";
    MoveRejected "E-CTL-082" 1 "this step of the move was not carried out",
        "A check has failed, or one of the two clusters did not respond.",
        "Run `engram follow status`, fix the cause that the message names, and run the command again.";
}

/// Returns the catalogue entry of an error.
#[must_use]
pub fn entry(id: Id) -> &'static CatalogueEntry {
    TABLE.iter().find(|entry| entry.name == id).unwrap_or(&TABLE[0])
}

/// Classifies a connection failure by the transport's error message.
pub(crate) fn classify_connection_error(reason: &str) -> Id {
    let reason = reason.to_lowercase();
    let has = |fragments: &[&str]| fragments.iter().any(|fragment| reason.contains(fragment));
    if has(&["invalidcontenttype", "tls handshake eof"]) {
        Id::PlainPort
    } else if has(&["frame with invalid size"]) {
        Id::NotGrpc
    } else if has(&["certificate", "tls", "handshake", "corrupt message", "alert"]) {
        Id::Tls
    } else {
        Id::Unreachable
    }
}

/// Substrings of etcd's error messages, each with the catalogue error that it indicates.
const MESSAGES: &[(&str, Id)] = &[
    ("Timeout expired", Id::Timeout),
    ("context deadline exceeded", Id::Timeout),
    ("request timed out", Id::Timeout),
    ("no leader", Id::NoLeader),
    ("leader changed", Id::NoLeader),
    ("user name is empty", Id::NoUser),
    ("invalid auth token", Id::NoUser),
    ("revision of auth store is old", Id::NoUser),
    ("authentication failed", Id::BadPassword),
    ("permission denied", Id::PermissionDenied),
    ("root user does not", Id::AuthState),
    ("user name", Id::AuthState),
    ("role name", Id::AuthState),
    ("role is not granted", Id::AuthState),
    ("permission is not granted", Id::AuthState),
    ("authentication is not enabled", Id::AuthState),
    ("invalid auth management", Id::AuthState),
    ("key is not provided", Id::KeyMissing),
    ("key not found", Id::KeyMissing),
    ("has been compacted", Id::Compacted),
    ("future revision", Id::FutureRevision),
    ("lease not found", Id::LeaseNotFound),
    ("request is too large", Id::TooLarge),
    ("message larger than max", Id::TooLarge),
    ("too many operations", Id::TooLarge),
    ("database space exceeded", Id::NoSpace),
    ("prefix quota exceeded", Id::Limited),
    ("rate limit exceeded", Id::Limited),
    ("the first limit or repair", Id::Limited),
    ("client is blocked", Id::Limited),
    ("limit or quota not found", Id::Limited),
    ("too many requests", Id::Overloaded),
    ("corrupt cluster", Id::Corrupt),
    ("member not found", Id::MemberNotFound),
    ("in sync with leader", Id::LearnerBehind),
    ("not enough started members", Id::MembersUnfit),
    ("unhealthy cluster", Id::MembersUnfit),
    ("too many learner", Id::MembersUnfit),
    ("member ID already exist", Id::MembersUnfit),
    ("Peer URLs already exists", Id::MembersUnfit),
    ("can only promote a learner", Id::MembersUnfit),
    ("not supported for learner", Id::Learner),
    ("bad leader transferee", Id::NotLeader),
    ("not leader", Id::NotLeader),
];

/// Classifies an error status from the server by its message and code.
pub(crate) fn classify_status(code: Code, message: &str) -> Id {
    if let Some((_, id)) = MESSAGES.iter().find(|(part, _)| message.contains(part)) {
        return *id;
    }
    match code {
        Code::Unavailable => Id::Unavailable,
        Code::DeadlineExceeded => Id::Timeout,
        Code::Unauthenticated => Id::NoUser,
        Code::PermissionDenied => Id::PermissionDenied,
        // A client port names the unimplemented method, so an empty message indicates a peer port.
        Code::Unimplemented if message.is_empty() => Id::PeerPort,
        Code::Unimplemented => Id::Unimplemented,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => Id::BadRequest,
        _ => Id::Server,
    }
}

/// Renders the page `docs/reference/errors.md`.
#[cfg(test)]
fn errors_page() -> String {
    let mut page = String::from(
        "# Errors of the tools\n\n\
         `engram ctl`, `util` and `bench` report each error with the ID, the cause \
         and the next step.\nAn ID is never reused for another error. Generated from \
         `cluster-tools/ctl/src/catalogue.rs`.\n\n\
         ## Exit codes\n\n\
         | code | meaning |\n|---|---|\n\
         | 0 | done |\n| 1 | the request was rejected, or a cluster error |\n\
         | 2 | no connection, no leader, or the login failed |\n\
         | 3 | the text on standard input is invalid |\n\
         | 4 | unsupported |\n| 5 | interrupted by the server |\n| 6 | input or output failed |\n\
         | 128 | the command line is invalid |\n\n\
         `engram doctor` exits with 0 (healthy), 1 (warnings) or 2 (urgent problems); `ctl \
         lock` and `ctl watch` with a command to run\nexit with that command's code.\n\n\
         ## Ids\n\n",
    );
    for entry in TABLE {
        page.push_str(&format!(
            "### {}: {}\n\nExit code {}.\n\n- Cause: {}\n- Next: {}\n\n",
            entry.id, entry.title, entry.exit_code, entry.cause, entry.next
        ));
    }
    page.truncate(page.trim_end().len());
    page.push('\n');
    page
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Id, TABLE, classify_connection_error, classify_status, errors_page};
    use tonic::Code;

    #[test]
    fn error_ids_are_unique_and_ascending() {
        let ids: Vec<_> = TABLE.iter().map(|entry| entry.id).collect();
        let sorted: BTreeSet<_> = ids.iter().copied().collect();
        assert_eq!(ids, sorted.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn every_error_has_a_cause_a_next_step_and_a_nonzero_exit_code() {
        for entry in TABLE {
            assert!(entry.cause.ends_with('.') && entry.next.ends_with('.'), "{}", entry.id);
            assert!(entry.exit_code > 0, "{}", entry.id);
        }
    }

    #[test]
    fn server_error_messages_map_to_their_catalogue_entries() {
        let cases = [
            (Code::PermissionDenied, "etcdserver: permission denied", Id::PermissionDenied),
            (Code::InvalidArgument, "etcdserver: user name is empty", Id::NoUser),
            (Code::FailedPrecondition, "etcdserver: user name not found", Id::AuthState),
            (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
                Id::Compacted,
            ),
            (Code::Cancelled, "Timeout expired", Id::Timeout),
            (Code::Unavailable, "etcdserver: no leader", Id::NoLeader),
            (Code::Unavailable, "connection refused", Id::Unavailable),
            (Code::Unknown, "anything", Id::Server),
        ];
        for (code, message, id) in cases {
            assert_eq!(classify_status(code, message), id, "{message}");
        }
        assert_eq!(classify_connection_error("Connection refused (os error 111)"), Id::Unreachable);
        assert_eq!(classify_connection_error("invalid peer certificate: UnknownIssuer"), Id::Tls);
    }

    #[test]
    fn generated_page_of_errors() {
        rig::generated::check_page("docs/reference/errors.md", &errors_page());
    }
}
