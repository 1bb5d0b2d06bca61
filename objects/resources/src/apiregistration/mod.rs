//! The kinds of the API group `apiregistration.k8s.io`.

pub mod api_service;
