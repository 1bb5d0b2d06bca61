//! Validation of ClusterTrustBundles and pod certificates as sources of a projected volume.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::{checks, go_value};
use values::formats;

use super::signers::{
    LIFE_SECONDS_MIN, life_seconds_max, validate_signer_name, validate_user_annotations,
};

/// The fields of a projection source that hold file paths within the volume.
pub(crate) const PATHS: [&str; 4] = [
    "clusterTrustBundle.path",
    "podCertificate.credentialBundlePath",
    "podCertificate.keyPath",
    "podCertificate.certificateChainPath",
];
const KEY_TYPES: [&str; 6] =
    ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];

/// Validates one projection source. The values of [`PATHS`] are checked by the volume's validation.
pub(crate) fn validate(source: &At, errors: &mut FieldErrors) {
    let (bundle, certificate) = (source.at("clusterTrustBundle"), source.at("podCertificate"));
    if bundle.is_set() {
        validate_trust_bundle(&bundle, errors);
    }
    if certificate.is_set() {
        validate_pod_certificate(&certificate, errors);
        if PATHS[1..].iter().all(|path| source.text_of(path).is_empty()) {
            let fields = "credentialBundlePath, keyPath, and certificateChainPath";
            certificate.required(errors, format!("specify at least one of {fields}"));
        }
    }
}

fn validate_trust_bundle(bundle: &At, errors: &mut FieldErrors) {
    let (name, signer) = (bundle.at("name"), bundle.at("signerName"));
    let selector = bundle.at("labelSelector");
    match (name.is_set(), signer.is_set()) {
        (true, true) => {
            let formatted = go_value::format(bundle.value, "core/v1.ClusterTrustBundleProjection");
            bundle.invalid_as(errors, formatted, "only one of name and signerName may be used");
        }
        (true, false) => {
            if name.is_empty() {
                name.required(errors, "must be a valid object name");
            }
            // The name of a bundle that has a signer starts with the signer's name and a colon.
            for fault in formats::dns_subdomain(name.text().rsplit(':').next().unwrap_or_default())
            {
                name.invalid(errors, format!("not a valid clustertrustbundlename: {fault}"));
            }
            if selector.is_set() {
                selector.invalid(errors, "labelSelector must be unset if name is specified");
            }
        }
        (false, true) => {
            if signer.is_empty() {
                signer.required(errors, "must be a valid signer name");
            }
            validate_signer_name(&signer, errors);
            checks::label_selector(&selector, errors);
        }
        (false, false) => bundle.required(errors, "either name or signerName must be specified"),
    }
    checks::required(&bundle.at("path"), errors);
}

fn validate_pod_certificate(certificate: &At, errors: &mut FieldErrors) {
    let (signer, key_type) = (certificate.at("signerName"), certificate.at("keyType"));
    validate_signer_name(&signer, errors);
    validate_user_annotations(&certificate.at("userAnnotations"), errors);
    if !KEY_TYPES.contains(&key_type.text()) {
        key_type.not_supported(errors, &KEY_TYPES);
    }
    let seconds = certificate.at("maxExpirationSeconds");
    let longest = life_seconds_max(signer.text());
    let rule = "if provided, maxExpirationSeconds must be";
    if seconds.is_set() && seconds.int() < LIFE_SECONDS_MIN {
        seconds.invalid(errors, format!("{rule} >= {LIFE_SECONDS_MIN}"));
    } else if seconds.int() > longest {
        seconds.invalid(errors, format!("{rule} <= {longest}"));
    }
}
