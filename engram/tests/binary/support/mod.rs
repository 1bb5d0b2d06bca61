//! The helpers that all tests import: the rig, and fixtures that run the binary on it.

mod api;
mod kubectl;
mod shell;
mod store;

use std::path::Path;

pub(crate) use rig::certificates::{Ca, CertificateSpec, Files};
pub(crate) use rig::link::{Direction, Link, LinkAction, LinkSpeed};
pub(crate) use rig::member::{MemberSpec, READY, form_cluster, loopback_url};
pub(crate) use rig::pause::{
    Backoff, TIMEOUT, eventually, in_time, pause, retry, wait_for_log_line, wait_until,
};
pub(crate) use rig::server::{Server, command, run_combined, run_to_end};
pub(crate) use rig::sockets::*;
use tempfile::TempDir;

pub(crate) use self::api::*;
pub(crate) use self::kubectl::*;
pub(crate) use self::shell::*;
pub(crate) use self::store::*;

/// Returns a free client port for which the ports at +1, +100, +101, +200 and +201 are free too,
/// and +300 for the Kubernetes API.
pub(crate) fn free_ports() -> u16 {
    rig::free_port_with(&[1, 100, 101, 200, 201, 300]).expect("free ports")
}

/// Waits for the effect of an event. After 30 seconds, a controller's periodic recheck could have
/// the same effect, and hide that the event was missed.
pub(crate) async fn before_recheck<T>(wait: impl Future<Output = T>) -> T {
    let limit = std::time::Duration::from_secs(30);
    tokio::time::timeout(limit, wait).await.expect("the effect comes before a periodic recheck")
}

pub(crate) fn engram() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_engram"))
}

/// Runs `engram` to completion, and returns its exit code, standard output and standard error.
pub(crate) async fn run(args: &[&str]) -> (i32, String, String) {
    run_to_end(&mut command(engram(), args)).await
}

/// Does the same as [`run`] for a line that is split at white space.
pub(crate) async fn run_line(line: &str) -> (i32, String, String) {
    run(&Vec::from_iter(line.split_whitespace())).await
}

/// Starts `engram dev` in a new folder, and returns both with the administrator's kubectl.
pub(crate) async fn dev_cluster(flags: &[&str]) -> (TempDir, Server, Kubectl) {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, _) = start_dev(folder.path(), free_ports(), flags).await;
    let kubeconfig = folder.path().join("kubeconfig");
    if !flags.contains(&"--no-kubernetes") {
        // Pods and tokens need this account, which a controller creates after the ready message.
        let account = "/api/v1/namespaces/default/serviceaccounts/default";
        wait_until_served(&dev, &kubeconfig, account).await;
    }
    (folder, dev, Kubectl::new(&kubeconfig))
}

/// Starts `engram dev`, and returns it with its ready message after checking that all
/// components are running.
pub(crate) async fn start_dev(data_dir: &Path, port: u16, more: &[&str]) -> (Server, String) {
    let (dev, text) = start_dev_allowing_failures(data_dir, port, more).await;
    assert!(!text.contains("not served"), "{text}");
    // On a busy machine, the message can come before the API server has created its namespaces.
    if text.contains("not ready yet") {
        wait_until_served(&dev, &data_dir.join("kubeconfig"), "/readyz").await;
    }
    (dev, text)
}

/// Waits until the API server of `engram dev` returns 200 for a path.
async fn wait_until_served(dev: &Server, kubeconfig: &Path, path: &str) {
    let connect = || api::Client::from_kubeconfig(dev.port + 300, kubeconfig);
    wait_until(path, async || connect().await.get(path).await.0 == 200).await;
}

/// Starts `engram dev` and returns it with its ready message, even if some components failed to
/// start.
pub(crate) async fn start_dev_allowing_failures(
    data_dir: &Path,
    port: u16,
    more: &[&str],
) -> (Server, String) {
    let (data_dir, client_port) = (data_dir.display().to_string(), port.to_string());
    let kube_port = (port + 300).to_string();
    let mut args = vec!["dev", "--data-dir", &data_dir, "--client-port", &client_port];
    args.extend(["--kube-port", &kube_port]);
    args.extend_from_slice(more);
    let mut child = command(engram(), &args).spawn().expect("it starts");
    let stdout = child.stdout.take().expect("piped");
    let text = rig::server::read_until(stdout, "  engram ctl").await;
    (Server { child, port }, text)
}
