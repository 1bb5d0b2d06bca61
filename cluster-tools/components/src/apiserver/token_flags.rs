//! The flags of `engram apiserver` for service account tokens and the bootstrap tokens of new
//! nodes.

use anyhow::{Result, anyhow, bail};
use apiserver::serve::{Options, TokenOptions};
use go_text::duration;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for service account tokens and bootstrap tokens.
pub(crate) const TOKEN_FLAGS: &[Flag] = &[
    supported(
        "service-account-issuer",
        "the issuer of service account tokens (https://kubernetes.default.svc.cluster.local); \
         the first is used for new tokens, all are accepted",
    ),
    supported(
        "service-account-signing-key-file",
        "the key that signs these tokens: RSA or ECDSA (sa.key in --cert-dir, created \
         if missing; all servers need the same key)",
    ),
    supported(
        "service-account-key-file",
        "keys that verify service account tokens; may be repeated (the signing key)",
    ),
    supported(
        "service-account-jwks-uri",
        "the URL at which the public keys are published (this server's own endpoint)",
    ),
    supported(
        "service-account-lookup",
        "whether deleting a Secret invalidates the token in it (true)",
    )
    .switch(),
    supported(
        "service-account-max-token-expiration",
        "the maximum lifetime of a token; at least one hour",
    ),
    supported(
        "service-account-extend-token-expiration",
        "whether the hourly tokens of pods are valid for a year, as long as the pod exists (true)",
    )
    .switch(),
    supported("api-audiences", "the token audiences that this server accepts (the issuers)"),
    supported(
        "enable-bootstrap-token-auth",
        "whether new nodes may authenticate with bootstrap tokens (false)",
    )
    .switch(),
];

/// Reads the token flags into `options`. *Errors*: a message for the user.
pub(crate) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    options.tokens = TokenOptions {
        issuers: given.all("service-account-issuer").to_vec(),
        audiences: given.list("api-audiences"),
        signing_key: given.last("service-account-signing-key-file").map(Into::into),
        keys: given.all("service-account-key-file").iter().map(Into::into).collect(),
        keys_url: given.non_empty("service-account-jwks-uri").map(str::to_owned),
        lookup: given.is_on("service-account-lookup", true),
        extend: given.is_on("service-account-extend-token-expiration", true),
        seconds_max: seconds_max(given)?,
    };
    if let Some(url) = options.tokens.keys_url.as_ref().filter(|url| !url.starts_with("https://")) {
        let text = "service-account-jwks-uri requires https scheme, parsed as";
        bail!("{text}: {url}");
    }
    options.bootstrap_tokens = given.is_on("enable-bootstrap-token-auth", false);
    Ok(())
}

fn seconds_max(given: &GivenFlags) -> Result<Option<i64>> {
    const NAME: &str = "service-account-max-token-expiration";
    let Some(text) = given.last(NAME) else { return Ok(None) };
    let duration = duration::parse_unsigned(text)
        .map_err(|_| anyhow!("invalid argument {text:?} for --{NAME}: not a duration"))?;
    match i64::try_from(duration.as_secs()) {
        Ok(0) => Ok(None),
        Ok(seconds @ 3600..=0x1_0000_0000) => Ok(Some(seconds)),
        _ => Err(anyhow!("the {NAME} must be between 1 hour and 2^32 seconds")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<(Options, Vec<String>)> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut given = GivenFlags::read(&args, &[TOKEN_FLAGS])?;
        let mut options = Options::new(([127, 0, 0, 1], 0).into(), "x".into());
        read(&mut given, &mut options)?;
        Ok((options, given.warnings))
    }

    #[test]
    fn keys_and_issuers_may_be_given_several_times() {
        let line = "--service-account-key-file=a --service-account-key-file=b \
                    --service-account-issuer=https://a,b --service-account-issuer=c \
                    --api-audiences=x,y";
        let (options, _) = options(line).expect("valid");
        assert_eq!(options.tokens.keys.len(), 2);
        assert_eq!(options.tokens.issuers, ["https://a,b", "c"]);
        assert_eq!(options.tokens.audiences, ["x", "y"]);
    }

    #[test]
    fn max_token_expiration_must_be_at_least_one_hour() {
        let max_expiration = |text: &str| {
            let line = format!("--service-account-max-token-expiration={text}");
            options(&line).map(|(options, _)| options.tokens.seconds_max)
        };
        assert_eq!(max_expiration("0").expect("valid"), None);
        assert_eq!(max_expiration("1h").expect("valid"), Some(3600));
        for text in ["59m", "5000000000s", "x"] {
            assert!(max_expiration(text).is_err(), "{text}");
        }
    }
}
