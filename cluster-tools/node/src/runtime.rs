//! Configures containerd for this machine.
//!
//! Compat: the file has version 2, which containerd 1.6 reads and containerd 2 migrates. A version
//! ignores the tables of plugins that it lacks.

use anyhow::Result;
use system::RUN_FOLDER;

use super::cgroups::CgroupDriver;
use super::containers::{PAUSE_IMAGE, SOCKET, snapshotter};
use super::host::NodeHost;
use super::network::CNI_FOLDER;
use super::{prerequisites, programs};

/// *Source*: the kubelet's own score, which is lower than that of any pod.
const OOM_SCORE: i32 = -999;

/// Writes containerd's configuration, and returns its command line.
pub(super) async fn configure(host: &NodeHost) -> Result<Vec<String>> {
    // Inside a container, even root may lack the right to lower a score.
    let probe = format!("echo {OOM_SCORE} >/proc/self/oom_score_adj");
    let is_restricted = programs::run(&["/bin/sh", "-c", &probe], "").await.is_err();
    let text = format!(
        r#"version = 2
root = "{root}"
state = "{RUN_FOLDER}/containerd"
oom_score = {oom_score}
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc = {{ address = "{SOCKET}" }}

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE_IMAGE}"
restrict_oom_score_adj = {is_restricted}
# The defaults since containerd 2.0: in its own network, a pod needs no root for port 80 or ping.
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
netns_mounts_under_state_dir = true
cni = {{ bin_dir = "{plugins}", conf_dir = "{CNI_FOLDER}" }}
registry = {{ config_path = "/etc/containerd/certs.d" }}

[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "{snapshotter}"

[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ SystemdCgroup = {uses_systemd} }}

# The transfer service of containerd 2 does not unpack images for the native snapshotter.
[plugins."io.containerd.cri.v1.images"]
use_local_image_pull = true

# The default socket belongs to the machine's own containerd.
[plugins."io.containerd.nri.v1.nri"]
socket_path = "{RUN_FOLDER}/nri/nri.sock"
"#,
        root = host.path("containerd"),
        oom_score = if is_restricted { 0 } else { OOM_SCORE },
        snapshotter = snapshotter(&host.data_dir),
        plugins = prerequisites::network_plugins().unwrap_or_default(),
        uses_systemd = host.cgroup_driver == CgroupDriver::Systemd,
    );
    Ok(vec!["containerd".to_owned(), format!("--config={}", host.write("containerd.toml", &text)?)])
}
