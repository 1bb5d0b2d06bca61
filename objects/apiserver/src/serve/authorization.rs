//! Builds the authorizers for the configured authorization modes.

use std::future::Future;
use std::sync::Arc;

use api_base::access::abac::AbacPolicies;
use api_base::access::authz::{AlwaysAllow, AlwaysDeny, Authorizer, Authorizers};
use futures::future::{BoxFuture, FutureExt as _, join_all};
use registry::Registry;

use crate::authorizers::{NodeAuthorizer, Rbac};

/// An authorization mode, as named in `--authorization-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorizationMode {
    /// Authenticated users may do everything.
    AlwaysAllow,
    /// Denies all users except members of `system:masters`.
    AlwaysDeny,
    /// Authorizes requests using the policies in an ABAC file.
    Abac,
    /// Authorizes requests using RBAC roles and bindings.
    Rbac,
    /// Allows nodes the access that they need for their own pods.
    Node,
}

/// Builds the authorizer chain in the order of `modes`, and a future that keeps the authorizers up
/// to date.
pub(super) fn authorizers(
    modes: &[AuthorizationMode],
    registry: &Arc<Registry>,
    policies: &Arc<AbacPolicies>,
) -> (Arc<Authorizers>, impl Future<Output = ()> + Send + use<>) {
    let mut followers: Vec<BoxFuture<'static, ()>> = Vec::new();
    let chain = modes.iter().map(|mode| -> Arc<dyn Authorizer> {
        match mode {
            AuthorizationMode::AlwaysAllow => Arc::new(AlwaysAllow),
            AuthorizationMode::AlwaysDeny => Arc::new(AlwaysDeny),
            AuthorizationMode::Abac => Arc::clone(policies) as Arc<dyn Authorizer>,
            AuthorizationMode::Rbac => {
                let rbac = Rbac::new();
                followers.push(Arc::clone(&rbac).follow(Arc::clone(registry)).boxed());
                rbac
            }
            AuthorizationMode::Node => {
                let nodes = NodeAuthorizer::new();
                followers.push(Arc::clone(&nodes).follow(Arc::clone(registry)).boxed());
                nodes
            }
        }
    });
    let authorizers = Arc::new(Authorizers::new(chain.collect()));
    (authorizers, join_all(followers).map(drop))
}
