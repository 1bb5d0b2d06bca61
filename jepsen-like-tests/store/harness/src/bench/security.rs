//! Sets up mutual TLS and authentication for a benchmark, in the same way for both servers.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::process::{Member, Programs, free_ports};

/// The client argument for a user who may use only the benchmark's keys.
pub(super) const AS_USER: &[&str] = &["--user=bench:secret"];
pub(super) const AS_OTHER_USER: &[&str] = &["--user=other:secret"];

/// Makes the peers use mutual TLS, and advertises a client URL with mutual TLS. The plain client
/// URL stays open for the harness.
pub(super) fn require_certificates(members: &mut [Member], folder: &Path) -> Result<()> {
    let pair = rig::x509::Pair::self_signed("certificate");
    let (key, certificate) = (folder.join("pair.pem"), folder.join("certificate.pem"));
    std::fs::write(&key, pair.certificate.clone() + &pair.key)?;
    std::fs::write(&certificate, pair.certificate)?;
    for member in members {
        let url = format!("https://127.0.0.1:{}", free_ports(1)?[0]);
        member.add_argument(format!("--listen-client-urls={},{url}", member.client_url()));
        member.add_argument(format!("--advertise-client-urls={url}"));
        for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls", "--initial-cluster"] {
            member.add_argument(format!("{flag}={}", member.flag(flag)?.replace("http", "https")));
        }
        for side in ["--", "--peer-"] {
            member.add_argument(format!("{side}cert-file={}", key.display()));
            member.add_argument(format!("{side}key-file={}", key.display()));
            member.add_argument(format!("{side}trusted-ca-file={}", certificate.display()));
            member.add_argument(format!("{side}client-cert-auth"));
        }
    }
    Ok(())
}

/// Creates the users of [`AS_USER`] and [`AS_OTHER_USER`], and enables authentication.
pub(super) fn enable_authentication(programs: &Programs, member: &Member) -> Result<()> {
    [
        "role add bench",
        "role grant-permission bench readwrite /registry/ --prefix",
        "user add bench:secret",
        "user grant-role bench bench",
        "user add other:secret",
        "user grant-role other bench",
        "user add root:secret",
        "auth enable",
    ]
    .into_iter()
    .try_for_each(|command| etcdctl(programs, member, command))
}

pub(super) fn etcdctl(programs: &Programs, member: &Member, command: &str) -> Result<()> {
    let mut etcdctl = Command::new(programs.peer("etcdctl"));
    let output =
        etcdctl.args(["--endpoints", member.client_url()]).args(command.split(' ')).output()?;
    ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
