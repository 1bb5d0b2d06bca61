//! Runs commands and servers for a test, which reads their output from pipes. Failures panic.
//!
//! Invariant: a process is killed when its handle is dropped.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::pause::{TIMEOUT, in_time};

/// A running server.
#[derive(Debug)]
pub struct Server {
    /// The server's process.
    pub child: Child,
    /// The port on which clients reach the server.
    pub port: u16,
}

impl Server {
    /// Returns the process once it has written a text to its standard error.
    pub async fn once_logged(mut child: Child, port: u16, wanted: &str) -> Self {
        let stderr = child.stderr.take().expect("piped");
        read_until(stderr, wanted).await;
        Self { child, port }
    }

    /// Sends a signal; does not wait.
    pub fn signal(&self, signal: Signal) {
        let id = self.child.id().expect("it runs");
        let pid = Pid::from_raw(i32::try_from(id).expect("a pid")).expect("a pid");
        kill_process(pid, signal).expect("it can be signalled");
    }

    /// Sends a signal and waits for the process to exit. Returns the exit status and the time that
    /// it took.
    pub async fn stop(&mut self, signal: Signal) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.signal(signal);
        (self.wait_for_exit().await, began.elapsed())
    }

    /// Kills the process without a graceful shutdown.
    pub async fn kill(&mut self) {
        self.child.kill().await.expect("it can be killed");
    }

    /// Waits until the process exits.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        in_time("the process exits", self.child.wait()).await.expect("it can be waited for")
    }

    /// Reads a file in the process's folder of `/proc`.
    #[must_use]
    pub fn read_proc(&self, file: &str) -> String {
        let pid = self.child.id().expect("it runs");
        std::fs::read_to_string(format!("/proc/{pid}/{file}")).expect("procfs")
    }

    /// Returns the number that follows a label such as `RssAnon:` in a file of [`Self::read_proc`].
    #[must_use]
    pub fn read_proc_number(&self, file: &str, label: &str) -> u64 {
        let text = self.read_proc(file);
        let number = text.split_whitespace().skip_while(|word| *word != label).nth(1);
        number.expect(label).parse().expect("a number")
    }

    /// Returns the largest resident memory that the process has had.
    #[must_use]
    pub fn peak_memory_mib(&self) -> u64 {
        self.read_proc_number("status", "VmHWM:") / 1024
    }
}

/// Returns a command with an empty environment and piped output.
#[must_use]
pub fn command(program: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(args)
        .env_clear()
        // This variable switches a fault on in a build with planted bugs.
        .envs(std::env::var_os("ENGRAM_PLANTED").map(|bug| ("ENGRAM_PLANTED", bug)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Runs a command to completion, and returns its exit code, standard output and standard error.
pub async fn run_to_end(command: &mut Command) -> (i32, String, String) {
    let claim = format!("{:?} exits", command.as_std());
    let output = in_time(&claim, command.output()).await.expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

/// Runs a command to completion, and returns its exit code and all its output.
pub async fn run_combined(command: &mut Command) -> (i32, String) {
    let (code, out, error) = run_to_end(command).await;
    (code, out + &error)
}

/// Reads lines up to and including the first that contains `wanted`. Later output is read and
/// discarded.
pub async fn read_until(
    stream: impl tokio::io::AsyncRead + Unpin + Send + 'static,
    wanted: &str,
) -> String {
    let mut lines = BufReader::new(stream).lines();
    let mut text = String::new();
    let read = async {
        while let Some(line) = lines.next_line().await.expect("text") {
            text.push_str(&line);
            text.push('\n');
            if line.contains(wanted) {
                return;
            }
        }
        panic!("it ended without {wanted:?}:\n{text}");
    };
    let found = tokio::time::timeout(TIMEOUT, read).await;
    assert!(found.is_ok(), "no {wanted:?} in time:\n{text}");
    let mut rest = lines.into_inner();
    // The rest is unused; reading it keeps the writer from blocking.
    tokio::spawn(async move { tokio::io::copy(&mut rest, &mut tokio::io::sink()).await });
    text
}
