//! The binary's help and version texts.

use std::io::Write as _;
use std::process::ExitCode;

use clap::error::ContextValue;
use server::config::{mask_url_value, mask_urls, nearest};
use server::version::{ENGRAM_VERSION, ETCD_VERSION};

use crate::logging;

const COMMANDS: [&str; 14] = [
    "dev",
    "cluster",
    "server",
    "apiserver",
    "controllers",
    "node",
    "backup",
    "past",
    "ctl",
    "util",
    "bench",
    "completions",
    "man",
    "version",
];

/// Subcommands of `engram ctl` that users tend to type without `ctl`.
const CTL_COMMANDS: [&str; 10] =
    ["get", "put", "del", "ls", "txn", "watch", "lease", "member", "doctor", "top"];

const HELP: &str = "\
Engram: a replicated, watchable key-value store that any etcd v3 client can use unchanged, and a
Kubernetes API over it.

Usage: engram <command> [flags]

  dev          start both on this machine, ready in a second (--nodes 3 for a quorum)
  cluster      run a highly available cluster, with one command on each machine
  server       run one member of a store; takes etcd's flags and ETCD_* variables
  apiserver    serve the Kubernetes API over any etcd v3; takes kube-apiserver's flags
  controllers  run controllers, scheduler and simulated nodes against a Kubernetes API
  node         make this machine a node that runs containers (the first: dev --containers)
  backup       list a backup archive, or restore a store to any time in it
  past         show who changed a Kubernetes object, read a past state, or undelete
  ctl          all etcdctl commands for a running store, plus top, doctor, member replace
  util         inspect the data directory of a stopped member
  bench        benchmark a running store
  completions  print a completion script: bash, zsh or fish
  man          print the man page, or write all pages to a directory
  version      print the versions

Run a command with --help for details. When invoked as `etcd` or `kube-apiserver`, it is
`engram server` or `engram apiserver`; as `kube-controller-manager` or `kube-scheduler`, it runs
that part of `engram controllers`; as `etcdctl` or `etcdutl`, it is `engram ctl` or `engram util`
with those tools' output.
";

/// Prints the help.
pub(crate) fn print() -> ExitCode {
    print_stdout(HELP)
}

/// Prints Engram's version and the version of the etcd API.
pub(crate) fn print_version() -> ExitCode {
    print_stdout(&format!("engram {ENGRAM_VERSION} (etcd API {ETCD_VERSION})\n"))
}

/// Returns Go's name for this machine's architecture.
pub(crate) fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Prints the version as etcd does. Compat: the four lines have etcd's format, because programs
/// that launch etcd binaries parse the first line.
pub(crate) fn print_etcd_version() -> ExitCode {
    let machine = go_arch();
    print_stdout(&format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: none (Engram {ENGRAM_VERSION})\n\
         Go Version: none (Rust)\nGo OS/Arch: {}/{machine}\n",
        std::env::consts::OS
    ))
}

/// Reports an unknown command, with a suggestion if there is a similar one.
pub(crate) fn report_unknown_command(command: &str) -> ExitCode {
    let suggestion = match CTL_COMMANDS.contains(&command) {
        true => Some(format!("ctl {command}")),
        false => nearest(command, COMMANDS.into_iter()).map(str::to_owned),
    };
    let hint = suggestion
        .map(|suggestion| format!("; did you mean `engram {suggestion}`?"))
        .unwrap_or_default();
    let command = mask_url_value(command);
    print_error(&format!("`{command}` is not a command{hint}\n`engram help` lists them"));
    ExitCode::from(2)
}

/// Writes text to standard output. A closed pipe is not an error.
pub(crate) fn print_stdout(text: &str) -> ExitCode {
    if logging::queue_output(text) {
        return ExitCode::SUCCESS;
    }
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Writes an error message for the user to standard error.
pub(crate) fn print_error(text: &str) {
    let line = format!("engram: {}\n", mask_urls(text));
    if !logging::queue_error(&line) {
        // A failed write to standard error cannot be reported.
        drop(std::io::stderr().write_all(line.as_bytes()));
    }
}

/// Prints the help or the error of a command line, without the credentials of a URL that the error
/// quotes, and exits.
pub(crate) fn exit_with_usage(mut error: clap::Error) -> ! {
    let quoted = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, mask_url_value(text))),
        _ => None,
    });
    for (kind, text) in quoted.collect::<Vec<_>>() {
        error.insert(kind, ContextValue::String(text));
    }
    error.exit()
}

/// Prints a command's error, if any, and returns its exit code.
pub(crate) fn finish(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    print_error(&format!("{error:#}"));
    ExitCode::FAILURE
}

/// Aligns the cells of a table, and returns its lines. Control characters are escaped.
pub(crate) fn align_columns<const N: usize>(
    headers: [&str; N],
    rows: Vec<[String; N]>,
) -> Vec<String> {
    let rows = [headers.map(str::to_owned)].into_iter().chain(rows);
    let rows = Vec::from_iter(rows.map(|row| row.map(|cell| escape_controls(&cell))));
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let align = |row: &[String; N]| {
        let cells =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:0$}  ", width.min(200)));
        format!("{}\n", String::from_iter(cells).trim_end())
    };
    rows.iter().map(align).collect()
}

/// Keeps stored text from controlling the terminal.
pub(crate) fn escape_controls(text: &str) -> String {
    text.chars()
        .map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() })
        .collect()
}
