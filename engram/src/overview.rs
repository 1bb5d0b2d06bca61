//! The binary's help and version texts.

use std::process::ExitCode;

use server::config::{mask_url_value, nearest};
use server::version::{ENGRAM_VERSION, ETCD_VERSION};
use system::help::{print_error, print_stdout};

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
