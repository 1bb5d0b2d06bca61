//! The kinds of the API group `certificates.k8s.io`.

pub mod certificate_signing_request;
pub(crate) mod cluster_trust_bundle;
mod pod_certificate;
pub(crate) mod pod_certificate_request;
pub(crate) mod projections;
mod request_changes;
mod signers;

pub use request_changes::changes_signer_fields;
pub use signers::is_authorized_for_signer;

/// The name of the API group.
pub const GROUP: &str = "certificates.k8s.io";
