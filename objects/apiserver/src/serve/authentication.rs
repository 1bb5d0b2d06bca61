//! Adds the configured authenticators for bearer tokens.

use std::sync::Arc;

use api_base::access::authn::{Authenticator, TokenCheck};
use api_base::access::issuer::Issuer;
use futures::future::OptionFuture;
use registry::Registry;

use super::options::Options;
use crate::authenticators::oidc::OidcTokenCheck;
use crate::authenticators::token_webhook::TokenWebhook;
use crate::authenticators::{AccountTokenCheck, BootstrapTokenCheck, LegacyTokenCheck};
use crate::configuration::ConfigurationError;

/// Returns the complete authenticator, and a future that keeps it up to date. Order: the webhook is
/// last, so that it never receives a token that this server accepts itself.
pub(super) fn add_token_checks(
    mut authenticator: Authenticator,
    options: &Options,
    registry: &Arc<Registry>,
    issuer: &Arc<Issuer>,
) -> Result<(Authenticator, impl Future<Output = Option<()>> + Send + use<>), ConfigurationError> {
    let audiences = || issuer.audiences().to_vec();
    let mut checks: Vec<Arc<dyn TokenCheck>> = vec![
        Arc::new(AccountTokenCheck { registry: registry.clone(), issuer: issuer.clone() }),
        Arc::new(LegacyTokenCheck { registry: registry.clone(), issuer: issuer.clone() }),
    ];
    if options.bootstrap_tokens {
        let registry = Arc::clone(registry);
        checks.push(Arc::new(BootstrapTokenCheck { registry, audiences: audiences() }));
    }
    let open = |source| OidcTokenCheck::open(source, options.tokens.issuers.clone(), audiences());
    let oidc = options.authentication.clone().map(open).transpose()?.map(Arc::new);
    if let Some(oidc) = &oidc {
        checks.push(oidc.clone());
        if let Some(anonymous) = oidc.anonymous() {
            authenticator = authenticator.with_anonymous(anonymous.enabled, anonymous.paths());
        }
    }
    if let Some(webhook) = &options.token_webhook {
        checks.push(Arc::new(TokenWebhook::open(webhook, audiences())?));
    }
    let following = OptionFuture::from(oidc.map(OidcTokenCheck::follow));
    Ok((authenticator.with_checks(checks, audiences()), following))
}
