//! The API side of joining a machine to the cluster as a node: tokens, CA discovery, certificates,
//! and information about the other nodes.
//!
//! Compat: the protocol is kubeadm's, so it works with any control plane. Must not know: the
//! machine's programs and network.

mod admin;
mod api;
mod certificates;
mod cluster_info;
mod control_plane;
mod credential;
mod discovery;
mod join_approver;
mod node_watch;
mod serving_approver;
mod token;

pub use admin::{ClusterAdmin, OwnNode};
pub use api::{ClusterApi, ClusterEndpoint, JoinError};
pub use certificates::KubeletCertificate;
pub use cluster_info::{CA_BUNDLE_ANNOTATION, ListedServer, ServerList, bundle_digest};
pub use control_plane::{ControlPlaneSource, ControlPlaneState, admit_nodes};
pub use credential::CredentialFiles;
pub use discovery::discover;
pub use join_approver::JOIN_KEY_ANNOTATION;
pub use node_watch::{NodeSummary, NodeWatch};
pub use serving_approver::is_reserved_name;
pub use token::JoinToken;
