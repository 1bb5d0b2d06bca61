//! Checks the versions of a node's programs.
//!
//! Invariant: a program whose version is unknown, such as a development build, is accepted.

use std::fmt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};
use controllers::joining::ClusterApi;

use super::programs;

/// The oldest supported version of each program, with the release to install instead. The kubelet
/// and kube-proxy have had all settings that a node uses since 1.31.
const MINIMUMS: [(&str, Version, &str); 5] = [
    ("containerd", Version(1, 6), "containerd 1.6 to 2.x"),
    ("ctr", Version(1, 6), "containerd 1.6 to 2.x"),
    ("runc", Version(1, 1), "runc 1.1 or newer"),
    (
        "kubelet",
        Version(1, 31),
        concat!("the package engram-node or kubelet 1.", values::kubernetes_minor!()),
    ),
    (
        "kube-proxy",
        Version(1, 31),
        concat!("the package engram-node or kube-proxy 1.", values::kubernetes_minor!()),
    ),
];
const MAJOR_MAX: u32 = 2;
/// *Source*: Kubernetes' version skew policy.
const MINORS_BEHIND_MAX: u32 = 3;
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// A major and a minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub(super) u32, pub(super) u32);

impl Version {
    /// Asks an installed program for its version.
    pub(super) async fn query(program: &str) -> Option<Self> {
        Self::find_in(&programs::run(&[program, "--version"], "").await.ok()?)
    }

    fn find_in(text: &str) -> Option<Self> {
        let parse = |word: &str| {
            let (major, rest) = word.trim_start_matches('v').split_once('.')?;
            let minor = rest.split(|it: char| !it.is_ascii_digit()).next()?;
            Some(Self(major.parse().ok()?, minor.parse().ok()?))
        };
        text.lines().next()?.split([' ', '-']).find_map(parse).filter(|it| *it != Self(0, 0))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.0, self.1)
    }
}

/// Returns whether containerd keeps the kubelet from removing pinned images. *Source*: its release
/// notes for 1.6.25 and 1.7.10.
pub(super) async fn supports_pinning() -> bool {
    let text = programs::run(&["containerd", "--version"], "").await.unwrap_or_default();
    let Some(version) = Version::find_in(&text) else { return false };
    let rest = text.split_once(&format!("{version}.")).unwrap_or_default().1;
    let patch = rest.split(|it: char| !it.is_ascii_digit()).next().and_then(|it| it.parse().ok());
    match version {
        Version(1, 6) => patch >= Some(25),
        _ => (version, patch) >= (Version(1, 7), Some(10_u32)),
    }
}

/// Returns an instruction for each installed program that must be replaced.
pub(super) fn list_replacements() -> Vec<String> {
    let check = |(program, minimum, release): (&str, Version, &str)| {
        let path = programs::find(program)?;
        let fault = match Command::new(&path).arg("--version").output() {
            Ok(output) => {
                let version = Version::find_in(&String::from_utf8_lossy(&output.stdout))?;
                let is_supported = version >= minimum && version.0 <= MAJOR_MAX;
                (!is_supported).then(|| format!("has version {version}"))?
            }
            Err(error) => format!("does not run ({error})"),
        };
        Some(format!("install {release}, because {} {fault}", path.display()))
    };
    MINIMUMS.into_iter().filter_map(check).collect()
}

/// Returns whether a CNI plugin implements version 1.0.0 of the specification. Distributions build
/// the plugins without their release number.
pub(super) fn supports_cni_1(plugin: &Path) -> bool {
    let output = Command::new(plugin).env("CNI_COMMAND", "VERSION").output();
    output.is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains("\"1.0.0\""))
}

/// Rejects a kubelet or kube-proxy that the API server does not support, if that server responds.
pub(super) async fn check_skew(api: &ClusterApi) -> Result<()> {
    let query = async { Version::find_in(&api.0.apiserver_version().await.ok()?.git_version) };
    let Ok(Some(server)) = tokio::time::timeout(SERVER_TIMEOUT, query).await else { return Ok(()) };
    let oldest = Version(server.0, server.1.saturating_sub(MINORS_BEHIND_MAX));
    for program in ["kubelet", "kube-proxy"] {
        let version = Version::query(program).await;
        let Some(version) = version.filter(|it| !(oldest..=server).contains(it)) else { continue };
        let alternative = if version > server { ", or upgrade the servers first" } else { "" };
        bail!(
            "an API server of version {server} does not support {program} {version}: install \
             {program} {oldest} to {server}{alternative}"
        );
    }
    Ok(())
}
