//! Finds and runs the external programs that a node needs, and reports any that are missing.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::flags::HostFlags;

/// The required programs, each with the Debian package that provides it.
const PACKAGES: [(&str, &str); 10] = [
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("runc", "runc"),
    ("iptables-restore", "iptables"),
    ("conntrack", "conntrack"),
    ("ip", "iproute2"),
    ("catatonit", "catatonit"),
    ("setpriv", "util-linux"),
    ("umount", "mount"),
    ("tar", "tar"),
];
/// The required programs that Debian does not package, each with the release to install.
const RELEASES: [(&str, &str); 3] =
    [("kubelet", "kubelet 1.37"), ("kube-proxy", "kube-proxy 1.37"), ("coredns", "coredns")];

/// Checks that the machine has everything needed to run containers. *Errors*: one line that lists
/// everything that is missing.
pub(super) fn check(flags: &HostFlags) -> Result<()> {
    let missing = |table: &[(&str, &'static str)]| -> Vec<&'static str> {
        table.iter().filter(|(program, _)| find(program).is_none()).map(|entry| entry.1).collect()
    };
    let (mut packages, releases) = (missing(&PACKAGES), missing(&RELEASES));
    packages.dedup();
    packages.extend(network_plugins().is_none().then_some("containernetworking-plugins"));
    if flags.uses_ipvs() {
        packages.extend(missing(&[("ipset", "ipset")]));
    }
    let mut steps = Vec::new();
    if !packages.is_empty() {
        steps.push(format!("run `apt-get install {}`", packages.join(" ")));
    }
    if !releases.is_empty() {
        let names = releases.join(", ");
        steps.push(format!("put {names} on the PATH (from a release, or `make fetch WHAT=node`)"));
    }
    if flags.uses_ipvs() && !Path::new("/proc/net/ip_vs").exists() {
        steps.push("load IPVS with `modprobe ip_vs`, or use --proxy-mode iptables".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        steps.push("start this command as root".to_owned());
    }
    ensure!(steps.is_empty(), "this machine cannot run containers yet: {}", steps.join("; "));
    Ok(())
}

pub(super) fn find(program: &str) -> Option<PathBuf> {
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    std::env::split_paths(&std::env::var_os("PATH")?).map(|it| it.join(program)).find(is_program)
}

/// Returns the directory that contains the CNI plugins.
pub(super) fn network_plugins() -> Option<&'static str> {
    let plugins = ["bridge", "host-local", "loopback", "portmap"];
    ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"]
        .into_iter()
        .find(|folder| plugins.iter().all(|plugin| Path::new(folder).join(plugin).exists()))
}

/// Runs a command line that is split at spaces, without quoting, and returns its output.
pub(super) async fn run_line(line: &str) -> Result<String> {
    run(&line.split(' ').collect::<Vec<_>>(), "").await
}

/// Runs a program to completion, and returns its output. *Errors*: the program's own error message.
pub(super) async fn run(args: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(args[0]);
    command.args(&args[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.process_group(0).kill_on_drop(true).spawn();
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
