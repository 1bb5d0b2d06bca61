//! Makes the authorizers that a server was asked for.

use std::future::Future;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _, join_all};

use super::server::Options;
use crate::access::abac::AbacPolicies;
use crate::access::authz::{AlwaysAllow, AlwaysDeny, Authorizer, Authorizers};
use crate::registry::{Plugin, Registry};
use crate::resources::node_authorizer::NodeAuthorizer;
use crate::resources::node_authorizer::restriction::NodeRestriction;
use crate::resources::rbac::authorizer::Rbac;

/// A way to decide what users may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthorizationMode {
    /// Authenticated users may do everything.
    AlwaysAllow,
    /// Denies all users except members of `system:masters`.
    AlwaysDeny,
    /// By the policies of a file.
    Abac,
    /// By roles and their bindings.
    Rbac,
    /// Nodes may do what they need for their own pods.
    Node,
}

/// The admission plugins that complete them.
pub(super) fn plugins(options: &Options) -> Vec<Arc<dyn Plugin>> {
    if options.node_restriction { vec![Arc::new(NodeRestriction)] } else { Vec::new() }
}

/// The authorizers of some modes in their order, and what keeps them informed.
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
