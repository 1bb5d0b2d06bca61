//! The one binary of Engram: looks at the first word (or at its own name) and hands over.
//! No behaviour of its own: it reads arguments and environment, picks implementations and wires.

mod admission_flags;
mod apiserver_command;
mod apiserver_flags;
mod audit_flags;
mod authorization_modes;
mod autoscaler_flags;
mod cluster_flags;
mod component;
mod component_flags;
mod controllers_command;
mod controllers_health;
mod data_dir;
mod dev;
mod dns;
mod file_limit;
mod founding;
mod front_proxy_flags;
mod help;
mod kubelet_flags;
mod log_file;
mod logging;
mod machine;
mod manual;
mod node;
mod node_flags;
mod notify;
mod peers;
mod server_command;
mod signals;
mod signing_flags;
mod start_line;
mod start_lines;
mod store_access;
mod take_over;
mod token_flags;
mod wiring;

use std::ffi::OsString;
use std::process::ExitCode;

use cluster_tools::CalledAs;
use server::version::ETCD_VERSION;
use tikv_jemallocator::Jemalloc;

/// Also RocksDB's. Many threads take and give back small pieces with each write: it spares a tenth
/// of a put's processor time.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    let code = run_command();
    store_rocks::prepare_exit();
    code
}

fn run_command() -> ExitCode {
    let mut words = std::env::args_os();
    let called = words.next().unwrap_or_default();
    if named(&called, "etcd") {
        return server_command::run(words, server_command::CalledAs::Etcd);
    }
    if named(&called, "etcdctl") {
        return cluster_tools::ctl::run(words, CalledAs::Etcdctl(ETCD_VERSION), dns::find_servers);
    }
    if named(&called, "etcdutl") {
        return cluster_tools::util::run(words, CalledAs::Etcdutl(ETCD_VERSION), wiring::STATES);
    }
    if named(&called, "kube-apiserver") {
        return apiserver_command::run(words);
    }
    if named(&called, "kube-controller-manager") {
        return controllers_command::run(words, controllers_command::CalledAs::ControllerManager);
    }
    let Some(word) = words.next() else { return help::print() };
    match word.to_str().unwrap_or_default() {
        "dev" => dev::run(words),
        "server" => server_command::run(words, server_command::CalledAs::Engram),
        "apiserver" => apiserver_command::run(words),
        "controllers" => controllers_command::run(words, controllers_command::CalledAs::Engram),
        "node" => node::run(words),
        "ctl" => cluster_tools::ctl::run(words, CalledAs::Engram, dns::find_servers),
        "util" => cluster_tools::util::run(words, CalledAs::Engram, wiring::STATES),
        "bench" => cluster_tools::bench::run(words),
        "completions" => manual::completions(words),
        "man" => manual::man(words),
        "version" | "--version" | "-V" => help::print_version(),
        "help" | "--help" | "-h" => help::print(),
        other => help::unknown(other),
    }
}

/// Whether the program was called by this name, whatever its folder.
fn named(called: &OsString, name: &str) -> bool {
    std::path::Path::new(called).file_name().is_some_and(|file| file == name)
}
