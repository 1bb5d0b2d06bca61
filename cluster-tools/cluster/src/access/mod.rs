//! Grants, renews and ends access to a running cluster.
//!
//! `rotate` takes the keyring through its stages, and `distribution` brings each stage to all
//! servers. `kubeconfig` and `applications` issue credentials, `holders` lists who has them, and
//! `revoke` puts them on the deny-list of each server.
//!
//! Invariant: no key is ever written to the store or to a log.

mod applications;
mod distribution;
mod holders;
mod kubeconfig;
mod nodes;
mod renewal;
mod revoke;
mod rotate;
mod rotation_plan;
mod secrets;
mod store_clients;
#[cfg(test)]
mod tests;

pub(crate) use applications::{CredentialsCommand, print_environment};
pub(crate) use distribution::{CALLS, serve_call};
pub(crate) use holders::print_access;
pub(crate) use kubeconfig::KubeconfigCommand;
pub(crate) use renewal::{certificate_expiry_s, keep_renewed};
pub(crate) use revoke::RevokeCommand;
pub(crate) use rotate::RotateCommand;
pub(crate) use secrets::{SECRETS_FOLDER, encrypt_adopted_secrets};

/// Accepts a name or a prefix that is not empty and hides no character.
fn parse_plain_text(text: &str) -> anyhow::Result<String> {
    anyhow::ensure!(!text.is_empty(), "it must not be empty");
    let is_plain =
        text.trim() == text && !text.contains(|it: char| it.is_control() || it == '\u{feff}');
    anyhow::ensure!(is_plain, "{text:?} has an invisible character");
    Ok(text.to_owned())
}
