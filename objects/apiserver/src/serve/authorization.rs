//! Builds the authorizers for the configured authorization modes.

use std::sync::Arc;

use api_base::access::abac::AbacPolicies;
use api_base::access::authz::{AlwaysAllow, AlwaysDeny, Authorizers, ChainLink};
use credentials::reload::Reloading;
use futures::future::OptionFuture;
use registry::Registry;

use super::options::Options;
use crate::authorizers::webhook::AccessWebhook;
use crate::authorizers::{NodeAuthorizer, Rbac};
use crate::configuration::ConfigurationError;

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
    /// Authorizes requests by calling a webhook.
    Webhook,
}

/// The authorizers of a server.
pub(super) struct Authorization {
    pub(super) authorizers: Arc<Authorizers>,
    /// The modes at startup.
    pub(super) modes: Vec<AuthorizationMode>,
    local: LocalAuthorizers,
}

/// The authorizers that have a state.
#[derive(Clone)]
struct LocalAuthorizers {
    policies: Arc<AbacPolicies>,
    rbac: Arc<Rbac>,
    nodes: Arc<NodeAuthorizer>,
}

impl LocalAuthorizers {
    /// Returns the authorizer of a mode. For the mode `Webhook`, returns `webhook`.
    fn link(&self, mode: AuthorizationMode, webhook: Option<ChainLink>) -> Option<ChainLink> {
        Some(ChainLink::Local(match mode {
            AuthorizationMode::AlwaysAllow => Arc::new(AlwaysAllow),
            AuthorizationMode::AlwaysDeny => Arc::new(AlwaysDeny),
            AuthorizationMode::Abac => self.policies.clone(),
            AuthorizationMode::Rbac => self.rbac.clone(),
            AuthorizationMode::Node => self.nodes.clone(),
            AuthorizationMode::Webhook => return webhook,
        }))
    }
}

impl Authorization {
    pub(super) fn open(options: &Options) -> Result<Self, ConfigurationError> {
        let policies = Arc::clone(&options.policies);
        let local = LocalAuthorizers { policies, rbac: Rbac::new(), nodes: NodeAuthorizer::new() };
        // Compat: kube-apiserver gives this name to the webhook that flags configure.
        let webhook = options.access_webhook.clone().map(|it| AccessWebhook::open("default", it));
        let webhook = webhook.transpose()?.map(|it| ChainLink::Remote(Arc::new(it)));
        let modes = options.authorization.clone();
        let links = modes.iter().filter_map(|mode| local.link(*mode, webhook.clone()));
        let links: Vec<ChainLink> = links.collect();
        let chain = Reloading::new(move |_| Ok::<_, ConfigurationError>(links.clone()))?;
        Ok(Self { authorizers: Arc::new(Authorizers::from_chain(chain)), modes, local })
    }

    /// Keeps the authorizers up to date with the API objects that they depend on.
    pub(super) async fn follow(self, registry: Arc<Registry>) {
        let Self { modes, local: LocalAuthorizers { rbac, nodes, .. }, .. } = self;
        let rbac = modes.contains(&AuthorizationMode::Rbac).then(|| rbac.follow(registry.clone()));
        let nodes = modes.contains(&AuthorizationMode::Node).then(|| nodes.follow(registry));
        tokio::join!(OptionFuture::from(rbac), OptionFuture::from(nodes));
    }
}
