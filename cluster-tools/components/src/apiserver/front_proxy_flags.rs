//! The flags of `engram apiserver` for extension API servers and authenticating proxies.

use anyhow::{Result, bail};
use apiserver::serve::{FrontProxyOptions, RequestHeaders};
use credentials::reload::PairFiles;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for extension API servers and authenticating proxies.
pub(crate) const FRONT_PROXY_FLAGS: &[Flag] = &[
    supported(
        "proxy-client-cert-file",
        "the client certificate presented to extension API servers",
    ),
    supported("proxy-client-key-file", "the matching key"),
    supported(
        "aggregator-reject-forwarding-redirect",
        "whether a redirect from an extension API server is replaced by a 502 (true)",
    )
    .switch(),
    supported(
        "requestheader-client-ca-file",
        "the CA of proxies that may pass the user's identity in headers",
    ),
    supported(
        "requestheader-allowed-names",
        "the allowed common names of such proxies; any name if empty",
    ),
    supported(
        "requestheader-username-headers",
        "headers with the user's name, such as X-Remote-User",
    ),
    supported("requestheader-uid-headers", "headers with the uid; X-Remote-Uid must be among them"),
    supported("requestheader-group-headers", "headers with groups, such as X-Remote-Group"),
    supported(
        "requestheader-extra-headers-prefix",
        "header prefixes for extra values, such as X-Remote-Extra-",
    ),
    supported(
        "generate-front-proxy-certs",
        "whether a CA and a certificate in --cert-dir replace the --proxy-client and \
         --requestheader flags (false)",
    )
    .switch(),
];

/// Reads the front proxy options from the flags. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags) -> Result<FrontProxyOptions> {
    let client = match (
        given.existing_file("proxy-client-cert-file")?,
        given.existing_file("proxy-client-key-file")?,
    ) {
        (Some(certificate), Some(key)) => Some(PairFiles { certificate, key }),
        (None, None) => None,
        _ => {
            bail!(
                "--proxy-client-cert-file and --proxy-client-key-file must be specified together"
            );
        }
    };
    let uid = given.list("requestheader-uid-headers");
    if !uid.is_empty() && !uid.iter().any(|name| name.eq_ignore_ascii_case("X-Remote-Uid")) {
        bail!("--requestheader-uid-headers must contain X-Remote-Uid");
    }
    let allowed_names = given.list("requestheader-allowed-names");
    if allowed_names.is_empty() && given.non_empty("requestheader-allowed-names").is_some() {
        bail!("--requestheader-allowed-names has only blank names, which would allow any name");
    }
    let headers = given.existing_file("requestheader-client-ca-file")?.map(|ca| RequestHeaders {
        ca,
        allowed_names,
        user: given.list("requestheader-username-headers"),
        uid,
        group: given.list("requestheader-group-headers"),
        extra_prefixes: given.list("requestheader-extra-headers-prefix"),
    });
    let forwards_redirects = !given.is_on("aggregator-reject-forwarding-redirect", true);
    let generates = given.is_on("generate-front-proxy-certs", false);
    if generates && (client.is_some() || headers.is_some()) {
        let files = "--proxy-client-cert-file or --requestheader-client-ca-file";
        bail!("--generate-front-proxy-certs cannot be used with {files}");
    }
    Ok(FrontProxyOptions { generates, client, headers, forwards_redirects })
}
