//! Runs command lines of the binary in a temporary folder.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Backoff, MemberSpec, READY, Server, command, engram, long_timeouts, run_combined};

pub(crate) const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test-secret")];

/// A folder in which commands run. Their lines are split at white space.
pub(crate) struct Shell(pub(crate) TempDir);

impl Shell {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn command(&self, line: &str) -> tokio::process::Command {
        let mut command = command(engram(), &Vec::from_iter(line.split_whitespace()));
        command.current_dir(&self.0).envs(CREDENTIALS).env("KUBECONFIG", "dev/kubeconfig");
        command
    }

    /// Runs `engram LINE`, and returns whether it succeeded, and its output.
    pub(crate) async fn run(&self, line: &str) -> (bool, String) {
        let (code, text) = run_combined(&mut self.command(line)).await;
        (code == 0, text)
    }

    pub(crate) async fn ok(&self, line: &str) -> String {
        let line = match line.strip_prefix("ctl ") {
            Some(rest) if !rest.contains("-timeout") => format!("ctl {} {rest}", long_timeouts()),
            _ => line.to_owned(),
        };
        let (is_ok, text) = self.run(&line).await;
        assert!(is_ok, "{line}:\n{text}");
        text
    }

    pub(crate) async fn fails(&self, line: &str, message: &str) {
        let (is_ok, text) = self.run(line).await;
        assert!(!is_ok && text.contains(message), "{line}: no {message:?} in:\n{text}");
    }

    pub(crate) async fn until(&self, line: &str, wanted: &str) {
        let mut backoff = Backoff::start();
        loop {
            let (_, text) = self.run(line).await;
            if text.contains(wanted) {
                return;
            }
            backoff.pause(&format!("{line}: no {wanted:?} in:\n{text}")).await;
        }
    }

    /// Starts the member `nAT` of a cluster with these client ports.
    pub(crate) async fn member(&self, ports: &[u16], at: usize, flags: &str) -> Server {
        let child = self.command(&format!("{} {flags}", member_line(ports, at))).spawn();
        Server::once_logged(child.expect("it starts"), ports[at], READY).await
    }
}

/// Describes the member `nAT`, which uses the default data directory.
fn describe(ports: &[u16], at: usize) -> MemberSpec {
    MemberSpec { data_dir: PathBuf::new(), ..MemberSpec::cluster(Path::new(""), ports).remove(at) }
}

/// Returns the command line of [`Shell::member`].
pub(crate) fn member_line(ports: &[u16], at: usize) -> String {
    format!("server {}", describe(ports, at).flags().join(" "))
}

/// Returns the flags that restore the data of [`Shell::member`].
pub(crate) fn identity(ports: &[u16], at: usize) -> String {
    describe(ports, at).restore_flags().join(" ")
}

/// Asserts that a text has lines that match the patterns, in their order.
#[track_caller]
pub(crate) fn assert_lines(text: &str, patterns: &[&str]) {
    let mut lines = text.lines();
    for pattern in patterns {
        assert!(
            lines.any(|line| rig::glob(&format!("*{pattern}*"), line)),
            "no {pattern:?} in:\n{text}"
        );
    }
}
