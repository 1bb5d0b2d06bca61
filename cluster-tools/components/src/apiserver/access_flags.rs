//! The flags of `engram apiserver` that select the authorizers and the external authenticators.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use apiserver::serve::{
    AbacPolicies, AccessWebhookOptions, AuthorizationMode, Options, TokenWebhookOptions,
};
use go_text::duration;

use super::{authorization_modes, oidc_flags};
use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for authentication and authorization by other servers.
pub(crate) const ACCESS_FLAGS: &[Flag] = &[
    supported(
        "authentication-token-webhook-config-file",
        "the kubeconfig of a webhook that authenticates bearer tokens",
    ),
    supported(
        "authentication-token-webhook-version",
        "the version of its TokenReviews: v1beta1 (default) or v1",
    ),
    supported("authentication-token-webhook-cache-ttl", "how long its results are cached (2m0s)"),
    supported(
        "authorization-config",
        "an AuthorizationConfiguration, instead of --authorization-mode; reloaded when it changes",
    ),
    supported("authorization-webhook-config-file", "the kubeconfig of the Webhook authorizer"),
    supported(
        "authorization-webhook-version",
        "the version of its SubjectAccessReviews: v1beta1 (default) or v1",
    ),
    supported(
        "authorization-webhook-cache-authorized-ttl",
        "how long a result that allows a request is cached (5m0s)",
    ),
    supported(
        "authorization-webhook-cache-unauthorized-ttl",
        "how long other results are cached (30s)",
    ),
];

/// Reads the flags for authentication and authorization into `options`. *Errors*: a message for the
/// user.
pub(crate) fn read(given: &GivenFlags, options: &mut Options) -> Result<()> {
    options.anonymous = given.is_on("anonymous-auth", true);
    options.authentication = oidc_flags::read(given)?;
    if let Some(kubeconfig) = given.existing_file("authentication-token-webhook-config-file")? {
        let version = given.parsed("authentication-token-webhook-version")?.unwrap_or_default();
        let cache_ttl = read_duration(given, "authentication-token-webhook-cache-ttl")?;
        let cache_ttl = cache_ttl.unwrap_or(Duration::from_secs(120));
        options.token_webhook = Some(TokenWebhookOptions { kubeconfig, version, cache_ttl });
    }
    read_authorization(given, options)
}

fn read_authorization(given: &GivenFlags, options: &mut Options) -> Result<()> {
    let policies = given.last("authorization-policy-file").filter(|path| !path.is_empty());
    options.authorization_file = given.existing_file("authorization-config")?;
    if options.authorization_file.is_some() {
        let names = ACCESS_FLAGS.iter().map(|flag| flag.name);
        let names = names.filter(|name| name.starts_with("authorization-webhook-"));
        if names.chain(["authorization-mode"]).any(|name| given.last(name).is_some()) {
            let others = "--authorization-mode or --authorization-webhook-* flags are defined";
            bail!("--authorization-config can not be specified when {others}");
        }
    } else {
        let modes = given.all("authorization-mode");
        options.authorization = authorization_modes::read(modes, policies)?;
    }
    if let Some(path) = policies {
        options.policies = Arc::new(AbacPolicies::read(Path::new(path))?);
    }
    let has_mode = options.authorization.contains(&AuthorizationMode::Webhook);
    let mut webhook = match (has_mode, given.existing_file("authorization-webhook-config-file")?) {
        (false, None) => return Ok(()),
        (true, None) => bail!("authorization-mode Webhook's authorization config file not passed"),
        (false, Some(_)) => {
            bail!("cannot specify --authorization-webhook-config-file without mode Webhook")
        }
        (true, Some(kubeconfig)) => AccessWebhookOptions::new(kubeconfig),
    };
    webhook.version = given.parsed("authorization-webhook-version")?.unwrap_or_default();
    for (name, ttl) in [
        ("authorization-webhook-cache-authorized-ttl", &mut webhook.authorized_ttl),
        ("authorization-webhook-cache-unauthorized-ttl", &mut webhook.unauthorized_ttl),
    ] {
        *ttl = read_duration(given, name)?.unwrap_or(*ttl);
    }
    options.access_webhook = Some(webhook);
    Ok(())
}

/// Parses the value of a flag as a Go duration that is not negative.
pub(super) fn read_duration(given: &GivenFlags, name: &str) -> Result<Option<Duration>> {
    let parse = |text| {
        duration::parse_unsigned(text)
            .map_err(|_| anyhow!("invalid argument {text:?} for --{name}: not a duration"))
    };
    given.last(name).map(parse).transpose()
}
