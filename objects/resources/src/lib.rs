//! The built-in kinds: a folder per API group, a file per kind.
//!
//! Must not know: how the store is reached, how requests are served, admission plugins.

pub mod admissionregistration;
pub mod apiextensions;
pub mod apiregistration;
mod apps;
mod autoscaling;
mod batch;
pub mod certificates;
pub mod coordination;
pub mod core;
pub mod default_class;
mod discovery;
mod events;
pub mod flowcontrol;
pub mod networking;
mod node;
mod old_versions;
mod policy;
pub mod rbac;
mod resource;
mod scheduling;
pub mod storage;
mod storagemigration;

use registry::{Kind, Kinds};

/// All kinds that have built-in behavior beyond their schema, such as defaults and validation.
pub static KINDS: Kinds = Kinds::new(ALL).with_old_versions(old_versions::ALL);

const ALL: &[Kind] = &[
    core::binding::KIND,
    core::config_map::KIND,
    core::endpoints::KIND,
    core::event::KIND,
    core::limit_range::KIND,
    core::namespace::KIND,
    core::node::KIND,
    core::persistent_volume::KIND,
    core::persistent_volume_claim::KIND,
    core::pod::KIND,
    core::pod_template::KIND,
    core::replication_controller::KIND,
    core::resource_quota::KIND,
    core::secret::KIND,
    core::service::KIND,
    core::service_account::KIND,
    core::component_status::KIND,
    admissionregistration::mutating_admission_policy::KIND,
    admissionregistration::mutating_admission_policy_binding::KIND,
    admissionregistration::mutating_webhook_configuration::KIND,
    admissionregistration::validating_admission_policy::KIND,
    admissionregistration::validating_admission_policy_binding::KIND,
    admissionregistration::validating_webhook_configuration::KIND,
    apiextensions::custom_resource_definition::KIND,
    apiregistration::api_service::KIND,
    apps::controller_revision::KIND,
    apps::daemon_set::KIND,
    apps::deployment::KIND,
    apps::replica_set::KIND,
    apps::stateful_set::KIND,
    autoscaling::horizontal_pod_autoscaler::KIND,
    autoscaling::scale::KIND,
    batch::cron_job::KIND,
    batch::job::KIND,
    certificates::certificate_signing_request::KIND,
    certificates::cluster_trust_bundle::KIND,
    certificates::pod_certificate_request::KIND,
    coordination::lease::KIND,
    discovery::endpoint_slice::KIND,
    events::event::KIND,
    flowcontrol::flow_schema::KIND,
    flowcontrol::priority_level_configuration::KIND,
    networking::ip_address::KIND,
    networking::ingress::KIND,
    networking::ingress_class::KIND,
    networking::network_policy::KIND,
    networking::service_cidr::KIND,
    node::runtime_class::KIND,
    policy::pod_disruption_budget::KIND,
    rbac::cluster_role::KIND,
    rbac::cluster_role_binding::KIND,
    rbac::role::KIND,
    rbac::role_binding::KIND,
    resource::device_class::KIND,
    resource::device_taint_rule::KIND,
    resource::resource_claim::KIND,
    resource::resource_claim_template::KIND,
    resource::resource_slice::KIND,
    scheduling::priority_class::KIND,
    storage::csi_driver::KIND,
    storage::csi_node::KIND,
    storage::csi_storage_capacity::KIND,
    storage::storage_class::KIND,
    storage::volume_attachment::KIND,
    storage::volume_attributes_class::KIND,
    storagemigration::storage_version_migration::KIND,
];
