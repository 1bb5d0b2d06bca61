//! The Engram binary. It dispatches on its first argument, or on the name under which it was
//! invoked. It has no logic of its own: it reads arguments and the environment, chooses
//! implementations and connects them.

mod commands;
#[cfg(feature = "kubernetes")]
mod dev;
mod manual;
mod overview;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use system::logging;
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
    code
}

fn run_command() -> ExitCode {
    let mut args = std::env::args_os();
    let program = PathBuf::from(args.next().unwrap_or_default());
    if let Some((name, entry)) = DROP_INS.iter().find(|(name, _)| program.ends_with(name)) {
        return start(name, *entry, args.collect());
    }
    let find = |name: &OsString| COMMANDS.iter().find(|command| name == command.name);
    let Some(name) = args.next() else { return overview::print() };
    if let Some(command) = find(&name) {
        return start(command.name, command.run, args.collect());
    }
    match name.to_str().unwrap_or_default() {
        "--version" | "-V" => commands::print_version(),
        // Further words are dropped: after them, `--help` could be a value, and the command would
        // run.
        "help" | "--help" | "-h" => match args.next().as_ref().and_then(find) {
            Some(command) => start(command.name, command.run, vec!["--help".into()]),
            None => overview::print(),
        },
        other => overview::report_unknown_command(other),
    }
}

fn start(name: &str, entry: Option<EntryPoint>, args: Vec<OsString>) -> ExitCode {
    match entry {
        Some(run) => run(args.into_iter()),
        None => overview::report_missing_command(name),
    }
}
