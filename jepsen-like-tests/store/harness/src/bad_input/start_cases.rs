//! The start cases of bad-input rows 46 to 51: arguments, files, and expected outcomes.
//!
//! `{dir}`, `{client}` and `{peer}` stand for the folder and the URLs of the server that is
//! started.
//!
//! Must not know: how the outcomes are compared.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Result;

/// One attempt to start a server, with its expected outcome.
pub(super) struct StartCase {
    pub(super) row: u8,
    pub(super) name: &'static str,
    /// The flags that are added to the default flags, or replace them.
    pub(super) args: &'static [&'static str],
    pub(super) environment: &'static [(&'static str, &'static str)],
    pub(super) prepared: StartSetup,
    pub(super) expected: ExpectedStart,
}

/// The expected outcome of a start. The text is a substring of the one-line error message.
#[derive(Debug, Clone, Copy)]
pub(super) enum ExpectedStart {
    /// Both servers exit with this code and message.
    Both(i32, &'static str),
    /// Only Engram is checked for this code and message. etcd behaves differently (see
    /// [`START_DIFFERENCES`]), or reports the same error with a Go-specific message.
    EngramOnly(i32, &'static str),
    /// Engram serves.
    Served,
}

/// The files that exist before the server starts.
#[derive(Debug, Clone, Copy)]
pub(super) enum StartSetup {
    Nothing,
    /// A file `etcd.yaml` with this content.
    Yaml(&'static [u8]),
    /// A sparse `etcd.yaml` of one gigabyte.
    LargeYaml,
    /// A file where the data directory should be.
    File,
    /// A dangling symbolic link in place of the data directory.
    DanglingLink,
    /// A symbolic link to another directory in place of the data directory.
    Link,
    /// A data directory that etcd created.
    EtcdData,
    /// Certificates and keys.
    Certificates,
    /// A data directory without write permission.
    Unwritable,
    /// A data directory on a read-only file system.
    ReadOnly,
}

/// The start cases in which Engram behaves differently from etcd, each with a description of the
/// difference.
pub const START_DIFFERENCES: &[(&str, &str)] = &[
    ("a negative duration", "Engram does not start. etcd accepts the value."),
    (
        "`--max-request-bytes` above 64 MiB",
        "Engram uses 64 MiB, because each connection may need that much memory. etcd accepts \
         the value with a warning.",
    ),
    ("an unknown `--log-level`", "Engram exits with a one-line error. etcd panics."),
    (
        "a port above 65535",
        "Engram rejects the flag at startup. etcd fails when it tries to listen.",
    ),
    (
        "`--initial-cluster` lists a member twice with the same URL",
        "Engram reports `has duplicate url`, as for two members with the same URL. etcd reports \
         that it could not resolve the URL.",
    ),
    (
        "an empty `--initial-cluster=`",
        "Engram treats the flag as unset. etcd looks for its own name in the empty list.",
    ),
    (
        "a data directory of etcd",
        "Engram does not start, leaves the directory unchanged, and prints the command that \
         imports it.",
    ),
    (
        "a configuration file above 1 MiB",
        "Engram rejects the file without reading it. etcd reads the whole file.",
    ),
];

const fn case(
    row: u8,
    name: &'static str,
    args: &'static [&'static str],
    expected: ExpectedStart,
) -> StartCase {
    StartCase { row, name, args, environment: &[], prepared: StartSetup::Nothing, expected }
}

const fn with(prepared: StartSetup, case: StartCase) -> StartCase {
    StartCase { prepared, ..case }
}

use ExpectedStart::{Both, EngramOnly, Served};

const YAML: &[&str] = &["--config-file={dir}/etcd.yaml"];
const SHORT: &str = "should be at least as 5 times as --heartbeat-interval";

pub(super) const CASES: &[StartCase] = &[
    case(46, "an unknown flag", &["--nope=1"], Both(2, "flag provided but not defined: -nope")),
    case(46, "a positional argument", &["extra"], Both(1, "\"extra\" is not a valid flag")),
    StartCase {
        environment: &[("ETCD_NAME", "b")],
        ..case(46, "a flag and its variable", &["--name=a"], Served)
    },
    StartCase {
        environment: &[("ETCD_HEARTBEAT_INTERVAL", "soon")],
        ..case(
            46,
            "a variable that is not a number",
            &[],
            Both(1, "invalid value \"soon\" for ETCD_HEARTBEAT_INTERVAL"),
        )
    },
    case(
        46,
        "a number below zero",
        &["--heartbeat-interval=-5"],
        Both(2, "invalid value \"-5\" for flag -heartbeat-interval: parse error"),
    ),
    case(
        46,
        "a heartbeat of zero",
        &["--heartbeat-interval=0"],
        Both(1, "--heartbeat-interval must be >0 (set to 0ms)"),
    ),
    case(
        46,
        "a number of 20 digits",
        &["--election-timeout=99999999999999999999"],
        Both(
            2,
            "invalid value \"99999999999999999999\" for flag -election-timeout: value out of range",
        ),
    ),
    case(
        46,
        "a size with a unit",
        &["--quota-backend-bytes=8GiB1"],
        Both(2, "invalid value \"8GiB1\" for flag -quota-backend-bytes: parse error"),
    ),
    case(
        46,
        "streams below zero",
        &["--max-concurrent-streams=-1"],
        Both(2, "invalid value \"-1\" for flag -max-concurrent-streams: "),
    ),
    case(
        46,
        "a request of 100 GB",
        &["--max-request-bytes=99999999999"],
        Served,
    ),
    case(
        46,
        "an invalid boolean",
        &["--strict-reconfig-check=perhaps"],
        Both(2, "invalid boolean value \"perhaps\" for -strict-reconfig-check: parse error"),
    ),
    case(
        46,
        "an interval below zero",
        &["--watch-progress-notify-interval=-1s"],
        EngramOnly(2, "invalid value \"-1s\" for flag -watch-progress-notify-interval: parse error"),
    ),
    case(
        46,
        "a retention of -1",
        &["--auto-compaction-retention=-1"],
        Both(1, "error parsing CompactionRetention: time: missing unit in duration \"-1\""),
    ),
    case(
        46,
        "a retention below zero",
        &["--auto-compaction-retention=-1h"],
        EngramOnly(1, "error parsing CompactionRetention: time: invalid duration \"-1h\""),
    ),
    case(
        46,
        "an invalid mode of compaction",
        &["--auto-compaction-mode=other"],
        Both(1, "unknown auto-compaction-mode \"other\""),
    ),
    case(
        46,
        "a heartbeat as long as an election",
        &["--heartbeat-interval=1000", "--election-timeout=1000"],
        Both(1, SHORT),
    ),
    case(
        46,
        "an election of four heartbeats",
        &["--heartbeat-interval=100", "--election-timeout=400"],
        Both(1, SHORT),
    ),
    case(
        46,
        "an election of a minute",
        &["--election-timeout=60000"],
        Both(1, "--election-timeout[60000ms] is too long, and should be set less than 50000ms"),
    ),
    case(
        46,
        "an unknown log level",
        &["--log-level=loud"],
        EngramOnly(2, "unrecognized level: \"loud\""),
    ),
    case(
        46,
        "an unknown log format",
        &["--log-format=xml"],
        Both(1, "unknown log format: xml, supported values json, console"),
    ),
    case(46, "an unknown logger", &["--logger=glog"], Both(1, "unknown logger option \"glog\"")),
    case(
        46,
        "an unknown kind of token",
        &["--auth-token=nothing"],
        Both(1, "auth: invalid auth options"),
    ),
    case(
        46,
        "an unknown state of the cluster",
        &["--initial-cluster-state=maybe"],
        Both(2, "invalid value \"maybe\" for flag -initial-cluster-state: invalid value"),
    ),
    case(
        46,
        "an unknown kind of metrics",
        &["--metrics=lots"],
        Served,
    ),
    case(
        46,
        "an unknown version of TLS",
        &["--tls-min-version=TLS9"],
        Both(1, "unexpected TLS version \"TLS9\" (must be one of: TLS1.2, TLS1.3)"),
    ),
    case(
        46,
        "an unknown cipher suite",
        &["--cipher-suites=NONE"],
        Both(1, "unexpected TLS cipher suite \"NONE\""),
    ),
    case(
        46,
        "an invalid URL",
        &["--listen-client-urls=nonsense"],
        Both(
            2,
            "invalid value \"nonsense\" for flag -listen-client-urls: URL scheme must be http, https, unix, or unixs: nonsense",
        ),
    ),
    case(
        46,
        "a URL without a port",
        &["--listen-client-urls=http://127.0.0.1"],
        Both(2, "URL address does not have the form \"host:port\": http://127.0.0.1"),
    ),
    case(
        46,
        "a URL with a path",
        &["--listen-client-urls=http://127.0.0.1:1/x"],
        Both(2, "URL must not contain a path: http://127.0.0.1:1/x"),
    ),
    case(
        46,
        "a host name in a listen URL",
        &["--listen-client-urls=http://host.invalid:1"],
        Both(1, "expected IP in URL for binding (http://host.invalid:1)"),
    ),
    case(
        46,
        "a port above 65535",
        &["--listen-client-urls=http://127.0.0.1:99999"],
        EngramOnly(2, "listen tcp: address 99999: invalid port"),
    ),
    with(
        StartSetup::Yaml(
            b"name: b\nname: a\ndata-dir: data\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\nlisten-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: a={peer}\n",
        ),
        case(47, "a key given twice", YAML, Served),
    ),
    with(
        StartSetup::Yaml(b"name: \xff\n"),
        case(47, "bytes that are not UTF-8", YAML, EngramOnly(1, "it is not UTF-8")),
    ),
    with(
        StartSetup::Yaml(b"- a\n"),
        case(47, "a list", YAML, EngramOnly(1, "the file must be a map of keys")),
    ),
    with(
        StartSetup::Yaml(b"name: [\n"),
        case(47, "a list that does not end", YAML, EngramOnly(1, "error converting YAML")),
    ),
    with(
        StartSetup::Yaml(
            b"a: &a [x,x]\nb: &b [*a,*a,*a,*a,*a,*a,*a,*a]\nc: &c [*b,*b,*b,*b,*b,*b,*b,*b]\nd: &d [*c,*c,*c,*c,*c,*c,*c,*c]\ne: &e [*d,*d,*d,*d,*d,*d,*d,*d]\nf: &f [*e,*e,*e,*e,*e,*e,*e,*e]\ng: &g [*f,*f,*f,*f,*f,*f,*f,*f]\nname: *g\n",
        ),
        case(47, "aliases that multiply", YAML, EngramOnly(1, "error converting YAML")),
    ),
    with(
        StartSetup::Yaml(b"heartbeat-interval: fast\n"),
        case(47, "an invalid number", YAML, EngramOnly(1, "heartbeat-interval must be a number")),
    ),
    with(
        StartSetup::LargeYaml,
        case(47, "a file of a gigabyte", YAML, EngramOnly(1, "at most 1 MiB")),
    ),
    case(47, "a file that is not there", YAML, Both(1, "etcd.yaml: no such file or directory")),
    case(
        48,
        "a cluster that names its member twice",
        &["--initial-cluster=a={peer},a={peer}"],
        EngramOnly(1, "has duplicate url"),
    ),
    case(
        48,
        "two members with one URL",
        &["--initial-cluster=a={peer},b={peer}"],
        Both(1, "has duplicate url"),
    ),
    case(
        48,
        "a cluster without this member",
        &["--initial-cluster=b={peer}"],
        Both(1, "couldn't find local name \"a\" in the initial cluster configuration"),
    ),
    case(48, "an empty cluster", &["--initial-cluster="], Served),
    case(
        48,
        "another URL than the member's",
        &["--initial-cluster=a=http://127.0.0.1:1"],
        Both(
            1,
            "--initial-cluster has a=http://127.0.0.1:1 but missing from --initial-advertise-peer-urls=",
        ),
    ),
    case(
        48,
        "a member without a URL",
        &["--initial-cluster=a"],
        EngramOnly(1, "empty URL given for \"a\""),
    ),
    case(
        48,
        "a member whose URL has no scheme",
        &["--initial-cluster=a=127.0.0.1:1"],
        Both(
            1,
            "error setting up initial cluster: parse \"127.0.0.1:1\": first path segment in URL \
             cannot contain colon",
        ),
    ),
    case(
        48,
        "a member whose URL has another scheme",
        &["--initial-cluster=a=ftp://127.0.0.1:1"],
        Both(
            1,
            "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: ftp://127.0.0.1:1",
        ),
    ),
    case(
        48,
        "joining an unreachable cluster",
        &["--initial-cluster=a={peer},b=http://127.0.0.1:1", "--initial-cluster-state=existing"],
        Both(
            1,
            "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs",
        ),
    ),
    with(
        StartSetup::Certificates,
        case(
            49,
            "a key of another certificate",
            &[
                "--cert-file={dir}/one.pem",
                "--key-file={dir}/two.key",
                "--listen-client-urls={tls-client}",
            ],
            Both(1, "tls: private key does not match public key"),
        ),
    ),
    with(
        StartSetup::Certificates,
        case(
            49,
            "a key in the place of the certificate",
            &[
                "--cert-file={dir}/one.key",
                "--key-file={dir}/one.key",
                "--listen-client-urls={tls-client}",
            ],
            EngramOnly(1, "tls: failed to find any PEM data in certificate input"),
        ),
    ),
    with(
        StartSetup::Certificates,
        case(
            49,
            "a key where the CAs should be",
            &[
                "--cert-file={dir}/one.pem",
                "--key-file={dir}/one.key",
                "--trusted-ca-file={dir}/one.key",
                "--listen-client-urls={tls-client}",
            ],
            EngramOnly(1, "there is no CA certificate in it"),
        ),
    ),
    with(
        StartSetup::File,
        case(
            50,
            "a file in the place of the data directory",
            &[],
            EngramOnly(1, "cannot access data directory"),
        ),
    ),
    with(
        StartSetup::File,
        case(
            50,
            "a data directory below a file",
            &["--data-dir={dir}/data/x"],
            EngramOnly(1, "cannot access data directory"),
        ),
    ),
    with(
        StartSetup::DanglingLink,
        case(50, "a dangling link", &[], Both(1, "cannot access data directory")),
    ),
    case(
        50,
        "a data directory that cannot be created",
        &["--data-dir=/proc/none/x"],
        Both(1, "cannot access data directory"),
    ),
    with(StartSetup::Link, case(50, "a link to a directory", &[], Served)),
    with(
        StartSetup::Unwritable,
        case(
            50,
            "a data directory without write permission",
            &[],
            Both(1, "cannot access data directory"),
        ),
    ),
    with(
        StartSetup::ReadOnly,
        case(
            50,
            "a data directory on a read-only mount",
            &[],
            Both(1, "cannot access data directory"),
        ),
    ),
    with(
        StartSetup::EtcdData,
        case(50, "a data directory of etcd", &[], EngramOnly(1, "is a data directory of etcd")),
    ),
];

/// An offline tool case: row number, name, arguments, etcdutl's exit code, and a substring of both
/// tools' error output.
type Tool = (u8, &'static str, &'static [&'static str], i32, &'static str);

pub(super) const TOOLS: &[Tool] = &[
    (
        51,
        "a restore of a file that is not there",
        &["snapshot", "restore", "none.db", "--data-dir", "new"],
        1,
        "none.db",
    ),
    (
        51,
        "a restore of a file that is not a snapshot",
        &["snapshot", "restore", "a file.db", "--data-dir", "new"],
        1,
        "",
    ),
    (
        51,
        "a restore of two files",
        &["snapshot", "restore", "a file.db", "b", "--data-dir", "new"],
        128,
        "",
    ),
    (51, "a restore without a file", &["snapshot", "restore"], 128, ""),
    (
        51,
        "a negative revision bump",
        &["snapshot", "restore", "a file.db", "--data-dir", "new", "--bump-revision", "-5"],
        1,
        "",
    ),
    (
        51,
        "the status of a file that is not a snapshot",
        &["snapshot", "status", "a file.db"],
        1,
        "",
    ),
];

/// Creates the files that a case needs.
pub(super) fn prepare(case: &StartCase, folder: &Path) -> Result<()> {
    let data = folder.join("data");
    match case.prepared {
        StartSetup::Nothing => {}
        StartSetup::Yaml(text) => std::fs::write(folder.join("etcd.yaml"), text)?,
        StartSetup::LargeYaml => {
            std::fs::File::create(folder.join("etcd.yaml"))?.set_len(1 << 30)?
        }
        StartSetup::File => std::fs::write(data, b"")?,
        StartSetup::DanglingLink => std::os::unix::fs::symlink(folder.join("nowhere"), data)?,
        StartSetup::Link => {
            std::fs::create_dir_all(folder.join("elsewhere"))?;
            std::os::unix::fs::symlink(folder.join("elsewhere"), data)?;
        }
        StartSetup::EtcdData => {
            std::fs::create_dir_all(data.join("member/wal"))?;
            std::fs::create_dir_all(data.join("member/snap"))?;
            std::fs::write(data.join("member/snap/db"), b"pages")?;
        }
        StartSetup::Certificates => certificates(folder)?,
        StartSetup::Unwritable => {
            std::fs::create_dir_all(&data)?;
            std::fs::set_permissions(data, PermissionsExt::from_mode(0o500))?;
        }
        StartSetup::ReadOnly => std::fs::create_dir_all(data)?,
    }
    Ok(())
}

/// Writes two self-signed certificates and their keys.
fn certificates(folder: &Path) -> Result<()> {
    for name in ["one", "two"] {
        let [certificate, key] = ["pem", "key"].map(|end| folder.join(format!("{name}.{end}")));
        rig::x509::Pair::self_signed(name).write(&certificate, &key)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::START_DIFFERENCES;

    #[test]
    fn differences_page_lists_all_startup_differences_from_etcd() {
        let page = include_str!("../../../../../docs/compatibility/differences.md");
        for (input, difference) in START_DIFFERENCES {
            assert!(
                page.contains(&format!("| {input} | {difference} |")),
                "the page lacks {input}"
            );
        }
    }
}
