//! Certificate signing requests in PKCS #10 format.
//!
//! Invariant: a request is accepted only if it is signed by the key that it contains, so that a
//! client cannot get a certificate for a key that it does not have.

use crate::der::{self, Element};
use crate::key::PublicKey;
use crate::key_info::{split_key_info, verifier};
pub use crate::names::AlternativeName;
use crate::names::{Subject, alternative_names};
use crate::pem;

/// 1.2.840.113549.1.9.14, the attribute that holds the requested extensions.
const EXTENSION_REQUEST: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x0e];

/// The reason why a certificate request is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The data is not a PEM block of type `CERTIFICATE REQUEST`.
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NotPem,
    /// The content is not a valid PKCS #10 request.
    #[error("asn1: structure error: malformed certificate request")]
    Malformed,
    /// The signature algorithm is unknown or insecure.
    #[error("x509: cannot verify signature: algorithm unimplemented")]
    UnknownAlgorithm,
    /// The request's RSA signature is invalid.
    #[error("crypto/rsa: verification error")]
    WrongRsaSignature,
    /// The request's elliptic-curve signature is invalid.
    #[error("x509: ECDSA verification failure")]
    WrongSignature,
}

/// A parsed certificate request whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The subject's last common name; empty when there is none.
    pub common_name: String,
    /// The subject's organizations.
    pub organizations: Vec<String>,
    /// The requested subject alternative names.
    pub names: Vec<AlternativeName>,
    /// The whole subject, from which the signer takes the attributes that name no user or group.
    pub(crate) subject: Subject,
    /// The public key, as a SubjectPublicKeyInfo.
    pub key: Vec<u8>,
}

impl CertificateRequest {
    /// Creates an unsigned request, for code that checks requests.
    #[must_use]
    pub fn new(common_name: &str, organizations: Vec<String>, names: Vec<AlternativeName>) -> Self {
        let (subject, key) = (Subject::default(), Vec::new());
        let common_name = common_name.to_owned();
        CertificateRequest { common_name, organizations, names, subject, key }
    }

    /// Sets the key, for a caller that holds the private key itself.
    #[must_use]
    pub fn with_key(self, key: &PublicKey) -> Self {
        CertificateRequest { key: key.to_der(), ..self }
    }

    /// Parses a PEM-encoded request.
    ///
    /// *Errors*: the request is malformed, or its signature is invalid.
    pub fn from_pem(pem: &[u8]) -> Result<Self, RequestError> {
        let block = pem::blocks(pem).next().and_then(Result::ok);
        let block = block.filter(|block| block.label == "CERTIFICATE REQUEST");
        Self::from_der(&block.ok_or(RequestError::NotPem)?.contents)
    }

    /// Parses a DER-encoded request.
    ///
    /// *Errors*: the request is malformed, or its signature is invalid.
    pub fn from_der(der: &[u8]) -> Result<Self, RequestError> {
        let request = parse(der).ok_or(RequestError::Malformed)?;
        check_signature(der, &request.key)?;
        Ok(request)
    }

    /// Returns the SubjectPublicKeyInfo of a request, without checking its signature.
    ///
    /// *Errors*: the request is malformed.
    pub fn key_in(der: &[u8]) -> Result<Vec<u8>, RequestError> {
        parse(der).map(|request| request.key).ok_or(RequestError::Malformed)
    }
}

fn parse(der: &[u8]) -> Option<CertificateRequest> {
    let [content, algorithm, signature] = Element::read(der)?.fields()?;
    let [version, subject, key, attributes] = content.fields()?;
    version.expect(der::INTEGER)?;
    algorithm.expect(der::SEQUENCE)?;
    signature.expect(der::BIT_STRING)?;
    split_key_info(key.raw)?;
    let mut extensions = Vec::new();
    for attribute in attributes.children(der::CONTEXT_0)? {
        let [kind, values] = attribute.fields()?;
        if kind.oid()? == EXTENSION_REQUEST {
            let [list] = values.children(der::SET)?[..] else { return None };
            extensions.extend(list.children(der::SEQUENCE)?);
        }
    }
    let subject = Subject::read(subject.raw)?;
    let mut names = alternative_names(&extensions)?;
    // Compat: Kubernetes checks and signs the names in this order.
    names.sort_by_key(|name| match name {
        AlternativeName::Dns(_) => 0,
        AlternativeName::Email(_) => 1,
        AlternativeName::Ip(_) => 2,
        AlternativeName::Uri(_) => 3,
    });
    Some(CertificateRequest {
        common_name: subject.common_name().to_owned(),
        organizations: subject.organizations(),
        names,
        subject,
        key: key.raw.to_vec(),
    })
}

/// Checks that a key signed a request.
fn check_signature(signed: &[u8], key: &[u8]) -> Result<(), RequestError> {
    let parsed = yasna::parse_der(signed, |reader| {
        reader.read_sequence(|reader| {
            let message = reader.next().read_der()?;
            let kind = reader.next().read_tagged_der()?;
            let (signature, _) = reader.next().read_bitvec_bytes()?;
            Ok((message, kind, signature))
        })
    });
    let (message, kind, signature) = parsed.map_err(|_| RequestError::Malformed)?;
    let (key_kind, bits) = split_key_info(key).ok_or(RequestError::Malformed)?;
    let verifier = verifier(&key_kind, kind.value()).ok_or(RequestError::UnknownAlgorithm)?;
    let is_rsa = *rustls::pki_types::alg_id::RSA_ENCRYPTION == *key_kind;
    let wrong = if is_rsa { RequestError::WrongRsaSignature } else { RequestError::WrongSignature };
    verifier.verify_signature(&bits, &message, &signature).map_err(|_| wrong)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    fn request(names: &[&str]) -> String {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "dev");
        params.distinguished_name.push(DnType::CommonName, "joe");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
        params.serialize_request(&key).expect("signed").pem().expect("a text")
    }

    #[test]
    fn subject_and_alternative_names_are_parsed() {
        let request = CertificateRequest::from_pem(request(&["a.b", "10.0.0.1"]).as_bytes());
        let request = request.expect("valid");
        assert_eq!(
            (&*request.common_name, &request.organizations[..]),
            ("joe", &["dev".into()][..])
        );
        let names = [AlternativeName::Dns("a.b".into()), AlternativeName::Ip(vec![10, 0, 0, 1])];
        assert_eq!(request.names, names);
    }

    #[test]
    fn request_with_an_invalid_signature_or_encoding_is_rejected() {
        let pem = request(&[]);
        let mut block = pem::blocks(pem.as_bytes()).next().expect("one").expect("valid");
        let last = block.contents.len() - 1;
        block.contents[last] ^= 1;
        let armour = |bytes: &[u8]| pem::encode("CERTIFICATE REQUEST", bytes);
        let read = |pem: &str| CertificateRequest::from_pem(pem.as_bytes()).map(drop);
        assert_eq!(read(&armour(&block.contents)), Err(RequestError::WrongSignature));
        assert_eq!(read(&armour(&block.contents[..99])), Err(RequestError::Malformed));
        assert_eq!(read("x"), Err(RequestError::NotPem));
    }
}
