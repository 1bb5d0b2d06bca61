//! Cleans up the mounts and cgroups that pods leave behind.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use system::RUN_FOLDER;

use super::files::entries;
use super::host::NodeHost;
use super::{containers, kubelet_folder, programs};

/// Unmounts the volumes and namespaces of pods, and removes the runtime files and cgroups of their
/// containers.
pub(super) async fn clear(host: &NodeHost) -> Result<()> {
    containers::kill_idle_shims();
    kubelet_folder::unmount(host).await?;
    for folder in [host.path("kubelet"), RUN_FOLDER.to_owned()] {
        for point in mounts_below(Path::new(&folder))?.iter().rev() {
            // Errors are ignored, because one unmount may have removed another mount too. The
            // result is checked below.
            drop(programs::run(&["umount", "--lazy", point], "").await);
        }
        ensure_unmounted(Path::new(&folder))?;
    }
    for path in entries(Path::new(RUN_FOLDER)).iter().filter(|it| !it.ends_with("node.pid")) {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
    }
    host.cgroup_driver.remove_pod_cgroups().await;
    Ok(())
}

/// Fails if anything is mounted under the directory. Order: call this before removing a directory,
/// because a mount in it may be a disk with a user's data.
pub fn ensure_unmounted(folder: &Path) -> Result<()> {
    match mounts_below(&folder.canonicalize().unwrap_or_else(|_| folder.to_owned()))?.first() {
        Some(point) => bail!("{point} is still mounted"),
        None => Ok(()),
    }
}

fn mounts_below(folder: &Path) -> Result<Vec<String>> {
    let table = fs::read("/proc/self/mountinfo")?;
    let point = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        let (source, point) = (fields.next()?, fields.next()?.replace("\\040", " "));
        // The kubelet may bind-mount its directory onto itself. A whole file system that is mounted
        // there belongs to the user, and is skipped.
        let is_disk = source == "/" && Path::new(&point) == folder;
        (Path::new(&point).starts_with(folder) && !is_disk).then_some(point)
    };
    Ok(String::from_utf8_lossy(&table).lines().filter_map(point).collect())
}
