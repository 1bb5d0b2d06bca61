//! ClusterTrustBundle: a set of CA certificates that pods can trust.

use std::collections::BTreeMap;

use api_base::status::FieldErrors;
use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::text_or;
use api_base::validation::at::At;
use api_base::validation::checks;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use serde_json::json;
use values::formats;

use super::certificate_signing_request::{FIELDS, selectable_fields};
use super::signers::validate_signer_name;

/// The definition of the ClusterTrustBundle kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        create: |new, errors| validate_bundle(new, None, errors),
        update: |new, old, errors| validate_bundle(new, Some(old), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        unconditional_update: false,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("certificates.k8s.io", "ClusterTrustBundle")
};

fn validate_bundle(new: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let (name, signer) = (new.at("metadata.name"), new.at("spec.signerName"));
    let prefix = format!("{}:", signer.text().replace('/', ":"));
    let prefix = if signer.is_empty() { "" } else { &prefix };
    match name.text().strip_prefix(prefix) {
        // A missing name is reported elsewhere.
        _ if name.is_empty() => {}
        _ if signer.is_empty() && name.text().contains(':') => {
            let message = "ClusterTrustBundle without signer name must not have \":\" in its name";
            name.invalid(errors, message);
        }
        Some(suffix) => {
            for fault in formats::dns_subdomain(suffix) {
                name.invalid(errors, fault);
            }
        }
        None => {
            let signer = signer.text();
            let message = format!(
                "ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
            );
            name.invalid(errors, message);
        }
    }
    if !signer.is_empty() {
        validate_signer_name(&signer, errors);
    }
    let trusted = new.at("spec.trustBundle");
    if let Some(old) = old {
        checks::immutable_text(&signer, &old.at("spec.signerName"), errors);
        if old.text_of("spec.trustBundle") == trusted.text() {
            return;
        }
    }
    const BYTES_MAX: usize = 1024 * 1024;
    if trusted.text().len() > BYTES_MAX {
        return trusted.too_long(errors, BYTES_MAX);
    }
    for fault in bundle_errors(trusted.text()) {
        trusted.invalid_as(errors, "<value omitted>", fault);
    }
}

/// Returns the errors in a PEM bundle, which must consist of CA certificates without duplicates.
fn bundle_errors(text: &str) -> Vec<String> {
    let mut anchors: BTreeMap<Vec<u8>, Vec<String>> = BTreeMap::new();
    let mut faults = Vec::new();
    for (index, pem) in credentials::pem::blocks(text.as_bytes()).flatten().enumerate() {
        if pem.label != "CERTIFICATE" {
            faults.push(format!("entry {index} has bad block type: {}", pem.label));
            continue;
        }
        if pem.has_headers {
            faults.push(format!("entry {index} has PEM block headers"));
            continue;
        }
        let Some(certificate) = credentials::Certificate::from_der(&pem.contents) else {
            faults.push(format!("entry {index} does not parse as X.509"));
            continue;
        };
        if !certificate.is_ca {
            faults.push(format!("entry {index} does not have the CA bit set"));
            continue;
        }
        anchors.entry(pem.contents).or_default().push(index.to_string());
    }
    if faults.is_empty() && anchors.is_empty() {
        faults.push("at least one trust anchor must be provided".to_owned());
    }
    if faults.is_empty() {
        for indices in anchors.values().filter(|indices| indices.len() > 1) {
            faults.push(format!("duplicate trust anchor (indices [{}])", indices.join(" ")));
        }
    }
    faults
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("SignerName", "The signer that the bundle is associated with.", |object, _| {
        json!(text_or(object, "spec.signerName", "<none>"))
    }),
]);
