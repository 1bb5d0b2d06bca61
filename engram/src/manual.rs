//! `engram completions` and `engram man`: generate shell completions and man pages from the
//! binary's whole command tree.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command};
use cluster_tools::{ToolError, manual};
use system::help;

/// Prints the completion script for the shell that the arguments name.
pub(crate) fn completions(mut args: impl Iterator<Item = OsString>, tree: Command) -> ExitCode {
    let shell = args.next().unwrap_or_default();
    let shells = manual::SHELLS.join("|");
    if matches!(shell.to_str(), Some("--help" | "-h")) {
        return help::print_result(&format!(
            "Usage: engram completions {shells}\n\nPrints a script; for example\n  engram completions \
             bash > /etc/bash_completion.d/engram\n"
        ));
    }
    if args.next().is_some() || shell.is_empty() {
        help::print_error(&format!("usage: engram completions {shells}"));
        return ExitCode::from(2);
    }
    match manual::completions(&shell.to_string_lossy(), tree) {
        Ok(script) => help::print_result(&String::from_utf8_lossy(&script)),
        Err(error) => report_failure(&error),
    }
}

/// Prints the main man page, or writes all man pages to a directory.
pub(crate) fn man(mut args: impl Iterator<Item = OsString>, tree: Command) -> ExitCode {
    let folder = args.next();
    if folder.as_ref().is_some_and(|arg| arg == "--help" || arg == "-h") {
        return help::print_result(
            "Usage: engram man [DIR]\n\nPrints the page engram(1), or writes the pages of all \
             commands to DIR.\n",
        );
    }
    if args.next().is_some() {
        help::print_error("usage: engram man [DIR]");
        return ExitCode::from(2);
    }
    let Some(folder) = folder.map(PathBuf::from) else {
        return match manual::page(tree) {
            Ok(page) => help::print_result(&String::from_utf8_lossy(&page)),
            Err(error) => report_failure(&error),
        };
    };
    match manual::pages(tree, &folder) {
        Ok(written) => {
            help::print_result(&format!("{written} pages written to {}\n", folder.display()))
        }
        Err(error) => report_failure(&error),
    }
}

fn report_failure(error: &ToolError) -> ExitCode {
    help::print_error(&error.to_string());
    ExitCode::from(2)
}

/// Adds the argument of `engram completions`.
pub(crate) fn add_shell_argument(command: Command) -> Command {
    let shell = Arg::new("SHELL").required(true).value_parser(manual::SHELLS);
    command.about("Print a completion script").arg(shell)
}

/// Adds the flags of etcd that have an effect.
pub(crate) fn add_server_flags(command: Command) -> Command {
    use server::config::{FLAGS, FlagKind, Treatment};
    let flags = FLAGS.iter().filter_map(|flag| {
        let Treatment::Honoured(description) = flag.treatment else { return None };
        let argument = Arg::new(flag.name).long(flag.name).help(description);
        Some(match flag.kind {
            FlagKind::Bool => argument.action(ArgAction::SetTrue),
            _ => argument.action(ArgAction::Set),
        })
    });
    // `--version` and `--help` are already in the table of etcd's flags.
    command.disable_help_flag(FLAGS.iter().any(|flag| flag.name == "help")).args(flags)
}

/// Adds the flags of a Kubernetes component that are not ignored.
#[cfg(feature = "kubernetes")]
pub(crate) fn add_component_flags(
    command: Command,
    tables: &[&[components::flags::Flag]],
) -> Command {
    use components::flags::Treatment::{Checked, Honoured};
    command.args(tables.iter().copied().flatten().filter_map(|flag| {
        let (Honoured(description) | Checked(description)) = flag.treatment else { return None };
        let argument = Arg::new(flag.name).long(flag.name).help(description);
        Some(if flag.is_switch { argument.action(ArgAction::SetTrue) } else { argument })
    }))
}
