//! The authorizers whose decisions depend on API objects, which they follow in the watch caches.
//!
//! Must not know: HTTP.

mod node;
mod rbac;

pub(crate) use node::NodeAuthorizer;
pub(crate) use rbac::Rbac;
