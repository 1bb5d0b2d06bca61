//! PodCertificateRequest: a node's request for a certificate on behalf of a pod.

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::{BadValue, FieldErrors, Status, quoted};
use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{items, labels, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{fill, with};
use async_trait::async_trait;
use credentials::{CertificateRequest, RequestedKey, RequestedKeyError};
use registry::kind::{Hooks, Kind, NAMED};
use registry::request::{RequestContext, Target};
use registry::rules::{ResourceRule, StatusMetadata};
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalars};
use registry::{Behaviour, Registry};
use schema::Value;
use serde_json::json;
use values::formats;

use super::pod_certificate;
use super::signers::{
    LIFE_SECONDS_MIN, is_authorized_for_signer, life_seconds_max, validate_signer_name,
    validate_user_annotations,
};

/// The definition of the PodCertificateRequest kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |request| {
            with(request, "spec", |spec| fill(spec, "maxExpirationSeconds", 86_400));
        },
        create: |request, errors| self::validate_spec(&request.at("spec"), errors),
        update: |new, old, errors| checks::immutable(&new.at("spec"), &old.at("spec"), errors),
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        status_metadata: StatusMetadata::KeepAll,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &PodCertificateRequestBehaviour,
    ..Kind::of("certificates.k8s.io", "PodCertificateRequest")
};

struct PodCertificateRequestBehaviour;

#[async_trait]
#[outline::bodies]
impl Behaviour for PodCertificateRequestBehaviour {
    async fn validate_status(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        let mut errors = FieldErrors::new();
        pod_certificate::validate_status_update(
            &At::root(new),
            &At::root(old),
            registry.seams(),
            &mut errors,
        );
        let signer = text(old, "spec.signerName");
        if errors.is_empty()
            && new["status"] != old["status"]
            && !is_authorized_for_signer(context, "sign", signer)
        {
            let (user, signer) = (quoted(&context.user.name), quoted(signer));
            let message = format!("User {user} is not permitted to \"sign\" for signer {signer}");
            At::root(new).at("spec.signerName").forbidden(&mut errors, message);
        }
        match errors.is_empty() {
            true => Ok(()),
            false => Err(registry.invalid(&target.resource, new, errors)),
        }
    }
}

/// Validates the subject, the signer and the proof of possession of the key.
fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    const UID_BYTES_MAX: usize = 128;
    let signer = spec.at("signerName");
    validate_signer_name(&signer, errors);
    validate_user_annotations(&spec.at("unverifiedUserAnnotations"), errors);
    for (name, uid) in [
        ("podName", "podUID"),
        ("serviceAccountName", "serviceAccountUID"),
        ("nodeName", "nodeUID"),
    ] {
        checks::format(&spec.at(name), errors, formats::dns_subdomain);
        let uid = spec.at(uid);
        if uid.is_empty() {
            uid.invalid_as(errors, "", "must not be empty");
        } else if uid.text().len() > UID_BYTES_MAX {
            uid.too_long(errors, UID_BYTES_MAX);
        }
    }
    let seconds = spec.at("maxExpirationSeconds");
    if !seconds.is_set() {
        return seconds.required(errors, "must be set");
    }
    let longest = life_seconds_max(signer.text());
    if !(LIFE_SECONDS_MIN..=longest).contains(&seconds.int()) {
        seconds.invalid(errors, format!("must be in the range [{LIFE_SECONDS_MIN}, {longest}]"));
    }
    let has = |field: &'static str| !spec.of_any_type().at(field).is_empty();
    let given = ["stubPKCS10Request", "pkixPublicKey", "proofOfPossession"].map(has);
    match given {
        [true, false, false] => validate_pkcs10_request(&spec.at("stubPKCS10Request"), errors),
        [false, true, true] => validate_proof_of_possession(spec, errors),
        _ => {
            let message = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) \
                         must be set";
            spec.invalid_as(errors, BadValue::Omitted, message);
        }
    }
}

/// The maximum size of a public key, a proof of possession or a PKCS#10 request. *Units*: bytes.
const PROOF_MAX: usize = 10 * 1024;

/// Decodes a base64 field. Reports an error and returns `None` if the decoded value is too long.
fn decode_limited(at: &At, errors: &mut FieldErrors) -> Option<Vec<u8>> {
    let bytes = values::base64::decode(at.text()).unwrap_or_default();
    if bytes.len() > PROOF_MAX {
        at.too_long(errors, PROOF_MAX);
        return None;
    }
    Some(bytes)
}

/// Returns the error message for an invalid key. `malformed` is the field-specific message for a
/// key that cannot be parsed.
fn key_error_message(error: RequestedKeyError, malformed: &'static str) -> &'static str {
    match error {
        RequestedKeyError::Malformed => malformed,
        RequestedKeyError::Curve(_) => "elliptic public keys must use curve P256 or P384",
        RequestedKeyError::Modulus(_) => "RSA keys must have modulus size 3072 or 4096",
        RequestedKeyError::Kind => {
            "unknown public key type; supported types are Ed25519, ECDSA, and RSA"
        }
    }
}

/// Validates a PKCS#10 request. Only its public key and its signature by that key are checked.
fn validate_pkcs10_request(at: &At, errors: &mut FieldErrors) {
    let Some(request) = decode_limited(at, errors) else { return };
    let malformed = "must be a valid PKCS#10 CSR";
    let Ok(key) = CertificateRequest::key_in(&request) else {
        return at.invalid_as(errors, BadValue::Omitted, malformed);
    };
    if let Err(error) = RequestedKey::from_info(&key) {
        let bad_value = match error {
            RequestedKeyError::Curve(_) | RequestedKeyError::Modulus(_) => error.to_string().into(),
            _ => BadValue::Omitted,
        };
        // Compat: kube-apiserver's message names P521 only for this field.
        let message = match error {
            RequestedKeyError::Curve(_) => {
                "elliptic public keys must use curve P256, P384, or P521"
            }
            _ => key_error_message(error, malformed),
        };
        at.invalid_as(errors, bad_value, message);
    } else if CertificateRequest::from_der(&request).is_err() {
        at.invalid_as(errors, BadValue::Omitted, "invalid signature");
    }
}

/// Validates a public key and its proof of possession, which is a signature of the pod's UID.
fn validate_proof_of_possession(spec: &At, errors: &mut FieldErrors) {
    let (key, proof) = (spec.at("pkixPublicKey"), spec.at("proofOfPossession"));
    let Some(info) = decode_limited(&key, errors) else { return };
    let Some(signature) = decode_limited(&proof, errors) else { return };
    match RequestedKey::from_info(&info) {
        Ok(known) if known.is_proved_by(spec.text_of("podUID").as_bytes(), &signature) => {}
        Ok(_) => {
            let message = "could not verify proof-of-possession signature";
            proof.invalid_as(errors, BadValue::Omitted, message);
        }
        Err(error) => {
            let message = key_error_message(error, "must be a valid PKIX-serialized public key");
            match error {
                RequestedKeyError::Curve(_) | RequestedKeyError::Modulus(_) => {
                    key.invalid_as(errors, error.to_string(), message);
                }
                _ => key.invalid(errors, message),
            }
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("PodName", "The pod that the certificate is for.", |object, _| {
        json!(text(object, "spec.podName"))
    }),
    Column::string("ServiceAccountName", "The pod's service account.", |object, _| {
        json!(text(object, "spec.serviceAccountName"))
    }),
    Column::string("NodeName", "The pod's node.", |object, _| json!(text(object, "spec.nodeName"))),
    Column::string("SignerName", "The signer that the request is addressed to.", |object, _| {
        json!(text(object, "spec.signerName"))
    }),
    Column::string("State", "The outcome of the request.", |object, _| {
        let mut conditions = items(object, "status.conditions").iter().rev();
        let last = conditions.find_map(|condition| match text(condition, "type") {
            state @ ("Issued" | "Denied" | "Failed") => Some(state),
            _ => None,
        });
        json!(last.unwrap_or("Pending"))
    }),
    Column::string(
        "UnverifiedUserAnnotations",
        "Unverified annotations that the pod passes to the signer.",
        |object, _| json!(labels(object, "spec.unverifiedUserAnnotations")),
    ),
]);

const FIELDS: FieldLabels = FieldLabels {
    supported: &[NAME_FIELD, NAMESPACE_FIELD, "spec.signerName", "spec.podName", "spec.nodeName"],
    renamed: &[],
    message_style: UnknownFieldMessage::NotSupported,
};

fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["spec.signerName", "spec.podName", "spec.nodeName"])
}
