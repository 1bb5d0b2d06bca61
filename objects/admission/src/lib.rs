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

mod always_pull_images;
mod certificate_approval;
mod certificate_signing;
mod certificate_subject_restriction;
mod cluster_trust_bundle_attest;
mod configuration;
mod default_class;
mod default_ingress_class;
mod default_storage_class;
pub mod default_toleration_seconds;
mod deny_service_external_ips;
mod event_rate_limit;
mod extended_resource_toleration;
mod image_policy_webhook;
mod limit_pod_hard_anti_affinity_topology;
mod limit_ranger;
mod namespace_lifecycle;
mod node_declared_feature_validator;
mod node_restriction;
mod owner_references_permission_enforcement;
mod persistent_volume_claim_resize;
mod plugins;
mod pod_node_selector;
mod pod_resize_validator;
mod pod_security;
mod pod_toleration_restriction;
mod pod_topology_labels;
mod policies;
mod priority;
mod request;
mod resource_quota;
mod runtime_class;
mod service_account;
mod static_manifests;
pub mod storage_object_in_use_protection;
pub mod taint_nodes_by_condition;
mod tolerations;
mod webhooks;

pub use configuration::{AdmissionConfiguration, AdmissionFileError, InvalidDocument};
pub use image_policy_webhook::{ImagePolicy, ImageReviewError, ImageReviewer, ImageVerdict};
pub use plugins::install;
pub use plugins::{AdmissionClients, AdmissionOptions, Enablement};

use api_base::status::Status;
use registry::admission::{AdmissionAttributes, ClusterView, ResourceId};

const NAMESPACES: ResourceId = ("", "v1", "namespaces");
const NODES: ResourceId = ("", "v1", "nodes");
const PODS: ResourceId = ("", "v1", "pods");

/// Returns an annotation of the request's namespace. *Errors*: 404 if the namespace is missing.
async fn read_namespace_annotation(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    annotation: &str,
) -> Result<Option<String>, Status> {
    let name = &request.target.namespace;
    let namespace = cluster.get(NAMESPACES, "", name).await?;
    let namespace = namespace.ok_or_else(|| Status::not_found("", "namespaces", name))?;
    Ok(namespace["metadata"]["annotations"][annotation].as_str().map(str::to_owned))
}
