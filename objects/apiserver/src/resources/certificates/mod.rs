//! The kinds of the API group `certificates.k8s.io`.

pub(crate) mod certificate_signing_request;
pub(crate) mod cluster_trust_bundle;
mod pod_certificate;
pub(crate) mod pod_certificate_request;
pub(crate) mod projections;
mod request_changes;
mod signers;

pub(crate) use request_changes::changes_signer_fields;
pub(crate) use signers::is_authorized_for_signer;

/// The name of the API group.
pub(crate) const GROUP: &str = "certificates.k8s.io";
