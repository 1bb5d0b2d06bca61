//! The flags of `engram controllers` for signing service account tokens and certificates.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use controllers::Options;
use controllers::access::certificates::{CLIENT, KUBELET_CLIENT, KUBELET_SERVING, Signers};
use credentials::reload::{PairFiles, Reloading};
use go_text::duration;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for signing tokens and certificates.
pub(crate) const SIGNING_FLAGS: &[Flag] = &[
    supported(
        "service-account-private-key-file",
        "the key that signs the tokens in Secrets; without it they stay empty",
    ),
    supported("cluster-signing-cert-file", "the CA that signs approved certificates"),
    supported("cluster-signing-key-file", "the matching key"),
    supported(
        "cluster-signing-duration",
        "the maximum validity of signed certificates (8760h0m0s)",
    ),
    supported(
        "cluster-signing-kube-apiserver-client-cert-file",
        "a separate CA for client certificates",
    ),
    supported("cluster-signing-kube-apiserver-client-key-file", "the matching key"),
    supported(
        "cluster-signing-kubelet-client-cert-file",
        "a separate CA for the client certificates of nodes",
    ),
    supported("cluster-signing-kubelet-client-key-file", "the matching key"),
    supported(
        "cluster-signing-kubelet-serving-cert-file",
        "a separate CA for the serving certificates of nodes",
    ),
    supported("cluster-signing-kubelet-serving-key-file", "the matching key"),
];

/// The signers that can have their own CA, each with the middle part of its flag names.
const SIGNERS_WITH_OWN_CA: [(&str, &str); 3] = [
    ("kube-apiserver-client", CLIENT),
    ("kubelet-client", KUBELET_CLIENT),
    ("kubelet-serving", KUBELET_SERVING),
];

/// Reads the signing flags into `options`. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags, options: &mut Options) -> Result<()> {
    if let Some(path) = given.non_empty("service-account-private-key-file").map(PathBuf::from) {
        let key = Reloading::new(move |reader| reader.read_signing_key(&path));
        options.token_key = Some(key?);
    }
    let authority = |middle: &str| {
        let flag = |end: &str| format!("cluster-signing-{middle}{end}-file");
        let (certificate, key) = (flag("cert"), flag("key"));
        match (given.non_empty(&certificate), given.non_empty(&key)) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => {
                let files = PairFiles { certificate: certificate.into(), key: key.into() };
                let read = Reloading::new(move |reader| reader.read_authority(&files));
                Ok(Some(read?))
            }
            _ => Err(anyhow!("--{certificate} and --{key} must be specified together")),
        }
    };
    if let Some(authority) = authority("")? {
        options.signers = Signers::from_authority(&authority);
    }
    for (middle, signer) in SIGNERS_WITH_OWN_CA {
        if let Some(authority) = authority(&format!("{middle}-"))? {
            options.signers.authorities.insert(signer, authority);
        }
    }
    if let Some(text) = given.last("cluster-signing-duration") {
        let duration =
            duration::parse_unsigned(text).ok().filter(|duration| duration.as_secs() > 0);
        let duration = duration.ok_or_else(|| {
            anyhow!("invalid argument {text:?} for --cluster-signing-duration: not a duration")
        })?;
        options.signers.seconds_max = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Result<Options> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
        let params = rcgen::CertificateParams::new(Vec::new()).expect("no names");
        let certificate = params.self_signed(&key).expect("signed").pem();
        let folder = tempfile::tempdir().expect("a folder");
        let mut line = line.to_owned();
        for (name, text) in [("crt", certificate), ("key", key.serialize_pem())] {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("written");
            line = line.replace(&format!("={name}"), &format!("={}", path.display()));
        }
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let given = GivenFlags::read(&args, &[SIGNING_FLAGS])?;
        let mut options = Options::default();
        read(&given, &mut options)?;
        Ok(options)
    }

    #[test]
    fn signing_ca_can_be_set_for_all_signers_or_per_signer() {
        let all = "--cluster-signing-cert-file=crt --cluster-signing-key-file=key";
        assert_eq!(options(all).expect("valid").signers.authorities.len(), 3);
        let one = "--cluster-signing-kubelet-serving-cert-file=crt \
                   --cluster-signing-kubelet-serving-key-file=key --cluster-signing-duration=1h";
        let signers = options(one).expect("valid").signers;
        assert!(signers.authorities.keys().eq([&KUBELET_SERVING]));
        assert_eq!(signers.seconds_max, 3600);
        let token = options("--service-account-private-key-file=key").expect("valid");
        assert!(token.token_key.is_some());
    }

    #[test]
    fn empty_file_names_of_kubeadm_with_an_external_ca_disable_signing() {
        let line = "--cluster-signing-cert-file= --cluster-signing-key-file=";
        assert!(options(line).expect("valid").signers.authorities.is_empty());
    }

    #[test]
    fn incomplete_key_pairs_and_missing_or_invalid_files_are_rejected() {
        for line in [
            "--cluster-signing-cert-file=crt",
            "--cluster-signing-cert-file=crt --cluster-signing-key-file=none",
            "--cluster-signing-cert-file=key --cluster-signing-key-file=key",
            "--service-account-private-key-file=crt",
            "--cluster-signing-duration=x",
        ] {
            assert!(options(line).is_err(), "{line}");
        }
    }
}
