//! Tests the backup archive, and the past of a Kubernetes cluster.

mod bucket;
mod cluster;
mod fork;
mod past;
mod store;
mod undelete;

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::cluster::rig::wait_until;
use crate::kubernetes::Kubectl;
use crate::support::{Process, command, engram, free_ports};

const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test-secret")];

/// A folder in which commands run. Their lines are split at white space.
struct Shell(TempDir);

impl Shell {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, line: &str) -> tokio::process::Command {
        let mut command = command(engram(), &Vec::from_iter(line.split_whitespace()));
        command.current_dir(&self.0).envs(CREDENTIALS).env("KUBECONFIG", "dev/kubeconfig");
        command
    }

    /// Runs `engram LINE`, and returns whether it succeeded, and its output.
    async fn run(&self, line: &str) -> (bool, String) {
        let output = self.command(line).output().await.expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    async fn ok(&self, line: &str) -> String {
        let (is_ok, text) = self.run(line).await;
        assert!(is_ok, "{line}:\n{text}");
        text
    }

    async fn fails(&self, line: &str, message: &str) {
        let (is_ok, text) = self.run(line).await;
        assert!(!is_ok && text.contains(message), "{line}: no {message:?} in:\n{text}");
    }

    async fn until(&self, line: &str, wanted: &str) {
        wait_until(wanted, async || self.run(line).await.1.contains(wanted)).await;
    }

    /// Starts the member `nAT` of a cluster with these client ports.
    async fn member(&self, ports: &[u16], at: usize, flags: &str) -> Process {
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

    /// Starts `engram dev --history`, and waits for its first snapshot.
    async fn dev(&self) -> (Process, Kubectl) {
        let (dev, _) = Process::dev(&self.path("dev"), free_ports(), &["--history"]).await;
        self.until("backup list dev/n1/archive", "TIMELINE").await;
        (dev, Kubectl::find(&self.path("dev/kubeconfig")))
    }
}

fn identity(ports: &[u16], at: usize) -> String {
    let url = |at: usize| format!("http://127.0.0.1:{}", ports[at] + 1);
    let cluster = Vec::from_iter((0..ports.len()).map(|at| format!("n{at}={}", url(at)))).join(",");
    format!("--name=n{at} --initial-cluster={cluster} --initial-advertise-peer-urls={}", url(at))
}

fn now() -> String {
    archive::format_time(archive::now_ms())
}

/// Asserts that a text has lines that match the patterns, in their order.
#[track_caller]
fn assert_lines(text: &str, patterns: &[&str]) {
    let mut lines = text.lines();
    for pattern in patterns {
        assert!(
            lines.any(|line| programs::glob(&format!("*{pattern}*"), line)),
            "no {pattern:?} in:\n{text}"
        );
    }
}

async fn apply(kubectl: &Kubectl, manifest: &str) {
    let (code, text) = kubectl.apply(manifest).await;
    assert_eq!(code, 0, "{text}");
}

/// Defines the kind Widget, and creates the Widget `w`.
async fn create_widget(kubectl: &Kubectl) {
    let definition = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
        metadata: {name: widgets.example.com}, spec: {group: example.com, scope: Namespaced,
        names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";
    apply(kubectl, definition).await;
    kubectl.ok("wait --for=condition=Established crd/widgets.example.com").await;
    apply(kubectl, "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}, size: 7}")
        .await;
}
