//! Mounts the kubelet's directory at `/var/lib/kubelet`, where CSI drivers expect it.
//!
//! Invariants: the files always stay in the node's data directory; the files of another kubelet are
//! never covered, used or removed.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use system::help;

use super::files::entries;
use super::host::NodeHost;
use super::programs;

const STANDARD_PATH: &str = "/var/lib/kubelet";
/// The empty file that marks a directory as one to mount. A node without it keeps its path, because
/// its pods and CSI drivers refer to that path.
const MARKER: &str = "kubelet/.standard-path";
/// The names that do not indicate another kubelet. Every kubelet creates the first at the standard
/// path, whatever its directory is, and Kubernetes' package installs the second.
const HARMLESS_NAMES: [&str; 2] = ["device-plugins", ".kubelet-keep"];

/// Mounts the directory if the node may use the standard path.
pub(super) async fn mount(host: &NodeHost) -> Result<()> {
    let own = host.path("kubelet");
    let keeps_path = Path::new(&own).join("pods").exists() && !is_marked(host);
    if keeps_path || is_mounted(host) || host.flags.find_kubelet_arg("--root-dir").is_some() {
        return Ok(());
    }
    if let Some(file) = find_foreign_file() {
        help::print_error(&format!(
            "{} may belong to another kubelet, so this node uses {own}: give CSI drivers that path",
            file.display()
        ));
        return Ok(());
    }
    // A killed node has left its mount, and its data directory has been deleted since.
    if fs::metadata(STANDARD_PATH).is_ok_and(|folder| folder.nlink() == 0) {
        programs::run(&["umount", "--lazy", STANDARD_PATH], "").await?;
    }
    host.write(MARKER, "")?;
    fs::set_permissions(&own, fs::Permissions::from_mode(0o750))?;
    fs::create_dir_all(STANDARD_PATH).with_context(|| format!("cannot create {STANDARD_PATH}"))?;
    // Order: the mount becomes private before it becomes shared. Otherwise each volume would also
    // appear in the data directory, and the kubelet does not detach a device with further mounts.
    let args = ["mount", "--bind", "--make-private", "--make-shared", &own, STANDARD_PATH];
    programs::run(&args, "").await.map(drop)
}

/// Returns the path that the kubelet must use.
pub(super) fn path(host: &NodeHost) -> String {
    if is_mounted(host) { STANDARD_PATH.to_owned() } else { host.path("kubelet") }
}

/// Detaches the directory from the standard path, together with the volumes in it.
pub(super) async fn unmount(host: &NodeHost) -> Result<()> {
    if is_mounted(host) {
        programs::run(&["umount", "--lazy", STANDARD_PATH], "").await?;
    }
    Ok(())
}

fn is_marked(host: &NodeHost) -> bool {
    Path::new(&host.path(MARKER)).exists()
}

fn is_mounted(host: &NodeHost) -> bool {
    match (fs::metadata(host.path("kubelet")), fs::symlink_metadata(STANDARD_PATH)) {
        (Ok(own), Ok(standard)) => {
            is_marked(host) && (own.dev(), own.ino()) == (standard.dev(), standard.ino())
        }
        _ => false,
    }
}

fn find_foreign_file() -> Option<PathBuf> {
    if !fs::symlink_metadata(STANDARD_PATH).ok()?.is_dir() {
        return Some(STANDARD_PATH.into());
    }
    let is_harmless = |file: &PathBuf| HARMLESS_NAMES.iter().any(|name| file.ends_with(name));
    entries(Path::new(STANDARD_PATH)).into_iter().find(|file| !is_harmless(file))
}
