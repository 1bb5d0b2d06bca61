//! Authentication and authorization.
//!
//! `tokens` and `authn` find out who asks, `issuer` signs and checks the cluster's own tokens,
//! `path` reads what the request is about, `attributes` puts both together once per request. An
//! `action` of it is what `authz` decides, by authorizers that others bring, and by `rule`s.
//! `impersonation` lets somebody act as another user. Must not know: what is answered, where roles
//! are kept.

pub(crate) mod abac;
pub(crate) mod action;
mod attributes;
pub(crate) mod authn;
pub(crate) mod authz;
pub(crate) mod front_proxy;
pub(crate) mod impersonation;
pub(crate) mod issuer;
pub(crate) mod path;
pub(crate) mod rule;
pub mod tokens;
pub mod user;

pub(crate) use attributes::{Attributes, QuerySelection, Verb};
