//! The keys of a cluster, and everything that is derived from them.
//!
//! `keyring` holds the keys, which are the same on all servers. `issue` derives a server's
//! certificates from them, and `paths` passes those to the parts of the server. `rotate` takes the
//! keyring through its `stages`, and `distribution` brings each stage to all servers. `revoke` puts
//! a `revocation` on the `deny_list` of each server, and `access` lists the holders of credentials.
//!
//! Invariant: no key is ever written to the store or to a log.

mod access;
mod ca;
mod deny_list;
mod distribution;
mod issue;
mod keyring;
mod kubeconfig;
mod nodes;
mod paths;
mod renewal;
mod revocation;
mod revoke;
mod rotate;
mod secrets;
mod stages;
mod store_clients;

pub(crate) use access::print_access;
pub(crate) use ca::CaName;
pub(crate) use deny_list::{REVOCATIONS_CALL, ServerDenyList, follow_deny_list};
pub(crate) use distribution::{CALLS, serve_call};
pub(crate) use issue::{
    CERTIFICATE_LIFETIME_MIN, ServerNames, discard_privileged_kubelet_client, write_pki,
};
pub(crate) use keyring::Keyring;
pub(crate) use kubeconfig::KubeconfigCommand;
pub(crate) use paths::PkiPaths;
pub(crate) use renewal::{certificate_expiry_s, keep_renewed};
pub(crate) use revoke::RevokeCommand;
pub(crate) use rotate::RotateCommand;
pub(crate) use secrets::encrypt_adopted_secrets;
pub(crate) use store_clients::{CredentialsCommand, print_environment};

/// Accepts a name or a prefix that is not empty and hides no character.
fn parse_plain_text(text: &str) -> anyhow::Result<String> {
    anyhow::ensure!(!text.is_empty(), "it must not be empty");
    let is_plain =
        text.trim() == text && !text.contains(|it: char| it.is_control() || it == '\u{feff}');
    anyhow::ensure!(is_plain, "{text:?} has an invisible character");
    Ok(text.to_owned())
}

/// Returns the wall clock, in seconds of Unix time.
fn now_s() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Formats seconds of Unix time as in RFC 3339.
fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}
