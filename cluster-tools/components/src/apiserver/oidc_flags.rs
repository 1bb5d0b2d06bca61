//! The flags of `engram apiserver` for logins through OpenID Connect.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, bail};
use apiserver::serve::{AuthenticationSource, OidcOptions};
use credentials::key_set::KeySet;
use credentials::token_keys::Method;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for OpenID Connect.
pub(crate) const OIDC_FLAGS: &[Flag] = &[
    supported(
        "authentication-config",
        "an AuthenticationConfiguration with JWT issuers and anonymous paths; reloaded when it \
         changes",
    ),
    supported("oidc-issuer-url", "the https URL of an OpenID provider whose tokens are accepted"),
    supported("oidc-client-id", "the audience that these tokens must name"),
    supported("oidc-ca-file", "the CAs that verify the provider's certificate (the system's CAs)"),
    supported("oidc-signing-algs", "the accepted algorithms, from RS256 (default) to PS512"),
    supported("oidc-username-claim", "the claim with the user name (sub)"),
    supported(
        "oidc-username-prefix",
        "the prefix of user names (the issuer and #, unless the claim is email); - for none",
    ),
    supported("oidc-groups-claim", "the claim with the groups"),
    supported("oidc-groups-prefix", "the prefix of group names"),
    supported("oidc-required-claim", "KEY=VALUE, a claim that tokens must have; may be repeated"),
];

/// Reads the flags for OpenID Connect. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags) -> Result<Option<AuthenticationSource>> {
    let is_given = |flag: &Flag| flag.name.starts_with("oidc-") && given.last(flag.name).is_some();
    match (given.existing_file("authentication-config")?, OIDC_FLAGS.iter().any(is_given)) {
        (None, false) => Ok(None),
        (None, true) => Ok(Some(AuthenticationSource::Flags(read_issuer(given)?))),
        (Some(path), false) => {
            let has_anonymous_flag = given.last("anonymous-auth").is_some();
            Ok(Some(AuthenticationSource::File { path, has_anonymous_flag }))
        }
        (Some(_), true) => bail!("authentication-config and oidc-* flags are mutually exclusive"),
    }
}

fn read_issuer(given: &GivenFlags) -> Result<OidcOptions> {
    let text = |name| given.last(name).unwrap_or_default().to_owned();
    let (issuer, client_id) = (text("oidc-issuer-url"), text("oidc-client-id"));
    if issuer.is_empty() || client_id.is_empty() {
        bail!("--oidc-issuer-url and --oidc-client-id must be specified together");
    }
    let claim = given.last("oidc-username-claim").unwrap_or("sub").to_owned();
    let prefix = match given.last("oidc-username-prefix").unwrap_or_default() {
        "" if claim != "email" => format!("{issuer}#"),
        "-" => String::new(),
        prefix => prefix.to_owned(),
    };
    let mut required_claims = BTreeMap::new();
    for pair in given.all("oidc-required-claim") {
        let Some((name, value)) = pair.split_once('=') else {
            bail!("invalid argument {pair:?} for --oidc-required-claim: not KEY=VALUE");
        };
        required_claims.insert(name.trim().to_owned(), value.trim().to_owned());
    }
    let method = |name: &String| {
        let method = Method::from_name(name).filter(|method| KeySet::METHODS.contains(method));
        method.ok_or_else(|| anyhow!("oidc: unsupported signing alg: {name:?}"))
    };
    let methods = given.list("oidc-signing-algs").iter().map(method).collect::<Result<Vec<_>>>()?;
    Ok(OidcOptions {
        issuer,
        client_id,
        ca: given.existing_file("oidc-ca-file")?,
        username: (claim, prefix),
        groups: (text("oidc-groups-claim"), text("oidc-groups-prefix")),
        required_claims: required_claims.into_iter().collect(),
        methods: if methods.is_empty() { vec![Method::RS256] } else { methods },
    })
}
