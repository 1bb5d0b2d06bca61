//! The one binary of Engram: looks at the first word (or at its own name) and hands over.
//! No behaviour of its own: it reads arguments and environment, picks implementations and wires.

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

/// Whether the program was called by this name, whatever its folder.
fn named(called: &OsString, name: &str) -> bool {
    std::path::Path::new(called).file_name().is_some_and(|file| file == name)
}
