//! The `engram-harness` binary. It parses its arguments, runs one subcommand and sets its exit
//! code.
//!
//! Must not know: how a suite works.

mod cli;

use std::process::ExitCode;

use clap::Parser;
use engram_harness::{bench, check};

use cli::{Command, HarnessArguments, suites};

fn main() -> ExitCode {
    let arguments = HarnessArguments::parse();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("Error: {error}");
            return ExitCode::FAILURE;
        }
    };
    let outcome = match arguments.command {
        Command::Check(arguments) => return runtime.block_on(check::run(&arguments)),
        Command::Floor { port } => runtime.block_on(bench::floor::serve(port)),
        Command::Suite(suite) => runtime.block_on(suites::run(suite)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
