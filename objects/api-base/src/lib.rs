//! The building blocks that all layers of the API server share.
//!
//! `status` defines the errors of the API. `validation`, `tables` and `selector` work on objects as
//! JSON. `access` decides who may do what, and `calls` sends requests to other servers.
//!
//! Must not know: how objects are stored, the rules of any kind, how requests are served.

pub mod access;
pub mod audit;
pub mod calls;
pub mod selector;
pub mod status;
pub mod tables;
pub mod validation;

pub use instrumentation as metrics;
