//! Requests for certificates, in the form of PKCS #10.
//!
//! Invariant: a request is accepted only if the key in it signed it, so that a client cannot get a
//! certificate for a key that it does not have.

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;

use crate::key::{parts, verifier};

/// Why a certificate request is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// It is not in the armour of PEM.
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NotPem,
    /// Its content is something else.
    #[error("asn1: structure error: malformed certificate request")]
    Malformed,
    /// The kind of its signature is unknown, or no longer safe.
    #[error("x509: cannot verify signature: algorithm unimplemented")]
    UnknownAlgorithm,
    /// An RSA key did not sign it.
    #[error("crypto/rsa: verification error")]
    WrongRsaSignature,
    /// A key of an elliptic curve did not sign it.
    #[error("x509: ECDSA verification failure")]
    WrongSignature,
}

/// A name that a certificate is valid for besides its subject's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlternativeName {
    /// An email address.
    Email(String),
    /// A name of the DNS.
    Dns(String),
    /// A URI.
    Uri(String),
    /// An address: 4 or 16 bytes.
    Ip(Vec<u8>),
}

/// A part of the subject, as it stands in the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SubjectPart {
    /// The attribute's identifier, without its tag.
    pub(crate) attribute: Vec<u8>,
    /// The universal tag of the value.
    pub(crate) tag: u32,
    pub(crate) value: Vec<u8>,
}

/// A request, read and found to be signed by its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The subject's common name; empty when there is none.
    pub common_name: String,
    /// The subject's organizations.
    pub organizations: Vec<String>,
    /// Other names.
    pub names: Vec<AlternativeName>,
    pub(crate) subject: Vec<SubjectPart>,
    /// The key, as certificates hold it.
    pub(crate) key: Vec<u8>,
}

/// Attributes of a subject that certificates are given, by the last number of their identifier
/// (2.5.4.x): name, serial number, country, place, province, street, organization, unit, postal
/// code. *Source*: Go's `pkix.Name`, which drops all others.
const ATTRIBUTES: [u8; 9] = [3, 5, 6, 7, 8, 9, 10, 11, 17];

impl CertificateRequest {
    /// An unsigned request, for code that checks requests.
    #[must_use]
    pub fn new(common_name: &str, organizations: Vec<String>, names: Vec<AlternativeName>) -> Self {
        let (subject, key) = (Vec::new(), Vec::new());
        let common_name = common_name.to_owned();
        CertificateRequest { common_name, organizations, names, subject, key }
    }

    /// Reads a request.
    ///
    /// *Errors*: it is malformed, or its signature is invalid.
    pub fn from_pem(pem: &[u8]) -> Result<Self, RequestError> {
        let block = Pem::iter_from_buffer(pem).next().and_then(Result::ok);
        let block = block.filter(|block| block.label == "CERTIFICATE REQUEST");
        Self::from_der(&block.ok_or(RequestError::NotPem)?.contents)
    }

    /// Reads a request that is not in the armour of PEM.
    ///
    /// *Errors*: it is malformed, or its signature is invalid.
    pub fn from_der(der: &[u8]) -> Result<Self, RequestError> {
        let request = parse(der)?;
        let info = &request.certification_request_info;
        check_signature(der, info.subject_pki.raw)?;
        let text = |part: &x509_parser::x509::AttributeTypeAndValue<'_>| {
            part.as_str().unwrap_or_default().to_owned()
        };
        Ok(CertificateRequest {
            common_name: info.subject.iter_common_name().last().map(text).unwrap_or_default(),
            organizations: info.subject.iter_organization().map(text).collect(),
            names: names(&request),
            subject: subject(&request),
            key: info.subject_pki.raw.to_vec(),
        })
    }

    /// The SubjectPublicKeyInfo of a request, without checking its signature.
    ///
    /// *Errors*: it is malformed.
    pub fn key_in(der: &[u8]) -> Result<Vec<u8>, RequestError> {
        parse(der).map(|request| request.certification_request_info.subject_pki.raw.to_vec())
    }
}

fn parse(der: &[u8]) -> Result<X509CertificationRequest<'_>, RequestError> {
    match X509CertificationRequest::from_der(der) {
        Ok(([], request)) => Ok(request),
        _ => Err(RequestError::Malformed),
    }
}

/// Whether the key in a request signed it.
fn check_signature(request: &[u8], key: &[u8]) -> Result<(), RequestError> {
    let parsed = yasna::parse_der(request, |reader| {
        reader.read_sequence(|reader| {
            let message = reader.next().read_der()?;
            let kind = reader.next().read_tagged_der()?;
            let (signature, _) = reader.next().read_bitvec_bytes()?;
            Ok((message, kind, signature))
        })
    });
    let (message, kind, signature) = parsed.map_err(|_| RequestError::Malformed)?;
    let (key_kind, bits) = parts(key).ok_or(RequestError::Malformed)?;
    let verifier = verifier(&key_kind, kind.value()).ok_or(RequestError::UnknownAlgorithm)?;
    let is_rsa = *rustls::pki_types::alg_id::RSA_ENCRYPTION == *key_kind;
    let wrong = if is_rsa { RequestError::WrongRsaSignature } else { RequestError::WrongSignature };
    verifier.verify_signature(&bits, &message, &signature).map_err(|_| wrong)
}

fn subject(request: &X509CertificationRequest<'_>) -> Vec<SubjectPart> {
    let parts = request.certification_request_info.subject.iter_attributes();
    let parts = parts.map(|part| SubjectPart {
        attribute: part.attr_type().as_bytes().to_vec(),
        tag: part.attr_value().tag().0,
        value: part.as_slice().to_vec(),
    });
    // 2.5.4 is 0x55 0x04.
    let known = |part: &SubjectPart| match part.attribute[..] {
        [0x55, 0x04, last] => ATTRIBUTES.contains(&last),
        _ => false,
    };
    parts.filter(known).collect()
}

fn names(request: &X509CertificationRequest<'_>) -> Vec<AlternativeName> {
    let extensions = request.requested_extensions().into_iter().flatten();
    let names = extensions.filter_map(|extension| match extension {
        ParsedExtension::SubjectAlternativeName(names) => Some(&names.general_names),
        _ => None,
    });
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::RFC822Name(text) => Some(AlternativeName::Email((*text).to_owned())),
        GeneralName::DNSName(text) => Some(AlternativeName::Dns((*text).to_owned())),
        GeneralName::URI(text) => Some(AlternativeName::Uri((*text).to_owned())),
        GeneralName::IPAddress(bytes) => Some(AlternativeName::Ip(bytes.to_vec())),
        _ => None,
    };
    names.flatten().filter_map(name).collect()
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
        let key = KeyPair::generate().expect("made");
        params.serialize_request(&key).expect("signed").pem().expect("a text")
    }

    #[test]
    fn who_asks_and_for_which_names_is_read() {
        let request = CertificateRequest::from_pem(request(&["a.b", "10.0.0.1"]).as_bytes());
        let request = request.expect("valid");
        assert_eq!(
            (&*request.common_name, &request.organizations[..]),
            ("joe", &["dev".into()][..])
        );
        let names = [AlternativeName::Dns("a.b".into()), AlternativeName::Ip(vec![10, 0, 0, 1])];
        assert_eq!(request.names, names);
        assert_eq!(request.subject.len(), 2);
    }

    #[test]
    fn a_request_that_its_key_did_not_sign_is_refused() {
        let pem = request(&[]);
        let mut block = Pem::iter_from_buffer(pem.as_bytes()).next().expect("one").expect("valid");
        let last = block.contents.len() - 1;
        block.contents[last] ^= 1;
        let armour = |bytes: &[u8]| {
            use base64::Engine as _;
            let text = base64::engine::general_purpose::STANDARD.encode(bytes);
            let label = "CERTIFICATE REQUEST-----";
            format!("-----BEGIN {label}\n{text}\n-----END {label}\n")
        };
        let read = |pem: &str| CertificateRequest::from_pem(pem.as_bytes()).map(drop);
        assert_eq!(read(&armour(&block.contents)), Err(RequestError::WrongSignature));
        assert_eq!(read(&armour(&block.contents[..99])), Err(RequestError::Malformed));
        assert_eq!(read("x"), Err(RequestError::NotPem));
    }
}
