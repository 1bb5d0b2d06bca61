//! Manages the node's containerd through `ctr`: loads and pins images, and lists containers.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use credentials::digest::sha256_hex;
use rustix::process::Signal;
use serde_json::json;
use system::{RUN_FOLDER, help};
use tokio::net::UnixStream;

use super::files::{OWNER_FILE, PROFILE_FILE, entries};
use super::host::{ClusterProfile, NodeHost, write_private};
use super::programs;
use super::supervisor::send_signal;
use super::versions::{Version, supports_pinning};

pub(super) const SOCKET: &str = "/run/engram/containerd.sock";
/// The pause image, whose process holds the namespaces of a pod.
pub(super) const PAUSE_IMAGE: &str = "localhost/engram-pause:1";
const PINNED_LABEL: &str = "io.cri-containerd.pinned=pinned";
/// The file system type that `statfs` reports for overlayfs (`OVERLAYFS_SUPER_MAGIC`).
const OVERLAYFS_MAGIC: i128 = 0x794c_7630;

pub(super) async fn ctr(args: &[&str]) -> Result<String> {
    programs::run(&[&["ctr", "--address", SOCKET, "--namespace", "k8s.io"], args].concat(), "")
        .await
}

pub(super) async fn is_listening() -> bool {
    UnixStream::connect(SOCKET).await.is_ok()
}

/// Implements `engram node load-image`. Returns a report with one line per image.
pub(super) async fn load_images(archives: &[PathBuf], wanted: Option<&Path>) -> Result<String> {
    for archive in archives {
        fs::metadata(archive).with_context(|| format!("cannot read {}", archive.display()))?;
    }
    ensure!(rustix::process::geteuid().is_root(), "only root can load images");
    let (Ok(data_dir), true) = (fs::read_to_string(OWNER_FILE), is_listening().await) else {
        bail!(
            "no node is running on this machine: start `engram dev --containers` or `engram node run`"
        );
    };
    ensure!(
        wanted.is_none_or(|it| it.canonicalize().is_ok_and(|it| it == Path::new(&data_dir))),
        "the node of this machine has another data directory: {data_dir}"
    );
    let mut report = String::new();
    for archive in archives {
        let path = std::path::absolute(archive)?.display().to_string();
        let output = import(&path, &data_dir).await;
        let output =
            output.with_context(|| format!("cannot load {path} as a tar file of images"))?;
        ensure!(!output.trim().is_empty(), "{path} holds no image that has a name");
        for line in output.lines() {
            report += &match line.strip_prefix("unpacking ").and_then(|it| it.split(' ').next()) {
                Some(name) => format!("loaded {name}\n"),
                None => format!("{line}\n"),
            };
        }
    }
    let profile = serde_json::from_slice(&fs::read(PROFILE_FILE).unwrap_or_default());
    if profile.is_ok_and(|it: ClusterProfile| it.has_servers) && !supports_pinning().await {
        help::print_error(
            "this containerd ignores pins, so a full disk can remove loaded images; keep their \
             files, or install containerd 1.6.25, 1.7.10 or newer",
        );
    }
    Ok(report)
}

async fn import(archive: &str, data_dir: &str) -> Result<String> {
    let mut args = vec!["images", "import", "--snapshotter", snapshotter(data_dir)];
    // Compat: ctr 2 would use the transfer service, which cannot unpack for the native snapshotter.
    if Version::query("ctr").await.is_none_or(|version| version >= Version(2, 0)) {
        args.push("--local");
    }
    args.push(archive);
    let output = ctr(&args).await?;
    pin_loaded_images(&Vec::from_iter(output.split_whitespace())).await.map(|()| output)
}

/// Protects the images that cannot be pulled again from the kubelet, and those that are `named`.
pub(super) async fn pin_loaded_images(named: &[&str]) -> Result<()> {
    for name in select_unpinned(&ctr(&["images", "list"]).await?, named) {
        let labelled = ctr(&["images", "label", name, PINNED_LABEL]).await;
        labelled.with_context(|| format!("cannot pin the image {name}"))?;
    }
    Ok(())
}

/// Selects names from the output of `ctr images list`. Only a pull adds a name with a digest.
fn select_unpinned<'a>(table: &'a str, named: &[&str]) -> Vec<&'a str> {
    let select = |row: &'a str| {
        let mut cells = row.split_whitespace();
        let name = cells.next()?;
        let is_pulled = table.contains(&format!("@{} ", cells.nth(1)?));
        // A pin on an image's ID would remain when a newer image takes its name.
        (!name.starts_with("sha256:") && (!is_pulled || named.contains(&name))).then_some(name)
    };
    table.lines().skip(1).filter(|row| !row.contains(PINNED_LABEL)).filter_map(select).collect()
}

/// Builds the pause image if it is missing, from the machine's statically linked catatonit, so that
/// no registry is needed. Without pins, the kubelet removes the image when the disk is full.
pub(super) async fn ensure_pause_image(host: &NodeHost) -> Result<()> {
    if ctr(&["images", "list", "--quiet"]).await?.lines().any(|name| name == PAUSE_IMAGE) {
        return Ok(());
    }
    let folder = format!("{RUN_FOLDER}/pause");
    let file = |name: &str| format!("{folder}/{name}");
    let manifest = json!([{"Config": "config", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer"]}]);
    write_private(&file("manifest.json"), &manifest.to_string())?;
    fs::copy(programs::find("catatonit").context("catatonit is missing")?, file("pause"))?;
    programs::run_line(&format!("tar -C {folder} --mtime=@1 -cf {folder}/layer pause")).await?;
    let layer = format!("sha256:{}", sha256_hex(&fs::read(file("layer"))?));
    let config = json!({
        "architecture": help::go_arch(), "os": "linux",
        "config": {"Entrypoint": ["/pause", "-P"], "User": "65535:65535"},
        "rootfs": {"type": "layers", "diff_ids": [layer]},
    });
    write_private(&file("config"), &config.to_string())?;
    let pack = format!("tar -C {folder} -cf {folder}/image manifest.json config layer");
    programs::run_line(&pack).await?;
    import(&file("image"), &host.data_dir).await.context("cannot load the pause image")?;
    Ok(fs::remove_dir_all(&folder)?)
}

/// Kills the shims of this node's containerd. Order: call this after all containers have stopped.
/// Compat: containerd 2 can leave the shim of a pod that the kubelet has not removed.
pub(super) fn kill_idle_shims() {
    // A node in a container on this machine has a socket with the same path.
    let Ok(namespace) = fs::read_link("/proc/self/ns/mnt") else { return };
    for process in entries(Path::new("/proc")) {
        let read = |name| fs::read_to_string(process.join(name)).unwrap_or_default();
        if let Some(pid) = process.file_name().and_then(|it| it.to_str()?.parse().ok())
            && read("comm") == "containerd-shim\n"
            && read("cmdline").split('\0').any(|arg| arg == SOCKET)
            && fs::read_link(process.join("ns/mnt")).is_ok_and(|it| it == namespace)
        {
            send_signal(pid, Signal::KILL);
        }
    }
}

/// Asks the running containers to exit, after which the kubelet creates their pods again.
pub(super) async fn restart_all() -> Result<()> {
    list_running(&ctr(&["tasks", "list"]).await?)
        .for_each(|(_, pid)| send_signal(pid, Signal::TERM));
    Ok(())
}

/// Returns the IDs and the processes in the output of `ctr tasks list`.
pub(super) fn list_running(table: &str) -> impl Iterator<Item = (&str, u32)> {
    let rows = table.lines().filter(|row| !row.contains("STOPPED"));
    rows.map(str::split_whitespace)
        .filter_map(|mut row| Some((row.next()?, row.next()?.parse().ok()?)))
}

/// Returns the containerd snapshotter for storing image layers. Overlay mounts cannot be nested, so
/// on overlayfs the layers are copied instead.
pub(super) fn snapshotter(data_dir: &str) -> &'static str {
    match rustix::fs::statfs(data_dir).is_ok_and(|it| i128::from(it.f_type) == OVERLAYFS_MAGIC) {
        true => "native",
        false => "overlayfs",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_images_that_were_not_pulled_are_pinned() {
        let table = format!(
            "REF TYPE DIGEST\nloaded:1 t sha256:a -\nsha256:1 t sha256:a -\npulled:1 t sha256:b -\n\
             pulled@sha256:b t sha256:b -\ndone:1 t sha256:c {PINNED_LABEL}"
        );
        assert_eq!(select_unpinned(&table, &[]), ["loaded:1"]);
        assert_eq!(select_unpinned(&table, &["pulled:1"]), ["loaded:1", "pulled:1"]);
    }
}
