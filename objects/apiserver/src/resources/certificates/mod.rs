//! The kinds of the API group `certificates.k8s.io`.

pub(crate) mod certificate_signing_request;
pub(crate) mod cluster_trust_bundle;
mod pod_certificate;
pub(crate) mod pod_certificate_request;
pub(crate) mod projections;
mod request_changes;
mod signers;
