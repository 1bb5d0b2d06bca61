//! The flags of `engram apiserver` for connecting to kubelets.

use anyhow::{Result, anyhow, bail};
use apiserver::serve::KubeletOptions;
use credentials::reload::PairFiles;
use go_text::duration;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for connecting to kubelets.
pub(crate) const KUBELET_FLAGS: &[Flag] = &[
    supported("kubelet-client-certificate", "the client certificate presented to kubelets"),
    supported("kubelet-client-key", "the matching key"),
    supported(
        "kubelet-certificate-authority",
        "the CA of kubelets' serving certificates; without it they are not checked",
    ),
    supported(
        "generate-kubelet-certs",
        "whether the CA in --cert-dir replaces those three files (false)",
    )
    .switch(),
    supported(
        "kubelet-preferred-address-types",
        "which address of a node is used (Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP)",
    ),
    supported("kubelet-timeout", "how long connecting to a kubelet may take (5s); 0 for no limit"),
];

/// Reads the kubelet connection options from the flags. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags) -> Result<KubeletOptions> {
    let client = match (
        given.existing_file("kubelet-client-certificate")?,
        given.existing_file("kubelet-client-key")?,
    ) {
        (Some(certificate), Some(key)) => Some(PairFiles { certificate, key }),
        (None, None) => None,
        _ => {
            bail!(
                "--kubelet-client-certificate and --kubelet-client-key must be specified together"
            );
        }
    };
    let ca = given.existing_file("kubelet-certificate-authority")?;
    let mut options = KubeletOptions { client, ca, ..KubeletOptions::default() };
    if given.is_on("generate-kubelet-certs", false) {
        if options.client.is_some() || options.ca.is_some() {
            let files = "--kubelet-client-certificate or --kubelet-certificate-authority";
            bail!("--generate-kubelet-certs cannot be used with {files}");
        }
        (options.generates_client, options.trusts_own_ca) = (true, true);
    }
    let types = given.list("kubelet-preferred-address-types");
    if !types.is_empty() {
        options.address_types = types;
    }
    if let Some(text) = given.last("kubelet-timeout") {
        let invalid = || anyhow!("invalid argument {text:?} for --kubelet-timeout: not a duration");
        let timeout = duration::parse_unsigned(text).ok().ok_or_else(invalid)?;
        options.timeout = if timeout.is_zero() { std::time::Duration::MAX } else { timeout };
    }
    Ok(options)
}
