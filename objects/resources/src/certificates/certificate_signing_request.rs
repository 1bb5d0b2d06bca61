//! CertificateSigningRequest: a request for a certificate, and its result.
//!
//! Must not know: which component signs the certificates.

use std::collections::HashSet;

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::{FieldErrors, quoted};
use api_base::tables::age::human;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, condition, items, text, text_or};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, set};
use api_base::validation::metadata::NameRule;
use credentials::{Certificate, CertificateRequest};
use registry::kind::{GENERIC, Hooks, Kind, ObjectPart, Requester};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, scalars};
use registry::{Behaviour, Registry};
use schema::Value;
use schema::apply::Mask;
use serde_json::json;

use super::request_changes::{self as changes, RequestPart};
use super::signers::validate_signer_name;

/// The definition of the CertificateSigningRequest kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::PathSegment,
        record_requester,
        prepare_create: |request| edit::remove(request, "status"),
        prepare_update: |new, old| {
            edit::take_from(new, old, "spec");
            edit::take_from(new, old, "status");
        },
        prepare_status: changes::keep_decisions,
        create: validate_request,
        update: |new, old, errors| validate_update(new, old, RequestPart::Metadata, errors),
        status: |new, old, errors| validate_update(new, old, RequestPart::Status, errors),
        ..GENERIC
    },
    rule: ResourceRule {
        fields: FIELDS,
        extract: Some(selectable_fields),
        field_masks: &[
            ("", Mask::without(&["spec", "status"])),
            ("status", Mask::without(&["spec", "status.conditions"])),
            ("approval", Mask::without(&["spec", "status.certificate"])),
        ],
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    parts: &[ObjectPart {
        name: "approval",
        keep_others: changes::keep_all_but_conditions,
        validate: |new, old, errors| validate_update(new, old, RequestPart::Approval, errors),
    }],
    behaviour: &SigningRequestBehaviour,
    ..Kind::of("certificates.k8s.io", "CertificateSigningRequest")
};

struct SigningRequestBehaviour;

impl Behaviour for SigningRequestBehaviour {
    fn prepare_subresource(&self, registry: &Registry, new: &mut Value, old: &Value) {
        changes::fill_condition_times(new, old, &registry.seams().now_text());
    }
}

/// Decodes a base64 field. Returns no bytes if the field is missing or invalid.
pub fn decode_base64(text: &Value) -> Vec<u8> {
    values::base64::decode(text.as_str().unwrap_or_default()).unwrap_or_default()
}

fn validate_update(new: &At, old: &At, part: RequestPart, errors: &mut FieldErrors) {
    validate_request(new, errors);
    changes::validate(new, old, part, errors);
}

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

fn record_requester(request: &mut Value, requester: &Requester) {
    let Some(spec) = ensure_object(request, "spec") else { return };
    for field in ["username", "uid", "groups", "extra"] {
        edit::remove(spec, field);
    }
    set(spec, "username", requester.name);
    if !requester.uid.is_empty() {
        set(spec, "uid", requester.uid);
    }
    if !requester.groups.is_empty() {
        set(spec, "groups", requester.groups.to_vec());
    }
    if !requester.extra.is_empty()
        && let Some(extra) = ensure_object(spec, "extra")
    {
        requester.extra.iter().for_each(|(key, values)| set(extra, key, values.clone()));
    }
}

fn validate_request(object: &At, errors: &mut FieldErrors) {
    let spec = object.at("spec");
    let (request, usages) = (spec.at("request"), spec.at("usages"));
    if let Err(fault) = CertificateRequest::from_pem(&decode_base64(request.value)) {
        request.invalid(errors, fault.to_string());
    }
    if usages.is_empty() {
        usages.required(errors, "");
    }
    for usage in usages.items() {
        checks::one_of(&usage, errors, &USAGES);
    }
    let mut seen = HashSet::new();
    for usage in usages.items().filter(|usage| !seen.insert(usage.text())) {
        usage.duplicate(errors);
    }
    let signer = spec.at("signerName");
    if signer.text() == "kubernetes.io/legacy-unknown" {
        signer.invalid(errors, "the legacy signerName is not allowed via this API version");
    } else {
        validate_signer_name(&signer, errors);
    }
    let seconds = spec.at("expirationSeconds");
    if seconds.is_set() && seconds.int() < 600 {
        let message = "may not specify a duration less than 600 seconds (10 minutes)";
        seconds.invalid(errors, message);
    }
    changes::validate_conditions(&object.at("status.conditions"), errors);
    let certificate = object.at("status.certificate");
    if !certificate.is_empty()
        && let Some(message) = find_chain_fault(&decode_base64(certificate.value))
    {
        certificate.invalid_as(errors, "<certificate data>", message);
    }
}

/// Returns the reason why a text is not a chain of PEM certificates.
fn find_chain_fault(chain: &[u8]) -> Option<String> {
    let mut fault = Some("must contain at least one CERTIFICATE PEM block");
    for block in credentials::pem::blocks(chain).flatten() {
        if block.label != "CERTIFICATE" {
            return Some(format!(
                "only CERTIFICATE PEM blocks are allowed, found {}",
                quoted(&block.label)
            ));
        }
        fault = if block.has_headers {
            Some("no PEM block headers are permitted")
        } else if block.contents.is_empty() {
            Some("found CERTIFICATE PEM block containing 0 certificates")
        } else {
            Certificate::from_der(&block.contents)
                .is_none()
                .then_some("x509: malformed certificate")
        };
        if fault.is_some() {
            break;
        }
    }
    fault.map(str::to_owned)
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    AGE,
    Column::string("SignerName", "The signer that the request is addressed to.", |object, _| {
        json!(text_or(object, "spec.signerName", "<none>"))
    }),
    Column::string("Requestor", "The user who made the request.", |object, _| {
        json!(text(object, "spec.username"))
    }),
    Column::string(
        "RequestedDuration",
        "The requested lifetime of the certificate.",
        |object, _| match at(object, "spec.expirationSeconds").as_i64() {
            Some(seconds) => json!(human(jiff::SignedDuration::from_secs(seconds))),
            None => json!("<none>"),
        },
    ),
    Column::string("Condition", "The outcome of the request.", |object, _| {
        json!(signing_condition(object))
    }),
]);

fn signing_condition(request: &Value) -> String {
    let has = |kind: &str| condition(items(request, "status.conditions"), kind).is_some();
    let decision = match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    };
    let failed = if has("Failed") { ",Failed" } else { "" };
    let issued = if text(request, "status.certificate").is_empty() { "" } else { ",Issued" };
    format!("{decision}{failed}{issued}")
}

pub(super) const FIELDS: FieldLabels = FieldLabels {
    supported: &[NAME_FIELD, "spec.signerName"],
    renamed: &[],
    message_style: UnknownFieldMessage::NotSupported,
};

pub(super) fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["spec.signerName"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn csr_records_the_authenticated_requester_and_ignores_a_claimed_identity() {
        let mut object = json!({ "spec": { "username": "admin", "groups": ["system:masters"] } });
        let groups = ["nodes".to_owned()];
        let requester = Requester { name: "node-1", uid: "", groups: &groups, extra: &[] };
        (KIND.hooks.record_requester)(&mut object, &requester);
        assert_eq!(object, json!({ "spec": { "username": "node-1", "groups": ["nodes"] } }));
    }
}
