//! Runs commands that continue until they are stopped, such as `get -w`.
//!
//! Invariant: the watches are stopped once every expected first line has arrived, both sides have
//! printed the same number of lines, and the output has paused. A timeout also stops them.
//!
//! Must not know: what they print.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::process::{Child, Command};

use super::script::ScriptLine;
use crate::pause;

/// The longest wait for a watch's first line, and for both sides to print equally many lines.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a watch must be silent for its output to count as complete.
const QUIET: Duration = Duration::from_millis(500);

/// One watch command, running on both sides.
#[derive(Debug)]
pub(super) struct WatchPair {
    /// The script line of the watch.
    pub(super) line: ScriptLine,
    sides: [RunningCommand; 2],
}

/// The result of a command on one side.
#[derive(Debug)]
pub(super) struct WatchOutput {
    /// The exit code, or `None` if the command had to be killed.
    pub(super) code: Option<i32>,
    /// The standard output.
    pub(super) stdout: Vec<u8>,
    /// The standard error.
    pub(super) stderr: Vec<u8>,
}

#[derive(Debug)]
struct RunningCommand {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl RunningCommand {
    fn start(mut command: Command, folder: &Path, number: usize) -> Result<Self> {
        let file = |kind: &str| folder.join(format!("watch-{number}.{kind}"));
        let (stdout, stderr) = (file("out"), file("err"));
        command.stdin(Stdio::null());
        command.stdout(std::fs::File::create(&stdout)?).stderr(std::fs::File::create(&stderr)?);
        let child = command.spawn().context("starting a watch")?;
        Ok(Self { child, stdout, stderr })
    }

    fn lines(&self) -> usize {
        let text = std::fs::read(&self.stdout).unwrap_or_default();
        text.iter().filter(|byte| **byte == b'\n').count()
    }

    async fn end(mut self) -> Result<WatchOutput> {
        let ended = self.child.try_wait()?;
        if ended.is_none() {
            self.child.kill().await.context("ending a watch")?;
        }
        Ok(WatchOutput {
            code: ended.and_then(|status| status.code()),
            stdout: std::fs::read(&self.stdout)?,
            stderr: std::fs::read(&self.stderr)?,
        })
    }
}

impl WatchPair {
    /// Starts a line on both sides.
    ///
    /// *Errors*: the program could not be started.
    pub(super) fn start(
        line: &ScriptLine,
        commands: [Command; 2],
        folders: [&Path; 2],
        number: usize,
    ) -> Result<Self> {
        let [upstream, engram] = commands;
        let sides = [
            RunningCommand::start(upstream, folders[0], number)?,
            RunningCommand::start(engram, folders[1], number)?,
        ];
        Ok(Self { line: line.clone(), sides })
    }

    /// Waits until both sides have printed something.
    pub(super) async fn printed(&mut self) {
        let deadline = Instant::now() + OUTPUT_TIMEOUT;
        while self.is_first_line_due() && Instant::now() < deadline {
            pause::pause(pause::POLL).await;
        }
    }

    /// Returns whether a side that is expected to print is still running and has not printed yet.
    fn is_first_line_due(&mut self) -> bool {
        let is_due = |side: &mut RunningCommand| {
            side.lines() == 0 && matches!(side.child.try_wait(), Ok(None))
        };
        !self.line.is_silent && self.sides.iter_mut().any(is_due)
    }

    fn lines(&self) -> [usize; 2] {
        [self.sides[0].lines(), self.sides[1].lines()]
    }

    /// Stops the watch on both sides and returns their output, the reference server's first.
    pub(super) async fn end(self) -> Result<[WatchOutput; 2]> {
        let [upstream, engram] = self.sides;
        Ok([upstream.end().await?, engram.end().await?])
    }
}

/// Waits until every watch has printed the same number of lines on both sides and is quiet.
pub(super) async fn settle(watches: &mut [WatchPair]) {
    let deadline = Instant::now() + OUTPUT_TIMEOUT;
    let counts = |watches: &[WatchPair]| watches.iter().map(WatchPair::lines).collect::<Vec<_>>();
    let (mut last, mut since) = (counts(watches), Instant::now());
    while Instant::now() < deadline {
        if watches.iter_mut().any(WatchPair::is_first_line_due) {
            since = Instant::now();
        }
        let same = last.iter().all(|[upstream, engram]| upstream == engram);
        if same && since.elapsed() > QUIET {
            return;
        }
        pause::pause(pause::POLL).await;
        let now = counts(watches);
        if now != last {
            (last, since) = (now, Instant::now());
        }
    }
}
