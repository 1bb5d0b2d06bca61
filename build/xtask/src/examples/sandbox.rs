//! Runs the pages that start containers, each in its own namespaces.
//!
//! Their blocks run as written, with the default ports, after sourcing
//! `jepsen-like-tests/machines/cluster/page.sh`. The working directory has links to the
//! repository's `bin`, `docs` and `jepsen-like-tests`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The line that marks a page as needing a sandbox.
pub(super) const MARK: &str = "<!-- run: sandbox -->";
/// The flag with which this program calls itself in the sandbox.
pub(super) const INSIDE: &str = "--inside-sandbox";
pub(super) const PRELUDE: &str = ". jepsen-like-tests/machines/cluster/page.sh";
/// The timeout for a block. It is long because a block may wait for a lost node or for the
/// autoscaler.
pub(super) const BLOCK_TIME_MAX: Duration = Duration::from_secs(480);

/// Runs the pages sequentially and prints the suite summary last.
pub(super) fn run(root: &Path, pages: &[(String, String)]) -> Result<bool> {
    let mut failed = 0;
    for (path, _) in pages {
        let start = Instant::now();
        let mut sandbox = Command::new(root.join("jepsen-like-tests/machines/cluster/sandbox.sh"));
        sandbox.args(["sh", "-c", r#"TMPDIR=$SANDBOX exec "$0" "$@""#]);
        sandbox.arg(std::env::current_exe()?).args(["readme", INSIDE, path]).current_dir(root);
        let passes = sandbox.status().context("starting the sandbox")?.success();
        let verdict = if passes { "ok" } else { "FAILED" };
        println!("{verdict}: {path} ({} s)", start.elapsed().as_secs());
        failed += usize::from(!passes);
    }
    println!("suite pages with containers: {} passed, {failed} failed", pages.len() - failed);
    Ok(failed == 0 && !pages.is_empty())
}

/// Returns shell code that runs `commands` on other machines of the sandbox, one after the other.
pub(super) fn run_on(machines: &str, commands: &str) -> String {
    let commands = commands.replace('\'', r"'\''");
    format!("for machine in {machines}; do on $machine bash -euo pipefail -c '{commands}'; done")
}

/// Makes a page's folder look like the repository's root.
pub(super) fn link_repository(root: &Path, folder: &Path) -> Result<()> {
    for name in ["bin", "docs", "jepsen-like-tests"] {
        std::os::unix::fs::symlink(root.join(name), folder.join(name))?;
    }
    Ok(())
}
