//! The Engram binary. It dispatches on its first argument, or on the name under which it was
//! invoked. It has no logic of its own: it reads arguments and the environment, chooses
//! implementations and connects them.

mod apiserver;
mod component;
mod controllers;
mod dev;
mod help;
mod logging;
mod manual;
mod node;
mod server;
mod system;

use std::ffi::OsString;
use std::process::ExitCode;

use ::server::version::ETCD_VERSION;
use cluster_tools::CalledAs;
use tikv_jemallocator::Jemalloc;

use crate::server::wiring;
use crate::system::dns;

/// jemalloc is the global allocator, which RocksDB uses too. Each write makes many threads allocate
/// and free small blocks, and jemalloc saves a tenth of a put's CPU time.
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
        return server::run(words, server::CalledAs::Etcd);
    }
    if named(&called, "etcdctl") {
        return cluster_tools::ctl::run(words, CalledAs::Etcdctl(ETCD_VERSION), dns::find_servers);
    }
    if named(&called, "etcdutl") {
        return cluster_tools::util::run(words, CalledAs::Etcdutl(ETCD_VERSION), wiring::STATES);
    }
    if named(&called, "kube-apiserver") {
        return apiserver::run(words);
    }
    if named(&called, "kube-controller-manager") {
        return controllers::run(words, controllers::CalledAs::ControllerManager);
    }
    let Some(word) = words.next() else { return help::print() };
    match word.to_str().unwrap_or_default() {
        "dev" => dev::run(words),
        "server" => server::run(words, server::CalledAs::Engram),
        "apiserver" => apiserver::run(words),
        "controllers" => controllers::run(words, controllers::CalledAs::Engram),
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

/// Returns whether the program was invoked under this name, ignoring its directory.
fn named(called: &OsString, name: &str) -> bool {
    std::path::Path::new(called).file_name().is_some_and(|file| file == name)
}
