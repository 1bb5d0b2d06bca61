//! The binary's help, and its messages about commands that it does not have.

use std::process::ExitCode;

use server::config::{mask_url_value, nearest};
use system::help::{print_error, print_stdout};

use crate::commands::COMMANDS;

/// Subcommands of `engram ctl` that users tend to type without `ctl`.
const CTL_COMMANDS: [&str; 10] =
    ["get", "put", "del", "ls", "txn", "watch", "lease", "member", "doctor", "top"];

const HEADER: &str = "\
Engram: a replicated, watchable key-value store that any etcd v3 client can use unchanged, and a
Kubernetes API over it.

Usage: engram <command> [flags]
";

const FOOTER: &str = "\
Run a command with --help for details. When invoked as `etcd` or `kube-apiserver`, it is
`engram server` or `engram apiserver`; as `kube-controller-manager` or `kube-scheduler`, it runs
that part of `engram controllers`; as `etcdctl` or `etcdutl`, it is `engram ctl` or `engram util`
with those tools' output.
";

/// Prints the help.
pub(crate) fn print() -> ExitCode {
    let mut list = String::new();
    for command in COMMANDS {
        let summary = command.run.map_or("(not in this build)", |_| command.summary);
        list += &format!("  {:13}{summary}\n", command.name);
    }
    print_stdout(&format!("{HEADER}\n{list}\n{FOOTER}"))
}

/// Reports a command that a build of the store alone lacks.
pub(crate) fn report_missing_command(name: &str) -> ExitCode {
    print_error(&format!("this build has only the store; `make build` builds one with `{name}`"));
    ExitCode::from(2)
}

/// Reports an unknown command, with a suggestion if there is a similar one.
pub(crate) fn report_unknown_command(command: &str) -> ExitCode {
    let suggestion = match CTL_COMMANDS.contains(&command) {
        true => Some(format!("ctl {command}")),
        false => nearest(command, COMMANDS.iter().map(|it| it.name)).map(str::to_owned),
    };
    let hint = suggestion
        .map(|suggestion| format!("; did you mean `engram {suggestion}`?"))
        .unwrap_or_default();
    let command = mask_url_value(command);
    print_error(&format!("`{command}` is not a command{hint}\n`engram help` lists them"));
    ExitCode::from(2)
}
