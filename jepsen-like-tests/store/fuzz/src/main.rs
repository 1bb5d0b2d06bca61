//! The command line of the fuzzer, which runs every target for a while or replays one input.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use engram_fuzz::{TARGETS, drive, target};
use rig::finish;

/// Fuzz the code that parses external input.
#[derive(Debug, Parser)]
#[command(name = "engram-fuzz")]
struct FuzzArguments {
    /// How many seconds to fuzz each target.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// The random seed from which inputs are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Fuzz only this target.
    #[arg(long)]
    only: Option<String>,
    /// Replay the input in this file, such as one that crashed the target.
    #[arg(long, requires = "only")]
    input: Option<PathBuf>,
    /// Write each target's seed inputs to a subfolder of this folder, then exit.
    #[arg(long)]
    seeds: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(&FuzzArguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &FuzzArguments) -> Result<()> {
    if let Some(folder) = &arguments.seeds {
        return Ok(engram_fuzz::write_seeds(folder)?);
    }
    if let Some(path) = &arguments.input {
        let name = arguments.only.as_deref().unwrap_or_default();
        let target = target(name).with_context(|| format!("no target is called {name}"))?;
        (target.read)(&std::fs::read(path)?);
        return Ok(());
    }
    let (mut passed, mut failed) = (0, 0);
    let only = arguments.only.as_deref();
    for target in TARGETS.iter().filter(|target| only.is_none_or(|only| only == target.name)) {
        match drive(target, arguments.seed, Duration::from_secs_f64(arguments.seconds)) {
            Ok(count) => {
                println!("{}: {count} inputs", target.name);
                passed += 1;
            }
            Err(broken) => {
                let path = format!("{}.input", target.name);
                std::fs::write(&path, &broken.input)?;
                println!("{}: {}; the input is kept in {path}", target.name, broken.message);
                println!("  again:  engram-fuzz --only {} --input {path}", target.name);
                failed += 1;
            }
        }
    }
    finish("fuzz", passed, failed, &format!("engram-fuzz --seed {}", arguments.seed))
}
