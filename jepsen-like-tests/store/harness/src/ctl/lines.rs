//! The command lines that are run with both etcdctl and `engram ctl`.
//!
//! Invariant: each line assumes that the server has seen all earlier lines; `$LEASE` and `$MEMBER`
//! are the IDs of the last lease and of the member on the program's own server.

/// One command line that is run with both programs.
#[derive(Debug, Clone, Copy)]
pub(super) struct CtlLine {
    /// The arguments, separated by spaces. `''` stands for an empty argument.
    pub(super) arguments: &'static str,
    /// The text passed on standard input.
    pub(super) input: &'static str,
    /// Whether etcdctl prints a sentence in every output format, while `engram ctl` prints the
    /// response in the requested format.
    pub(super) etcdctl_ignores_format: bool,
}

const fn line(arguments: &'static str) -> CtlLine {
    CtlLine { arguments, input: "", etcdctl_ignores_format: false }
}

const fn with_input(arguments: &'static str, input: &'static str) -> CtlLine {
    CtlLine { arguments, input, etcdctl_ignores_format: false }
}

/// Creates a line for which etcdctl prints a sentence regardless of the format, while `engram ctl`
/// honors the format.
const fn format_ignored_by_etcdctl(arguments: &'static str) -> CtlLine {
    CtlLine { arguments, input: "", etcdctl_ignores_format: true }
}

const BRANCHES: &str =
    "mod(\"txn\") = \"0\"\n\nput txn one\nget txn\n\ndel txn\nget a --prefix\n\n";
const COMPARES: &str =
    "ver(\"a\") > \"0\"\nval(\"a\") != \"x\"\ncreate(\"none\") = \"0\"\n\nget a\n\n\n";

/// The command lines to compare. Each is run in every output format.
pub(super) const LINES: &[CtlLine] = &[
    line("put a 1"),
    line("put a 2 --prev-kv"),
    line("put b ''"),
    line("put dir/x 10"),
    line("put dir/y 20"),
    with_input("put typed", "from standard input"),
    line("put dir/x --ignore-value"),
    line("put none --ignore-value"),
    line("put '' nokey"),
    line("put a 3 --lease 7f"),
    line("get a"),
    line("get none"),
    line("get a c"),
    line("get dir/ --prefix"),
    line("get '' --prefix --keys-only"),
    line("get '' --from-key --limit 2"),
    line("get dir/ --prefix --order DESCEND --sort-by MODIFY"),
    line("get dir/ --prefix --sort-by=value --order=ascend"),
    line("get dir/ --prefix --min-mod-rev 4 --max-create-rev 9"),
    line("get a --rev 2"),
    line("get a --rev 100000"),
    line("get a --consistency=s"),
    line("get a --hex"),
    line("get dir/ --prefix=true --keys-only=false"),
    line("get dir/ --prefix --stream"),
    line("del none"),
    line("del b --prev-kv"),
    line("del dir/ dir/y --range"),
    with_input("txn", BRANCHES),
    with_input("txn", BRANCHES),
    with_input("txn", COMPARES),
    with_input("txn", "nonsense\n\n\n\n"),
    with_input("txn", "\ndrop k\n\n\n"),
    line("lease grant 300"),
    line("lease timetolive $LEASE"),
    line("put leased v --lease $LEASE"),
    line("get leased --keys-only"),
    line("lease timetolive $LEASE --keys"),
    line("lease keep-alive --once $LEASE"),
    line("lease list"),
    line("lease revoke $LEASE"),
    line("lease revoke $LEASE"),
    line("lease timetolive $LEASE"),
    line("lease list"),
    line("member list"),
    line("member list --consistency s"),
    line("member list --hex"),
    line("member remove 123"),
    line("member promote 123"),
    line("member update $MEMBER --peer-urls http://127.0.0.1:1"),
    line("member list"),
    line("endpoint status"),
    line("endpoint health"),
    line("endpoint hashkv"),
    line("endpoint hashkv --rev 4"),
    line("endpoint status --cluster"),
    line("alarm list"),
    line("alarm disarm"),
    line("move-leader 123"),
    format_ignored_by_etcdctl("defrag"),
    line("downgrade validate 3.6"),
    line("downgrade validate 3.5"),
    line("downgrade cancel"),
    line("auth status"),
    line("role add reader"),
    line("role add reader"),
    line("role grant-permission reader read dir/ --prefix"),
    line("role grant-permission reader readwrite a"),
    line("role grant-permission reader write k m"),
    line("role get reader"),
    line("role list"),
    line("role revoke-permission reader a"),
    line("role revoke-permission reader dir/ --prefix"),
    line("role revoke-permission reader none"),
    line("user add ann:secret"),
    line("user add ann:secret"),
    line("user add bob --no-password"),
    with_input("user add cyn --interactive=false", "typed\n"),
    with_input("user passwd cyn --interactive=false", "other\n"),
    line("user grant-role ann reader"),
    line("user get ann"),
    line("user list"),
    line("user revoke-role ann reader"),
    line("user delete bob"),
    line("user get bob"),
    line("role delete reader"),
    line("user add root:root"),
    format_ignored_by_etcdctl("auth enable"),
    line("get a"),
    line("get a --user root:wrong"),
    line("get a --user root:root"),
    line("get a --user ann:secret"),
    line("user list --user ann:secret"),
    format_ignored_by_etcdctl("auth disable --user root:root"),
    format_ignored_by_etcdctl("auth disable"),
    line("user delete root"),
    line("user delete ann"),
    line("user delete cyn"),
    line("role delete root"),
    format_ignored_by_etcdctl("compaction 5"),
    line("compaction 5"),
    line("get a --rev 2"),
    // A value with special characters, which must be quoted as Go quotes them.
    with_input("put quoted", "\"a\\b\"\t\u{1b}[1m\u{a0}grün\u{202e}\n東e\u{301}\u{7f}\u{0}"),
    line("get quoted"),
    line("get quoted --hex"),
];
