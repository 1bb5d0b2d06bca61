//! The Engram binary. It dispatches on its first argument, or on the name under which it was
//! invoked. It has no logic of its own: it reads arguments and the environment, chooses
//! implementations and connects them.

mod commands;
#[cfg(feature = "kubernetes")]
mod dev;
mod manual;
mod overview;
#[cfg(all(test, feature = "kubernetes"))]
mod reference;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use system::{help, logging, scratch};
use tikv_jemallocator::Jemalloc;

use commands::{COMMANDS, DROP_INS, EntryPoint};

/// jemalloc is the global allocator, which RocksDB uses too. Each write makes many threads allocate
/// and free small blocks, and jemalloc saves a tenth of a put's CPU time.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    let code = run_command();
    store_rocks::prepare_exit();
    logging::flush();
    help::exit_code(code)
}

fn run_command() -> ExitCode {
    let mut args = std::env::args_os();
    let program = PathBuf::from(args.next().unwrap_or_default());
    if program.ends_with(scratch::CLEANER_NAME) {
        return scratch::run_cleaner(args);
    }
    if let Some((name, entry)) = DROP_INS.iter().find(|(name, _)| program.ends_with(name)) {
        return start(name, *entry, args.collect());
    }
    let Some(name) = args.next() else { return overview::print() };
    if let Some(command) = COMMANDS.iter().find(|command| name == command.name) {
        return start(command.name, command.run, args.collect());
    }
    match name.to_str().unwrap_or_default() {
        "--version" | "-V" => commands::print_version(),
        "help" | "--help" | "-h" => overview::print_help(args),
        other => overview::report_unknown_command(other),
    }
}

fn start(name: &str, entry: Option<EntryPoint>, args: Vec<OsString>) -> ExitCode {
    match entry {
        Some(run) => run(args.into_iter()),
        None => overview::report_missing_command(name),
    }
}
