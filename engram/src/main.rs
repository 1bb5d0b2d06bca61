//! The Engram binary. It dispatches on its first argument, or on the name under which it was
//! invoked. It has no logic of its own: it reads arguments and the environment, chooses
//! implementations and connects them.

mod dev;
mod manual;
mod overview;

use std::ffi::OsString;
use std::process::ExitCode;

use cluster_tools::CalledAs;
use cluster_tools::ctl::CtlHelpers;
use components::{apiserver, backup, controllers, past};
use member::wiring;
use server::version::ETCD_VERSION;
use system::dns;
use tikv_jemallocator::Jemalloc;

/// jemalloc is the global allocator, which RocksDB uses too. Each write makes many threads allocate
/// and free small blocks, and jemalloc saves a tenth of a put's CPU time.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

const CTL_HELPERS: CtlHelpers =
    CtlHelpers { find_servers: dns::find_servers, serve_console: server::serve_remote_console };

fn main() -> ExitCode {
    let code = run_command();
    store_rocks::prepare_exit();
    logging::flush();
    code
}

fn run_command() -> ExitCode {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    if is_invoked_as(&program, "etcd") {
        return member::run(args, member::CalledAs::Etcd);
    }
    if is_invoked_as(&program, "etcdctl") {
        return cluster_tools::ctl::run(args, CalledAs::Etcdctl(ETCD_VERSION), CTL_HELPERS);
    }
    if is_invoked_as(&program, "etcdutl") {
        return cluster_tools::util::run(
            args,
            CalledAs::Etcdutl(ETCD_VERSION),
            wiring::STATE_OPENERS,
        );
    }
    if is_invoked_as(&program, "kube-apiserver") {
        return apiserver::run(args);
    }
    if is_invoked_as(&program, "kube-controller-manager") {
        return controllers::run(args, controllers::CalledAs::ControllerManager);
    }
    if is_invoked_as(&program, "kube-scheduler") {
        return controllers::run(args, controllers::CalledAs::Scheduler);
    }
    let Some(command) = args.next() else { return overview::print() };
    match command.to_str().unwrap_or_default() {
        "dev" => dev::run(args, cluster::find_encryption),
        "cluster" => cluster::run(args),
        "server" => member::run(args, member::CalledAs::Engram),
        "apiserver" => apiserver::run(args),
        "controllers" => controllers::run(args, controllers::CalledAs::Engram),
        "node" => node::run(args),
        "backup" => backup::run(args),
        "past" => past::run(args),
        "ctl" => cluster_tools::ctl::run(args, CalledAs::Engram, CTL_HELPERS),
        "util" => cluster_tools::util::run(args, CalledAs::Engram, wiring::STATE_OPENERS),
        "bench" => cluster_tools::bench::run(args),
        "completions" => manual::completions(args),
        "man" => manual::man(args),
        "version" | "--version" | "-V" => overview::print_version(),
        "help" | "--help" | "-h" => overview::print(),
        other => overview::report_unknown_command(other),
    }
}

/// Returns whether the program was invoked under this name, ignoring its directory.
fn is_invoked_as(program: &OsString, name: &str) -> bool {
    std::path::Path::new(program).file_name().is_some_and(|file| file == name)
}
