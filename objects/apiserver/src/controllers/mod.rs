//! The controllers that run inside every API server. They use the registry directly, and keep the
//! server's own state in sync with the stored objects.
//!
//! Must not know: how requests are handled.

pub(crate) mod api_services;
pub(crate) mod custom_resources;
pub(crate) mod first_pass;
pub(crate) mod flow_control;
pub(crate) mod identity_lease;
pub(crate) mod service_leaks;
