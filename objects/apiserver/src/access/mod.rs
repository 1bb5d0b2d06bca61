//! Authentication and authorization.
//!
//! `tokens` and `authn` identify the client, `issuer` signs and verifies the cluster's own tokens,
//! `path` parses the request path, and `attributes` combines the user and the path once per
//! request. `authz` decides on the resulting `action`, using `rule`s and the authorizers that other
//! modules provide. `impersonation` lets one user act as another.
//!
//! Must not know: the response, where roles are stored.

pub(crate) mod abac;
pub(crate) mod action;
mod attributes;
pub(crate) mod authn;
pub(crate) mod authz;
pub(crate) mod client_certificate;
pub(crate) mod front_proxy;
pub(crate) mod headers;
pub(crate) mod impersonation;
pub(crate) mod issuer;
pub(crate) mod path;
pub(crate) mod rule;
pub mod tokens;
pub mod user;

pub(crate) use attributes::{Attributes, QuerySelection, Verb};
