//! The binary's help, and its messages about commands that it does not have.

use std::ffi::OsString;
use std::process::ExitCode;

use server::config::{mask_url_value, nearest};
use system::help::{print_error, print_result};

use crate::commands::{COMMANDS, FlagSource};

/// Subcommands of `engram ctl` that users tend to type without `ctl`.
const CTL_COMMANDS: [&str; 8] = ["get", "put", "del", "ls", "txn", "watch", "lease", "member"];

const HEADER: &str = "\
Engram: a replicated, watchable key-value store that any etcd v3 client can use unchanged, and a
Kubernetes API over it.

Usage: engram <command> [flags]
";

const FOOTER: &str = "\
`engram help COMMAND [SUBCOMMAND]` has the details. Every report takes -o json. A link to this
binary that is named etcd, etcdctl, etcdutl, kube-apiserver, kube-controller-manager or
kube-scheduler acts as that program.
";

/// Prints the help.
pub(crate) fn print() -> ExitCode {
    let mut list = String::new();
    for group in COMMANDS.chunk_by(|one, next| one.task == next.task) {
        list += &format!("\n{}:\n", group[0].task);
        for command in group {
            let summary = command.run.map_or("(not in this build)", |_| command.summary);
            list += &format!("  {:13}{summary}\n", command.name);
        }
    }
    print_result(&format!("{HEADER}{list}\n{FOOTER}"))
}

/// Prints the help of the command that the words name. Its flags and arguments are dropped, because
/// after them `--help` could be a value.
///
/// Compat: released versions succeed with any words, so an unknown word only gets a remark.
pub(crate) fn print_help(words: impl Iterator<Item = OsString>) -> ExitCode {
    let words = words.map(|word| word.to_string_lossy().into_owned());
    let mut words = words.take_while(|word| !word.starts_with('-') && word != "help");
    let Some(name) = words.next() else { return print() };
    let Some(command) = COMMANDS.iter().find(|command| command.name == name) else {
        let _ = report_unknown_command(&name);
        return print();
    };
    let root = match (command.flags, command.run) {
        (Some(FlagSource::Parser(build)), _) => build(),
        (_, Some(run)) => return run(vec!["--help".into()].into_iter()),
        (_, None) => {
            let _ = report_missing_command(&name);
            return print();
        }
    };
    let mut line = vec![format!("engram {name}")];
    let mut current = &root;
    for word in words {
        match current.find_subcommand(&word) {
            Some(inner) => current = inner,
            None if current.has_subcommands() => {
                let parent = line.join(" ");
                print_error(&format!("`{parent}` has no command `{}`", mask_url_value(&word)));
                break;
            }
            None => break,
        }
        line.push(word);
    }
    line.push("--help".to_owned());
    // Only the parser runs, which returns the help as an error.
    root.try_get_matches_from(line).map_or_else(|help| help.exit(), |_| ExitCode::FAILURE)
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
