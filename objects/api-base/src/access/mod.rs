//! Authentication and authorization.
//!
//! `tokens` and `authn` identify the client, `issuer` signs and verifies the cluster's own tokens,
//! `path` parses the request path, and `attributes` combines the user and the path once per
//! request. `authz` decides on the resulting `action`, using `rule`s and the authorizers that other
//! modules provide. `impersonation` lets one user act as another.
//!
//! Must not know: the response, where roles are stored.

pub mod abac;
pub mod action;
mod attributes;
pub mod authn;
pub mod authz;
pub mod client_certificate;
pub mod front_proxy;
pub mod headers;
pub mod impersonation;
pub mod issuer;
pub mod path;
pub mod rule;
pub mod tokens;
pub mod user;

pub use attributes::{Attributes, FindServed, QuerySelection, Verb};
