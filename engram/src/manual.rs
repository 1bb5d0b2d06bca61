//! `engram completions` and `engram man`: generate shell completions and man pages from the
//! binary's whole command tree.
//!
//! Invariant: every command in the help text is in the tree, with the flags from its own table.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use cluster_tools::{ToolError, manual};
use components::apiserver;
use components::backup;
use components::controllers;
use components::flags::{Flag as ComponentFlag, Treatment as ComponentTreatment};
use components::past;
use system::help;

use crate::dev;

/// Prints the completion script for the shell that the arguments name.
pub(crate) fn completions(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let shell = args.next().unwrap_or_default();
    let shells = manual::SHELLS.join("|");
    if matches!(shell.to_str(), Some("--help" | "-h")) {
        return help::print_stdout(&format!(
            "Usage: engram completions {shells}\n\nPrints a script; for example\n  engram completions \
             bash > /etc/bash_completion.d/engram\n"
        ));
    }
    if args.next().is_some() || shell.is_empty() {
        help::print_error(&format!("usage: engram completions {shells}"));
        return ExitCode::from(2);
    }
    match manual::completions(&shell.to_string_lossy(), tree()) {
        Ok(script) => help::print_stdout(&String::from_utf8_lossy(&script)),
        Err(error) => report_failure(&error),
    }
}

/// Prints the main man page, or writes all man pages to a directory.
pub(crate) fn man(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let folder = args.next();
    if folder.as_ref().is_some_and(|arg| arg == "--help" || arg == "-h") {
        return help::print_stdout(
            "Usage: engram man [DIR]\n\nPrints the page engram(1), or writes the pages of all \
             commands to DIR.\n",
        );
    }
    if args.next().is_some() {
        help::print_error("usage: engram man [DIR]");
        return ExitCode::from(2);
    }
    let Some(folder) = folder.map(PathBuf::from) else {
        return match manual::page(tree()) {
            Ok(page) => help::print_stdout(&String::from_utf8_lossy(&page)),
            Err(error) => report_failure(&error),
        };
    };
    match manual::pages(tree(), &folder) {
        Ok(written) => {
            help::print_stdout(&format!("{written} pages written to {}\n", folder.display()))
        }
        Err(error) => report_failure(&error),
    }
}

fn report_failure(error: &ToolError) -> ExitCode {
    help::print_error(&error.to_string());
    ExitCode::from(2)
}

/// Builds the command tree with all commands and flags of the binary.
fn tree() -> Command {
    let named = |name: &'static str, command: Command| command.name(name).display_name(name);
    let shell = Arg::new("SHELL").required(true).value_parser(manual::SHELLS);
    let controller_flags = controllers::TABLES.into_iter().flatten();
    Command::new("engram")
        .about("A replicated, watchable key-value store that any etcd v3 client can use, and a Kubernetes API over it")
        .subcommand(named("dev", dev::Options::command()))
        .subcommand(named("cluster", cluster::ClusterCommand::command()))
        .subcommand(server())
        .subcommand(
            Command::new("apiserver")
                .about("Serve the Kubernetes API over any etcd v3; takes kube-apiserver's flags")
                .args(apiserver::flags::TABLES.iter().copied().flatten().filter_map(component_arg)),
        )
        .subcommand(
            Command::new("controllers")
                .about("Run controllers, scheduler and simulated nodes against a Kubernetes API")
                .args(controller_flags.filter_map(component_arg)),
        )
        .subcommand(named("node", node::NodeCommand::command()))
        .subcommand(named("backup", backup::BackupCommand::command()))
        .subcommand(named("past", past::PastCommand::command()))
        .subcommand(named("ctl", cluster_tools::ctl::command()))
        .subcommand(named("util", cluster_tools::util::command()))
        .subcommand(named("bench", cluster_tools::bench::command()))
        .subcommand(Command::new("completions").about("Print a completion script").arg(shell))
        .subcommand(
            Command::new("man")
                .about("Print the man page, or write all pages to a directory")
                .arg(Arg::new("DIR")),
        )
        .subcommand(Command::new("version").about("Print the versions"))
}

fn server() -> Command {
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
    Command::new("server")
        .about("Run one member of a store; takes etcd's flags and ETCD_* variables")
        .disable_help_flag(FLAGS.iter().any(|flag| flag.name == "help"))
        .args(flags)
}

fn component_arg(flag: &ComponentFlag) -> Option<Arg> {
    let description = match flag.treatment {
        ComponentTreatment::Honoured(text) | ComponentTreatment::Checked(text) => text,
        ComponentTreatment::Ignored(_) => return None,
    };
    let argument = Arg::new(flag.name).long(flag.name).help(description);
    Some(if flag.is_switch { argument.action(ArgAction::SetTrue) } else { argument })
}

#[cfg(test)]
mod tests {
    #[test]
    fn full_command_tree_passes_clap_validation() {
        super::tree().debug_assert();
    }
}
