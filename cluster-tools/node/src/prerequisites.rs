//! Reports the programs and privileges that a machine lacks for running containers.

use std::path::Path;

use anyhow::{Result, ensure};

use super::flags::HostFlags;
use super::programs::find;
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
const RELEASES: [(&str, &str); 3] = [
    ("kubelet", concat!("kubelet 1.", values::kubernetes_minor!())),
    ("kube-proxy", concat!("kube-proxy 1.", values::kubernetes_minor!())),
    ("coredns", "coredns"),
];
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
