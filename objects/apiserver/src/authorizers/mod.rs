//! The authorizers whose decisions depend on API objects, which they follow in the watch caches,
//! and the authorizer that calls a webhook.
//!
//! Must not know: HTTP.

mod node;
mod rbac;
pub(crate) mod webhook;

pub(crate) use node::{NodeAuthorizer, confirm_verdict};
pub(crate) use rbac::Rbac;
