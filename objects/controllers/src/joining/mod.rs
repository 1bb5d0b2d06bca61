//! The API side of a machine that runs containers: tokens, trust, certificates, the other nodes.
//!
//! Compat: the protocol is kubeadm's, so any control plane will do.
//! Must not know: the programs and the network of the machine.

mod admin;
mod api;
mod credential;
mod discovery;
mod join_approver;
mod node_watch;
mod serving_approver;
mod token;

pub use admin::ClusterAdmin;
pub use api::{ClusterApi, ClusterEndpoint, JoinError};
pub use credential::CredentialFiles;
pub use discovery::discover;
pub use node_watch::{NodeSummary, NodeWatch};
pub use token::JoinToken;
