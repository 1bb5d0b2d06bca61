//! Finds and runs the external programs that a node needs.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The directory of the package engram-node, relative to that of this binary.
const PACKAGE_FOLDER: &str = "../lib/engram/node";

/// Returns the `PATH` for the node's programs. The packaged programs come first, because
/// Kubernetes' packages may have installed other versions.
pub(super) fn search_path() -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let packaged =
        std::env::current_exe().and_then(|it| it.with_file_name(PACKAGE_FOLDER).canonicalize());
    std::env::join_paths(packaged.into_iter().chain(std::env::split_paths(&path))).unwrap_or(path)
}

pub(super) fn find(program: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(&search_path()).map(|it| it.join(program)).find(is_program)
}

/// Runs a command line that is split at spaces, without quoting, and returns its output.
pub(super) async fn run_line(line: &str) -> Result<String> {
    run(&line.split(' ').collect::<Vec<_>>(), "").await
}

/// Runs a program to completion, and returns its output. *Errors*: the program's own error message.
pub(super) async fn run(args: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(args[0]);
    command.args(&args[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.env("PATH", search_path()).process_group(0).kill_on_drop(true).spawn();
    let mut child = child.with_context(|| format!("cannot run {}", args[0]))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A write error is ignored, because a program that does not read its input reports the
        // reason itself.
        drop(stdin.write_all(input.as_bytes()).await);
    }
    let output = child.wait_with_output().await?;
    let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    let message = message.trim_start_matches(&format!("{}: ", args[0]));
    ensure!(output.status.success(), "{}: {message}", args[0]);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
