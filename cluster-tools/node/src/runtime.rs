//! Configures containerd for this machine.
//!
//! Compat: the file has version 2, which containerd 1.6 reads and containerd 2 migrates. A version
//! ignores the tables of plugins that it lacks.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use server::config::decode_text;
use system::RUN_FOLDER;
use toml::{Table, Value};

use super::cgroups::CgroupDriver;
use super::containers::{PAUSE_IMAGE, SOCKET, snapshotter};
use super::files::entries;
use super::host::NodeHost;
use super::network::CNI_FOLDER;
use super::parts::BuiltInPart;
use super::{prerequisites, programs};

/// *Source*: the kubelet's own score, which is lower than that of any pod.
const OOM_SCORE: i32 = -999;
pub(super) const ADDITIONS_FOLDER: &str = "/etc/engram/containerd.d";
/// The folders into which network add-ons install their plugins and their configuration.
const STANDARD_CNI_FOLDERS: (&str, &str) = ("/opt/cni/bin", "/etc/cni/net.d");

/// Writes containerd's configuration, and returns its command line.
pub(super) async fn configure(host: &NodeHost, additions: Option<&str>) -> Result<Vec<String>> {
    // Inside a container, even root may lack the right to lower a score.
    let probe = format!("echo {OOM_SCORE} >/proc/self/oom_score_adj");
    let is_restricted = programs::run(&["/bin/sh", "-c", &probe], "").await.is_err();
    let (plugins, networks) = prepare_cni_folders(host).context("cannot copy the CNI plugins")?;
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
cni = {{ bin_dir = "{plugins}", conf_dir = "{networks}" }}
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
        uses_systemd = host.cgroup_driver == CgroupDriver::Systemd,
    );
    let text = additions.map_or(Ok(text.clone()), |folder| add_files(&text, Path::new(folder)))?;
    Ok(vec!["containerd".to_owned(), format!("--config={}", host.write("containerd.toml", &text)?)])
}

/// Returns the folders of the CNI plugins and of their configuration. Add-ons expect the standard
/// plugins beside their own, so missing plugins are copied there.
fn prepare_cni_folders(host: &NodeHost) -> Result<(&'static str, &'static str)> {
    let installed = prerequisites::network_plugins().unwrap_or_default();
    if host.runs(BuiltInPart::PodNetwork) {
        return Ok((installed, CNI_FOLDER));
    }
    let folder = Path::new(STANDARD_CNI_FOLDERS.0);
    fs::create_dir_all(folder)?;
    for plugin in entries(Path::new(installed)).iter().filter(|it| it.is_file()) {
        let copy = folder.join(plugin.file_name().unwrap_or_default());
        if copy.symlink_metadata().is_err() {
            durable::replace_with_mode(&copy, &fs::read(plugin)?, 0o755)?;
        }
    }
    Ok(STANDARD_CNI_FOLDERS)
}

/// Merges the operator's files into the configuration. Compat: with `imports`, containerd 1.x would
/// replace all settings of each plugin that a file mentions.
fn add_files(text: &str, folder: &Path) -> Result<String> {
    let own: Table = text.parse()?;
    let mut all = own.clone();
    let mut paths = entries(folder);
    paths.retain(|path| path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml")));
    paths.sort();
    for path in paths {
        let read = || anyhow::Ok(decode_text(&fs::read(&path)?)?.parse::<Table>()?);
        merge(&mut all, read().with_context(|| format!("cannot use {}", path.display()))?);
        for key in ["version", "root", "state"] {
            ensure!(all[key] == own[key], "{}: {key} must be {}", path.display(), own[key]);
        }
        let keeps_socket = all["grpc"].get("address") == own["grpc"].get("address");
        ensure!(keeps_socket, "{}: grpc.address must be {SOCKET}", path.display());
    }
    Ok(all.to_string())
}

fn merge(all: &mut Table, addition: Table) {
    for (key, value) in addition {
        match (all.get_mut(&key), value) {
            (Some(Value::Table(present)), Value::Table(table)) => merge(present, table),
            (_, value) => drop(all.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_file_keeps_the_other_settings_of_its_plugin_and_cannot_move_the_data() {
        let own =
            "version = 2\nroot = 'r'\nstate = 's'\ngrpc.address = 'a'\nplugins.cri.image = 'p'";
        let folder = tempfile::tempdir().unwrap();
        let add = |text: &str| {
            fs::write(folder.path().join("a.toml"), text).unwrap();
            add_files(own, folder.path()).map_err(|error| format!("{error:#}"))
        };
        let merged = add("\u{feff}version = 2\r\n[plugins.cri.runtimes.x]\r\ntype = 't'").unwrap();
        assert_eq!(
            merged.parse::<Table>(),
            format!("{own}\nplugins.cri.runtimes.x.type = 't'").parse()
        );
        for text in ["version = 3", "root = '/'", "grpc = 1", "[broken"] {
            assert!(add(text).unwrap_err().contains("a.toml"), "{text}");
        }
    }
}
