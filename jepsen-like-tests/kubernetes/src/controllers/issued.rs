//! Decodes the certificates and tokens that controllers issue, so that their contents can be
//! compared although their signatures differ.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};

/// Replaces the certificate of a signing request, or the token of a Secret, with its contents. A
/// value that cannot be decoded stays as it is.
pub(super) fn decode_credentials(object: &mut Value) {
    let mut replace = |pointer, decode: fn(&[u8]) -> Option<Value>| {
        let field = object.pointer_mut(pointer)?;
        *field = decode(&BASE64_STANDARD.decode(field.as_str()?).ok()?)?;
        Some(())
    };
    replace("/status/certificate", decode_certificate);
    replace("/data/token", decode_claims);
}

fn decode_certificate(pem: &[u8]) -> Option<Value> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let extensions = certificate.extensions().iter().map(|it| {
        let value = format!("{:?}", it.parsed_extension());
        (it.oid.to_id_string(), json!({"critical": it.critical, "value": value}))
    });
    let validity = certificate.validity();
    Some(json!({
        "subject": certificate.subject().to_string(),
        "issuer": certificate.issuer().to_string(),
        "key": BASE64_STANDARD.encode(certificate.public_key().raw),
        "seconds": validity.not_after.timestamp() - validity.not_before.timestamp(),
        "extensions": extensions.collect::<Value>(),
    }))
}

fn decode_claims(token: &[u8]) -> Option<Value> {
    let claims = token.split(|byte| *byte == b'.').nth(1)?;
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
}
