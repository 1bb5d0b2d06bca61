//! The table of top-level commands. The dispatch, the help, the suggestions, the completions and
//! the man pages all read it.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Arg, Args as _, Command, FromArgMatches as _};
use cluster_tools::ctl::{CtlHelpers, TopLevelCommand};
use cluster_tools::{CalledAs, bench, ctl, util};
use member::wiring::STATE_OPENERS;
use server::version::{ENGRAM_VERSION, ETCD_VERSION};
use system::dns;
use system::help::{self, OutputFlag};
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
    /// The heading below which the help lists the command.
    pub(crate) task: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: Option<EntryPoint>,
    pub(crate) flags: Option<FlagSource>,
}

#[derive(Clone, Copy)]
pub(crate) enum FlagSource {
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
        task: "Try",
        summary: "start a store and a Kubernetes API on this machine, ready in a second",
        run: kubernetes!(|args| dev::run(args, cluster::find_encryption)),
        flags: kubernetes!(Parser(dev::Options::command)),
    },
    Subcommand {
        name: "cluster",
        task: "Run",
        summary: "create and maintain a highly available cluster, with one command on each server",
        run: kubernetes!(cluster::run),
        flags: kubernetes!(Parser(cluster::command)),
    },
    Subcommand {
        name: "node",
        task: "Run",
        summary: "add this machine to a cluster as a worker that runs containers",
        run: kubernetes!(node::run),
        flags: kubernetes!(Parser(node::command)),
    },
    Subcommand {
        name: "doctor",
        task: "Inspect",
        summary: "check a cluster for problems, and print the next step for each",
        run: Some(|args| TopLevelCommand::Doctor.run(args, CTL_HELPERS)),
        flags: Some(Parser(|| TopLevelCommand::Doctor.command())),
    },
    Subcommand {
        name: "top",
        task: "Inspect",
        summary: "monitor the members live, or find the clients and keys that cause the load",
        run: Some(|args| TopLevelCommand::Top.run(args, CTL_HELPERS)),
        flags: Some(Parser(|| TopLevelCommand::Top.command())),
    },
    Subcommand {
        name: "console",
        task: "Inspect",
        summary: "serve the web console on this machine",
        run: Some(|args| TopLevelCommand::Console.run(args, CTL_HELPERS)),
        flags: Some(Parser(|| TopLevelCommand::Console.command())),
    },
    Subcommand {
        name: "backup",
        task: "Protect",
        summary: "save, list, verify and restore the backups of a cluster or a store",
        run: kubernetes!(|args| backup::run(args, CTL_HELPERS, cluster::CLUSTER_BACKUPS)),
        flags: kubernetes!(Parser(|| backup::command(cluster::CLUSTER_BACKUPS))),
    },
    Subcommand {
        name: "past",
        task: "Protect",
        summary: "show who changed a Kubernetes object, read a past state, or undelete",
        run: kubernetes!(past::run),
        flags: kubernetes!(Parser(past::PastCommand::command)),
    },
    Subcommand {
        name: "follow",
        task: "Move",
        summary: "show, switch or promote a store that follows etcd or another store",
        run: Some(|args| TopLevelCommand::Follow.run(args, CTL_HELPERS)),
        flags: Some(Parser(|| TopLevelCommand::Follow.command())),
    },
    Subcommand {
        name: "server",
        task: "Drop-ins",
        summary: "as etcd: run one member of a store, with etcd's flags and variables",
        run: Some(|args| member::run(args, member::CalledAs::Engram)),
        flags: Some(Listed(manual::add_server_flags)),
    },
    Subcommand {
        name: "apiserver",
        task: "Drop-ins",
        summary: "as kube-apiserver: serve the Kubernetes API over any etcd v3",
        run: kubernetes!(apiserver::run),
        flags: kubernetes!(Listed(|it| manual::add_component_flags(it, &apiserver::flags::TABLES))),
    },
    Subcommand {
        name: "controllers",
        task: "Drop-ins",
        summary: "as kube-controller-manager and kube-scheduler, and with simulated nodes",
        run: kubernetes!(|args| controllers::run(args, controllers::CalledAs::Engram)),
        flags: kubernetes!(Listed(|it| manual::add_component_flags(it, &controllers::TABLES))),
    },
    Subcommand {
        name: "ctl",
        task: "Drop-ins",
        summary: "as etcdctl: manage the keys, members, users and limits of a running store",
        run: Some(|args| ctl::run(args, CalledAs::Engram, CTL_HELPERS)),
        flags: Some(Parser(ctl::command)),
    },
    Subcommand {
        name: "util",
        task: "Drop-ins",
        summary: "as etcdutl: inspect, import, restore or defragment the files of a stopped store",
        run: Some(|args| util::run(args, CalledAs::Engram, STATE_OPENERS)),
        flags: Some(Parser(util::command)),
    },
    Subcommand {
        name: "bench",
        task: "Other",
        summary: "benchmark a running store",
        run: Some(bench::run),
        flags: Some(Parser(bench::command)),
    },
    Subcommand {
        name: "completions",
        task: "Other",
        summary: "print a completion script: bash, zsh or fish",
        run: Some(|args| manual::completions(args, build_tree())),
        flags: Some(Listed(manual::add_shell_argument)),
    },
    Subcommand {
        name: "man",
        task: "Other",
        summary: "print the man page, or write all pages to a directory",
        run: Some(|args| manual::man(args, build_tree())),
        flags: Some(Listed(|it| it.arg(Arg::new("DIR")))),
    },
    Subcommand {
        name: "version",
        task: "Other",
        summary: "print the versions of Engram and of the etcd API",
        run: Some(run_version),
        flags: Some(Parser(version_command)),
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
    help::print_result(&format!("engram {ENGRAM_VERSION} (etcd API {ETCD_VERSION})\n"))
}

fn version_command() -> Command {
    let command = OutputFlag::augment_args(Command::new("engram version"));
    command.about("Print the versions of Engram and of the etcd API")
}

fn run_version(args: std::vec::IntoIter<OsString>) -> ExitCode {
    // Compat: released versions ignore all arguments, such as `--short`, so none is an error.
    let is_flag = |arg: &OsString| {
        ["-o", "--output", "-h", "--help"].iter().any(|it| arg.to_string_lossy().starts_with(it))
    };
    if !args.as_slice().iter().any(is_flag) {
        return print_version();
    }
    let format = version_command()
        .try_get_matches_from(["engram version".into()].into_iter().chain(args))
        .and_then(|matches| OutputFlag::from_arg_matches(&matches))
        .inspect_err(|_| {
            help::print_error("the arguments are ignored; `engram help version` lists the flags");
        });
    if !format.is_ok_and(OutputFlag::is_json) {
        return print_version();
    }
    let versions = serde_json::json!({"version": ENGRAM_VERSION, "etcd_version": ETCD_VERSION});
    help::print_result(&format!("{versions:#}\n"))
}

/// Builds the command tree with all commands and flags of this build.
pub(crate) fn build_tree() -> Command {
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
