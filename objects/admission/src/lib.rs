//! The admission plugins: a file or folder per plugin, named as in Kubernetes. `plugins.rs` lists
//! all of them in the order in which they run.
//!
//! `request` holds the code that webhooks and policies share, and `configuration` reads the
//! admission configuration file.
//!
//! Invariant: a plugin reads the cluster through a `ClusterView`. Only ResourceQuota writes, and
//! only the webhook plugins call other servers; each has its own handle for that.
//!
//! Must not know: how requests are parsed, flags.

mod certificate_approval;
mod certificate_signing;
mod certificate_subject_restriction;
mod cluster_trust_bundle_attest;
mod configuration;
mod default_class;
mod default_ingress_class;
mod default_storage_class;
pub mod default_toleration_seconds;
mod limit_ranger;
mod namespace_lifecycle;
mod node_declared_feature_validator;
mod node_restriction;
mod persistent_volume_claim_resize;
mod plugins;
mod pod_resize_validator;
mod pod_security;
mod pod_topology_labels;
mod policies;
mod priority;
mod request;
mod resource_quota;
mod runtime_class;
mod service_account;
pub mod storage_object_in_use_protection;
pub mod taint_nodes_by_condition;
mod webhooks;

pub use configuration::{AdmissionConfiguration, AdmissionFileError, InvalidDocument};
pub use plugins::install;
pub use plugins::{AdmissionOptions, Enablement};

use registry::admission::ResourceId;

const NAMESPACES: ResourceId = ("", "v1", "namespaces");
const NODES: ResourceId = ("", "v1", "nodes");
const PODS: ResourceId = ("", "v1", "pods");
