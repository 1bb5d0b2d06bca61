//! Chooses the cgroup driver, and removes the cgroups that pods leave behind.
//!
//! Invariant: the kubelet and containerd use the same driver.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use system::service;

use super::files::{OWNER_FILE, entries};
use super::flags::HostFlags;

const SLICE: &str = "kubepods.slice";

/// The way in which the cgroups of pods are created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CgroupDriver {
    Cgroupfs,
    Systemd,
}

impl CgroupDriver {
    /// Returns the driver that the user asked for, or that of the containers which an earlier node
    /// process has left running, or else the driver that suits the init system.
    pub(super) fn choose(data_dir: &str, flags: &HostFlags) -> Self {
        let read_running_driver = || {
            fs::metadata(OWNER_FILE).ok()?;
            let file = fs::read(format!("{data_dir}/node/kubelet.json")).ok()?;
            Self::parse(serde_json::from_slice::<Value>(&file).ok()?.get("cgroupDriver")?.as_str()?)
        };
        let default = if service::has_systemd() { Self::Systemd } else { Self::Cgroupfs };
        let wanted = flags.find_kubelet_arg("--cgroup-driver").and_then(Self::parse);
        wanted.or_else(read_running_driver).unwrap_or(default)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Cgroupfs => "cgroupfs",
            Self::Systemd => "systemd",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Cgroupfs, Self::Systemd].into_iter().find(|driver| driver.name() == name)
    }

    /// Removes the cgroups of pods, except those that still have processes.
    pub(super) async fn remove_pod_cgroups(self) {
        let root = PathBuf::from("/sys/fs/cgroup");
        let name = if self == Self::Systemd { SLICE } else { "kubepods" };
        let mut is_empty = true;
        for cgroup in entries(&root).iter().chain([&root]).map(|hierarchy| hierarchy.join(name)) {
            remove_cgroup(&cgroup);
            is_empty &= !cgroup.exists();
        }
        // Stopping the slice would kill its processes, which may be another kubelet's pods.
        if self == Self::Systemd
            && is_empty
            && let Err(error) = service::systemctl(&["stop", "--no-block", SLICE]).await
        {
            tracing::warn!(%error, "cannot stop the slice of the pods");
        }
    }
}

fn remove_cgroup(path: &Path) {
    entries(path).iter().filter(|child| child.is_dir()).for_each(|child| remove_cgroup(child));
    // The error is ignored, because the kernel does not remove a cgroup that still has processes.
    drop(fs::remove_dir(path));
}
