//! Finds and runs the external programs that a node needs, and reports any that are missing.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::flags::HostFlags;
use super::versions;

/// The required programs, each with the Debian package that provides it.
const PACKAGES: [(&str, &str); 11] = [
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("runc", "runc"),
    ("iptables-restore", "iptables"),
    ("conntrack", "conntrack"),
    ("ip", "iproute2"),
    ("catatonit", "catatonit"),
    ("setpriv", "util-linux"),
    ("mount", "mount"),
    ("umount", "mount"),
    ("tar", "tar"),
];
/// The required programs that Debian does not package, each with the release to install.
const RELEASES: [(&str, &str); 3] =
    [("kubelet", "kubelet 1.37"), ("kube-proxy", "kube-proxy 1.37"), ("coredns", "coredns")];
/// The directory of the package engram-node, relative to that of this binary.
const PACKAGE_FOLDER: &str = "../lib/engram/node";
const CAP_SYS_ADMIN: u32 = 21;

/// Checks that the machine has everything needed to run containers. *Errors*: one line that lists
/// everything that is missing.
pub(super) fn check(flags: &HostFlags) -> Result<()> {
    let missing = |table: &[(&str, &'static str)]| -> Vec<&'static str> {
        table.iter().filter(|(program, _)| find(program).is_none()).map(|entry| entry.1).collect()
    };
    let (mut packages, releases) = (missing(&PACKAGES), missing(&RELEASES));
    packages.dedup();
    packages
        .extend(list_plugin_folders().next().is_none().then_some("containernetworking-plugins"));
    if flags.uses_nftables() {
        packages.retain(|package| *package != "iptables");
        packages.extend(missing(&[("nft", "nftables")]));
    }
    if flags.uses_ipvs() {
        packages.extend(missing(&[("ipset", "ipset")]));
    }
    let mut steps = Vec::new();
    if !packages.is_empty() {
        steps.push(format!("run `apt-get install {}`", packages.join(" ")));
    }
    if !releases.is_empty() {
        let names = releases.join(", ");
        steps.push(format!("install the package engram-node, or put {names} on the PATH"));
    }
    steps.extend(versions::list_replacements());
    if let (Some(folder), None) = (list_plugin_folders().next(), network_plugins()) {
        steps.push(format!("install CNI plugins 1.0 or newer in place of those in {folder}"));
    }
    if flags.uses_ipvs() && !Path::new("/proc/net/ip_vs").exists() {
        steps.push("load IPVS with `modprobe ip_vs`, or use --proxy-mode iptables".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        steps.push("start this command as root".to_owned());
    } else if has_capability(CAP_SYS_ADMIN) == Some(false) {
        steps.push(
            "grant it all capabilities, as engram-node does for the packaged units".to_owned(),
        );
    }
    ensure!(steps.is_empty(), "this machine cannot run containers yet: {}", steps.join("; "));
    Ok(())
}

fn has_capability(number: u32) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
    Some(u64::from_str_radix(mask.trim(), 16).ok()? & (1 << number) != 0)
}

/// Returns the `PATH` for the node's programs. The packaged programs come first, because
/// Kubernetes' packages may have installed other versions.
pub(super) fn search_path() -> OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let packaged =
        std::env::current_exe().and_then(|it| it.with_file_name(PACKAGE_FOLDER).canonicalize());
    std::env::join_paths(packaged.into_iter().chain(std::env::split_paths(&path))).unwrap_or(path)
}

pub(super) fn find(program: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(&search_path()).map(|it| it.join(program)).find(is_program)
}

/// Returns the first directory that contains CNI plugins of a supported version.
pub(super) fn network_plugins() -> Option<&'static str> {
    list_plugin_folders().find(|folder| versions::supports_cni_1(&Path::new(folder).join("bridge")))
}

fn list_plugin_folders() -> impl Iterator<Item = &'static str> {
    let plugins = ["bridge", "host-local", "loopback", "portmap"];
    ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"]
        .into_iter()
        .filter(move |folder| plugins.iter().all(|plugin| Path::new(folder).join(plugin).exists()))
}

/// Runs a command line that is split at spaces, without quoting, and returns its output.
pub(super) async fn run_line(line: &str) -> Result<String> {
    run(&line.split(' ').collect::<Vec<_>>(), "").await
}

/// Runs a program to completion, and returns its output. *Errors*: the program's own error message.
pub(super) async fn run(args: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(args[0]);
    command.args(&args[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.env("PATH", search_path()).process_group(0).kill_on_drop(true).spawn();
    let mut child = child.with_context(|| format!("cannot run {}", args[0]))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A write error is ignored, because a program that does not read its input reports the
        // reason itself.
        drop(stdin.write_all(input.as_bytes()).await);
    }
    let output = child.wait_with_output().await?;
    let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    let message = message.trim_start_matches(&format!("{}: ", args[0]));
    ensure!(output.status.success(), "{}: {message}", args[0]);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
