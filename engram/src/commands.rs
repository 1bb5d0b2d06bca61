//! The table of top-level commands. The dispatch, the help, the suggestions, the completions and
//! the man pages all read it.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Command};
use cluster_tools::ctl::CtlHelpers;
use cluster_tools::{CalledAs, bench, ctl, util};
use member::wiring::STATE_OPENERS;
use server::version::{ENGRAM_VERSION, ETCD_VERSION};
use system::{dns, help};
#[cfg(feature = "kubernetes")]
use {
    crate::dev,
    clap::CommandFactory as _,
    components::{apiserver, backup, controllers, past},
};

use crate::manual;
use FlagSource::{Listed, Parser};

/// Runs a command with the arguments that follow its name.
pub(crate) type EntryPoint = fn(std::vec::IntoIter<OsString>) -> ExitCode;

/// A top-level command. `run` and `flags` are `None` if this build lacks the command.
pub(crate) struct Subcommand {
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: Option<EntryPoint>,
    flags: Option<FlagSource>,
}

#[derive(Clone, Copy)]
enum FlagSource {
    /// The command's own parser, which also has a description.
    Parser(fn() -> Command),
    /// A function that adds the flags of a command that does not parse them with clap.
    Listed(fn(Command) -> Command),
}

/// Expands to `Some(value)`, or to `None` in a build of the store alone.
macro_rules! kubernetes {
    ($value:expr) => {
        cfg_select! {
            feature = "kubernetes" => Some($value),
            _ => None,
        }
    };
}

/// The commands, in the order of the help.
pub(crate) static COMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "dev",
        summary: "start both on this machine, ready in a second (--nodes 3 for a quorum)",
        run: kubernetes!(|args| dev::run(args, cluster::find_encryption)),
        flags: kubernetes!(Parser(dev::Options::command)),
    },
    Subcommand {
        name: "cluster",
        summary: "run a highly available cluster, with one command on each machine",
        run: kubernetes!(cluster::run),
        flags: kubernetes!(Parser(cluster::ClusterCommand::command)),
    },
    Subcommand {
        name: "server",
        summary: "run one member of a store; takes etcd's flags and ETCD_* variables",
        run: Some(|args| member::run(args, member::CalledAs::Engram)),
        flags: Some(Listed(manual::add_server_flags)),
    },
    Subcommand {
        name: "apiserver",
        summary: "serve the Kubernetes API over any etcd v3; takes kube-apiserver's flags",
        run: kubernetes!(apiserver::run),
        flags: kubernetes!(Listed(|it| manual::add_component_flags(it, &apiserver::flags::TABLES))),
    },
    Subcommand {
        name: "controllers",
        summary: "run controllers, scheduler and simulated nodes against a Kubernetes API",
        run: kubernetes!(|args| controllers::run(args, controllers::CalledAs::Engram)),
        flags: kubernetes!(Listed(|it| manual::add_component_flags(it, &controllers::TABLES))),
    },
    Subcommand {
        name: "node",
        summary: "make this machine a node that runs containers (the first: dev --containers)",
        run: kubernetes!(node::run),
        flags: kubernetes!(Parser(node::NodeCommand::command)),
    },
    Subcommand {
        name: "backup",
        summary: "list a backup archive, or restore a store to any time in it",
        run: kubernetes!(backup::run),
        flags: kubernetes!(Parser(backup::BackupCommand::command)),
    },
    Subcommand {
        name: "past",
        summary: "show who changed a Kubernetes object, read a past state, or undelete",
        run: kubernetes!(past::run),
        flags: kubernetes!(Parser(past::PastCommand::command)),
    },
    Subcommand {
        name: "ctl",
        summary: "all etcdctl commands for a running store, plus top, doctor, member replace",
        run: Some(|args| ctl::run(args, CalledAs::Engram, CTL_HELPERS)),
        flags: Some(Parser(ctl::command)),
    },
    Subcommand {
        name: "util",
        summary: "inspect the data directory of a stopped member",
        run: Some(|args| util::run(args, CalledAs::Engram, STATE_OPENERS)),
        flags: Some(Parser(util::command)),
    },
    Subcommand {
        name: "bench",
        summary: "benchmark a running store",
        run: Some(bench::run),
        flags: Some(Parser(bench::command)),
    },
    Subcommand {
        name: "completions",
        summary: "print a completion script: bash, zsh or fish",
        run: Some(|args| manual::completions(args, build_tree())),
        flags: Some(Listed(manual::add_shell_argument)),
    },
    Subcommand {
        name: "man",
        summary: "print the man page, or write all pages to a directory",
        run: Some(|args| manual::man(args, build_tree())),
        flags: Some(Listed(|it| it.arg(Arg::new("DIR")))),
    },
    Subcommand {
        name: "version",
        summary: "print the versions",
        run: Some(|_| print_version()),
        flags: Some(Listed(|it| it)),
    },
];

/// The programs that the binary replaces when it is invoked under their names.
pub(crate) static DROP_INS: &[(&str, Option<EntryPoint>)] = &[
    ("etcd", Some(|args| member::run(args, member::CalledAs::Etcd))),
    ("etcdctl", Some(|args| ctl::run(args, CalledAs::Etcdctl(ETCD_VERSION), CTL_HELPERS))),
    ("etcdutl", Some(|args| util::run(args, CalledAs::Etcdutl(ETCD_VERSION), STATE_OPENERS))),
    ("kube-apiserver", kubernetes!(apiserver::run)),
    (
        "kube-controller-manager",
        kubernetes!(|args| controllers::run(args, controllers::CalledAs::ControllerManager)),
    ),
    (
        "kube-scheduler",
        kubernetes!(|args| controllers::run(args, controllers::CalledAs::Scheduler)),
    ),
];

const CTL_HELPERS: CtlHelpers = CtlHelpers {
    find_servers: dns::find_servers,
    serve_console: server::serve_remote_console,
    #[cfg(feature = "kubernetes")]
    local: Some(cluster::LOCAL_CLUSTER),
    #[cfg(not(feature = "kubernetes"))]
    local: None,
};

/// Prints Engram's version and the version of the etcd API.
pub(crate) fn print_version() -> ExitCode {
    help::print_stdout(&format!("engram {ENGRAM_VERSION} (etcd API {ETCD_VERSION})\n"))
}

/// Builds the command tree with all commands and flags of this build.
fn build_tree() -> Command {
    let describe = |&Subcommand { name, summary, flags, .. }: &Subcommand| {
        let about = format!("{}{}", summary[..1].to_uppercase(), &summary[1..]);
        Some(match flags? {
            Parser(build) => build().name(name).display_name(name),
            Listed(add_flags) => add_flags(Command::new(name).about(about)),
        })
    };
    let about = "A replicated, watchable key-value store that any etcd v3 client can use, and a \
                 Kubernetes API over it";
    Command::new("engram").about(about).subcommands(COMMANDS.iter().filter_map(describe))
}

#[cfg(test)]
mod tests {
    #[test]
    fn full_command_tree_passes_clap_validation() {
        super::build_tree().debug_assert();
    }
}
