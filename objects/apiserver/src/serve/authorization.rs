//! Builds the authorizers for the configured authorization modes.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use api_base::access::abac::AbacPolicies;
use api_base::access::authz::{AlwaysAllow, AlwaysDeny, Authorizers, ChainLink};
use credentials::reload::Reloading;
use futures::future::OptionFuture;
use registry::Registry;

use super::authorization_file::AuthorizationFile;
use super::options::Options;
use crate::authorizers::webhook::AccessWebhook;
use crate::authorizers::{NodeAuthorizer, Rbac};
use crate::configuration::{self, ConfigurationError, InvalidSetting, require};

/// An authorization mode, as named in `--authorization-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
pub enum AuthorizationMode {
    /// Authenticated users may do everything.
    AlwaysAllow,
    /// Denies all users except members of `system:masters`.
    AlwaysDeny,
    /// Authorizes requests using the policies in an ABAC file.
    #[serde(rename = "ABAC")]
    Abac,
    /// Authorizes requests using RBAC roles and bindings.
    #[serde(rename = "RBAC")]
    Rbac,
    /// Allows nodes the access that they need for their own pods.
    Node,
    /// Authorizes requests by calling a webhook.
    Webhook,
}

impl AuthorizationMode {
    /// Returns the mode with this name, which is case-sensitive.
    pub fn from_name(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }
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
        if let Some(path) = &options.authorization_file {
            return Self::from_file(path.clone(), local);
        }
        // Compat: kube-apiserver gives this name to the webhook that flags configure.
        let webhook = options.access_webhook.clone().map(|it| AccessWebhook::open("default", it));
        let webhook = webhook.transpose()?.map(|it| ChainLink::Remote(Arc::new(it)));
        let modes = options.authorization.clone();
        let links = modes.iter().filter_map(|mode| local.link(*mode, webhook.clone()));
        let links: Vec<ChainLink> = links.collect();
        let chain = Reloading::new(move |_| Ok::<_, ConfigurationError>(links.clone()))?;
        Ok(Self { authorizers: Arc::new(Authorizers::from_chain(chain)), modes, local })
    }

    fn from_file(path: PathBuf, local: LocalAuthorizers) -> Result<Self, ConfigurationError> {
        let first_modes = Arc::new(OnceLock::<Vec<AuthorizationMode>>::new());
        let (first, shared) = (Arc::clone(&first_modes), local.clone());
        let chain = Reloading::new(move |reader| {
            configuration::load(reader, &path, |file: AuthorizationFile, _| {
                let entries = file.open()?;
                let modes: Vec<AuthorizationMode> = entries.iter().map(|(mode, _)| *mode).collect();
                check_change(first.get_or_init(|| modes.clone()), &modes)?;
                let links = entries.into_iter().filter_map(|(mode, hook)| shared.link(mode, hook));
                Ok(links.collect())
            })
        })?;
        let modes = first_modes.get().cloned().expect("the first load has set the modes");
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

/// Checks the modes of a changed file. Compat: only webhooks may be removed, and an authorizer that
/// has a state cannot be added.
fn check_change(
    first: &[AuthorizationMode],
    changed: &[AuthorizationMode],
) -> Result<(), InvalidSetting> {
    use AuthorizationMode::{Abac, Node, Rbac, Webhook};
    let removes = first.iter().any(|mode| *mode != Webhook && !changed.contains(mode));
    let adds = [Abac, Node, Rbac].iter().any(|it| changed.contains(it) && !first.contains(it));
    let reason = "adding or removing an authorizer other than a webhook needs a restart";
    require(!removes && !adds, "authorizers", reason)
}

#[cfg(test)]
mod tests {
    use super::AuthorizationMode::{AlwaysAllow, Node, Rbac, Webhook};
    use super::*;

    #[test]
    fn reload_cannot_add_or_remove_the_built_in_authorizers() {
        assert!(check_change(&[Node, Rbac, Webhook], &[Rbac, Node]).is_ok());
        assert!(check_change(&[Rbac], &[Webhook, Rbac, Webhook]).is_ok());
        assert!(check_change(&[Rbac], &[AlwaysAllow]).is_err());
        assert!(check_change(&[Rbac], &[Node, Rbac]).is_err());
    }
}
