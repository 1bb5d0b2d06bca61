//! The API side of joining a machine to the cluster as a node: tokens, CA discovery, certificates,
//! and information about the other nodes.
//!
//! Compat: the protocol is kubeadm's, so it works with any control plane. Must not know: the
//! machine's programs and network.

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
