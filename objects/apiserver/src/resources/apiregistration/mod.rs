//! The kinds of the API group `apiregistration.k8s.io`.

pub(crate) mod api_service;
