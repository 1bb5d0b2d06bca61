//! Runs command lines of the binary in a temporary folder.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::cluster::rig::wait_until;
use crate::support::{Process, command, engram};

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
        let output = self.command(line).output().await.expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    pub(crate) async fn ok(&self, line: &str) -> String {
        let (is_ok, text) = self.run(line).await;
        assert!(is_ok, "{line}:\n{text}");
        text
    }

    pub(crate) async fn fails(&self, line: &str, message: &str) {
        let (is_ok, text) = self.run(line).await;
        assert!(!is_ok && text.contains(message), "{line}: no {message:?} in:\n{text}");
    }

    pub(crate) async fn until(&self, line: &str, wanted: &str) {
        wait_until(wanted, async || self.run(line).await.1.contains(wanted)).await;
    }

    /// Starts the member `nAT` of a cluster with these client ports.
    pub(crate) async fn member(&self, ports: &[u16], at: usize, flags: &str) -> Process {
        let (client, peer) = (format!("http://127.0.0.1:{}", ports[at]), ports[at] + 1);
        let line = format!(
            "server {} --listen-client-urls={client} --advertise-client-urls={client} \
             --listen-peer-urls=http://127.0.0.1:{peer} {flags}",
            identity(ports, at)
        );
        Process::once_logged(
            self.command(&line).spawn().expect("it starts"),
            ports[at],
            "ready to serve",
        )
        .await
    }
}

pub(crate) fn identity(ports: &[u16], at: usize) -> String {
    let url = |at: usize| format!("http://127.0.0.1:{}", ports[at] + 1);
    let cluster = Vec::from_iter((0..ports.len()).map(|at| format!("n{at}={}", url(at)))).join(",");
    format!("--name=n{at} --initial-cluster={cluster} --initial-advertise-peer-urls={}", url(at))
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
