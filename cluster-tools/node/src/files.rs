//! The names of the files that several parts of a node use.

use std::fs;
use std::path::{Path, PathBuf};

/// The file that records the data directory of the node whose containers may be running.
pub(super) const OWNER_FILE: &str = "/run/engram/data-dir";
/// The file with the settings of the running worker, once it is ready.
pub(super) const READY_FILE: &str = "/run/engram/ready";
/// The file with the parts that the running pods use, which a restart must not change.
pub(super) const PROFILE_FILE: &str = "/run/engram/profile";
/// The links to the node's client and serving certificates, which the kubelet renews.
pub(super) const CLIENT_CERTIFICATE: &str = "pki/kubelet-client-current.pem";
pub(super) const SERVING_CERTIFICATE: &str = "pki/kubelet-server-current.pem";
/// The kubeconfig with which kube-proxy, CoreDNS and this process use the node's balancer.
pub(super) const KUBECONFIG: &str = "balancer.kubeconfig";
/// The kubeconfig for other programs, which names an API server. It also stores the cluster's CAs.
pub(super) const DIRECT_KUBECONFIG: &str = "node.kubeconfig";

pub(super) fn has_joined(data_dir: &Path) -> bool {
    data_dir.join("node").join(CLIENT_CERTIFICATE).exists()
}

/// Lists a directory, or nothing if it cannot be read.
pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
