//! The repository's development tool, which implements the checks and tasks behind the Makefile.
//!
//! It knows the layout of the repository and the commands of its suites. It must not know what a
//! suite checks: a suite is a command whose last output line is `suite <name>: <p> passed, <f>
//! failed`.
#![expect(clippy::print_stdout, reason = "a command-line tool prints its results")]

#[cfg(test)]
mod chart;
mod examples;
mod facts;
mod machine;
mod planted;
mod stages;
mod tidy;

use std::path::PathBuf;
use std::process::ExitCode;

const USAGE: &str = "\
cargo xtask <command>

  tidy            layers, seams, limits, documents
  check           formatting, tidy, clippy, and the tests that need only the build
  test            `check`, all other Rust tests, and a sample of the suites
  long [--fresh] [--minutes=N] [PART...]
                  everything, or suites by part number or name; `long list` lists them
  release-check [PART...]
                  the suites of a release, on ENGRAM_BIN and ENGRAM_DIST
  fix             formatting, automatic lint fixes, generated files
  generate        regenerate the generated files
  facts           regenerate the Kubernetes fact files; needs Go
  wrap [FOLDER]   wrap the comments that are too wide
  readme [PAGE]   run the command blocks of the documents against bin/engram
                  (--sandbox: of the pages that start containers)
  sim [SEED]      the simulated cluster; --minutes N runs a slice of the campaign
  planted [--build] [--seeds N] [simulation | histories | BUG...]
                  plant bugs in a copy of the source, which ordinary seeds must find
  jepsen [ROUNDS] crash rounds against real members; --minutes N runs a slice of the campaign
  bench           benchmark Engram against etcd
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let rest: &[String] = arguments.get(1..).unwrap_or_default();
    let root = workspace_root();
    let outcome = match arguments.first().map(String::as_str) {
        Some("tidy") => tidy::run(&root),
        Some("check" | "verify") => stages::check(&root),
        Some("test") => stages::test(&root),
        Some("long") => stages::long(&root, rest),
        Some("release-check") => stages::release_check(&root, rest),
        Some("fix") => stages::fix(&root),
        Some("generate") => stages::generate(&root),
        Some("facts") => facts::run(&root),
        Some("wrap") => stages::wrap(&root, rest),
        Some("readme") => examples::run(&root, rest),
        Some("sim") => stages::sim(&root, rest),
        Some("planted") => planted::run(&root, &stages::target(&root), rest),
        Some("jepsen") => stages::jepsen(&root, rest),
        Some("bench") => stages::bench(&root, rest),
        _ => {
            print!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the workspace root of the clone that cargo runs xtask in. If clones share a target
/// directory, this may differ from the clone that compiled xtask.
fn workspace_root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    here.ancestors().nth(2).unwrap_or(&here).to_path_buf()
}
