//! The keys of a cluster, and everything that is derived from them.
//!
//! `keyring` holds the keys, which are the same on all servers. `issue` derives a server's
//! certificates from them, and `paths` passes those to the parts of the server. A rotation takes
//! the keyring through its `stages`.
//!
//! Invariant: no key is ever written to the store or to a log.

mod ca;
mod issue;
mod keyring;
mod paths;
mod stages;

pub(crate) use ca::{CLIENT_AUTH, CaName};
pub(crate) use issue::{
    ADMIN_USER, CERTIFICATE_LIFETIME_MIN, CONTROLLERS_USER, KUBELET_CLIENT_USER, ServerNames,
    discard_privileged_kubelet_client, write_if_changed, write_pki,
};
pub(crate) use keyring::Keyring;
pub(crate) use paths::PkiPaths;
pub(crate) use stages::{RotationStage, RotationTarget};
