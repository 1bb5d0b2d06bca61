//! Manages the node's containerd through `ctr`: loads images and stops all containers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use credentials::digest::sha256_hex;
use rustix::process::Signal;
use serde_json::json;
use system::{RUN_FOLDER, help};
use tokio::net::UnixStream;

use super::files::{OWNER_FILE, entries};
use super::host::{NodeHost, write_private};
use super::programs;
use super::supervisor::send_signal;
use super::versions::Version;

pub(super) const SOCKET: &str = "/run/engram/containerd.sock";
/// The pause image, whose process holds the namespaces of a pod.
pub(super) const PAUSE_IMAGE: &str = "localhost/engram-pause:1";
/// The signals that stop containers when the node stops, each with the time to wait after it.
const SIGNALS: [(Signal, Duration); 2] =
    [(Signal::TERM, Duration::from_secs(10)), (Signal::KILL, Duration::from_secs(30))];
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The file system type that `statfs` reports for overlayfs (`OVERLAYFS_SUPER_MAGIC`).
const OVERLAYFS_MAGIC: i128 = 0x794c_7630;

async fn ctr(args: &[&str]) -> Result<String> {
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
            "no node is running on this machine: start `engram dev --containers` or `engram node`"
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
    Ok(report)
}

async fn import(archive: &str, data_dir: &str) -> Result<String> {
    let mut args = vec!["images", "import", "--snapshotter", snapshotter(data_dir)];
    // Compat: ctr 2 would use the transfer service, which cannot unpack for the native snapshotter.
    if Version::query("ctr").await.is_none_or(|version| version >= Version(2, 0)) {
        args.push("--local");
    }
    args.push(archive);
    ctr(&args).await
}

/// Builds the pause image if it is missing, from the machine's statically linked catatonit, so that
/// no registry is needed. The kubelet removes the image when the disk is full.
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

/// Stops all containers. containerd then removes their mounts and their shims.
pub(super) async fn stop_all() -> Result<()> {
    for (signal, grace_period) in SIGNALS {
        let (deadline, mut signalled) = (Instant::now() + grace_period, Vec::new());
        while Instant::now() < deadline {
            let table = ctr(&["tasks", "list"]).await?;
            if table.lines().count() <= 1 {
                return Ok(());
            }
            for pid in list_running(&table) {
                if !signalled.contains(&pid) {
                    send_signal(pid, signal);
                    signalled.push(pid);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    bail!("some containers did not stop")
}

/// Asks the running containers to exit, after which the kubelet creates their pods again.
pub(super) async fn restart_all() -> Result<()> {
    list_running(&ctr(&["tasks", "list"]).await?).for_each(|pid| send_signal(pid, Signal::TERM));
    Ok(())
}

/// Returns the process IDs in the output of `ctr tasks list`.
fn list_running(table: &str) -> impl Iterator<Item = u32> {
    let rows = table.lines().filter(|row| !row.contains("STOPPED"));
    rows.filter_map(|row| row.split_whitespace().nth(1)?.parse().ok())
}

/// Returns the containerd snapshotter for storing image layers. Overlay mounts cannot be nested, so
/// on overlayfs the layers are copied instead.
pub(super) fn snapshotter(data_dir: &str) -> &'static str {
    match rustix::fs::statfs(data_dir).is_ok_and(|it| i128::from(it.f_type) == OVERLAYFS_MAGIC) {
        true => "native",
        false => "overlayfs",
    }
}
