//! A certificate authority (CA): a certificate and its key, which sign certificate requests.
//!
//! Invariants: the certificate for a request never outlives the CA's own certificate, and is never
//! itself a CA. Only the decoded subject, names and key of a request are signed, never its raw
//! bytes. *Source*: the signing policy of kube-controller-manager.

use yasna::models::ObjectIdentifier;
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_OID, TAG_PRINTABLESTRING, TAG_UTCTIME, TAG_UTF8STRING};
use yasna::{DERWriter, DERWriterSeq, Tag};

use crate::certificate::Certificate;
use crate::der::{self, Element};
use crate::key::{KeyError, SigningKey};
use crate::names::{ATTRIBUTE_PREFIX, COMMON_NAME, ORGANIZATION, SERIAL_NUMBER, is_printable};
use crate::pem;
use crate::request::{AlternativeName, CertificateRequest};

/// How many seconds a certificate is backdated, to tolerate clock skew.
const BACKDATE_SECONDS: i64 = 5 * 60;
/// The lifetime, in seconds, below which a certificate's expiry is not backdated, so that it stays
/// valid for the full requested time.
const SHORT_SECONDS: i64 = 8 * 3600;

/// An error from loading a CA or from signing with it.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The PEM data contains no certificate.
    #[error("data does not contain any valid certificates")]
    NoCertificate,
    /// The PEM data contains no usable private key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The private key does not match the certificate.
    #[error("the private key does not match the certificate")]
    KeyMismatch,
    /// The CA's own certificate has expired.
    #[error("the signer has expired")]
    Expired,
    /// Signing failed, because the system could not provide random bytes.
    #[error("cannot sign: {0}")]
    Sign(#[from] rustls::Error),
}

/// The usages, lifetime and serial number of a certificate to sign.
#[derive(Debug, Clone)]
pub struct Terms<'a> {
    /// The key usages as the API names them, such as `client auth`. Unknown usages are ignored.
    pub usages: &'a [String],
    /// The current time, in seconds of Unix time.
    pub now_seconds: i64,
    /// The lifetime of the certificate, in seconds.
    pub seconds: i64,
    /// The serial number, which should be random.
    pub serial: [u8; 16],
}

/// A certificate authority that signs certificate requests.
#[derive(Debug, Clone)]
pub struct Authority {
    key: SigningKey,
    /// The CA's subject in DER, which becomes the issuer of signed certificates.
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
    end_seconds: i64,
}

impl Authority {
    /// Loads a CA from its certificate and key.
    ///
    /// *Errors*: the certificate or the key is missing, or they do not match.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, AuthorityError> {
        let certificate =
            Certificate::from_pem(certificate).ok_or(AuthorityError::NoCertificate)?;
        let key = SigningKey::from_pem(key)?;
        if !key.public().matches(&certificate) {
            return Err(AuthorityError::KeyMismatch);
        }
        let Certificate { raw_subject: name, extensions, validity, .. } = certificate;
        let key_id = extensions.key_id;
        Ok(Authority { key, name, key_id, end_seconds: validity.end - 1 })
    }

    /// Signs a request, and returns the certificate as PEM.
    ///
    /// *Errors*: the authority's own certificate has expired.
    pub fn sign(
        &self,
        request: &CertificateRequest,
        terms: &Terms<'_>,
    ) -> Result<String, AuthorityError> {
        let begin = terms.now_seconds - BACKDATE_SECONDS;
        let backdate = if terms.seconds < SHORT_SECONDS { 0 } else { BACKDATE_SECONDS };
        let end = (terms.now_seconds + terms.seconds - backdate).min(self.end_seconds);
        if terms.now_seconds >= self.end_seconds {
            return Err(AuthorityError::Expired);
        }
        let algorithm = self.key.public().kind().signature_identifier();
        let content = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                // The value 2 means X.509 version 3.
                writer.next().write_tagged(Tag::context(0), |writer| writer.write_u8(2));
                writer.next().write_bigint_bytes(&terms.serial, true);
                writer.next().write_sequence(|writer| writer.next().write_der(&algorithm));
                writer.next().write_der(&self.name);
                writer.next().write_sequence(|writer| {
                    write_time(writer.next(), begin);
                    write_time(writer.next(), end);
                });
                write_subject(writer.next(), request);
                writer.next().write_der(&request.key);
                writer.next().write_tagged(Tag::context(3), |writer| {
                    writer.write_sequence(|writer| self.write_extensions(writer, request, terms));
                });
            });
        });
        self.add_signature(&content)
    }

    /// Signs the self-signed certificate of this CA's successor, for clients that know only this
    /// CA. The certificate is otherwise unchanged, so the caller must have created it.
    pub fn cross_sign(&self, successor: &str) -> Result<String, AuthorityError> {
        let content = Certificate::from_pem(successor).and_then(|it| self.replace_issuer(&it.der));
        self.add_signature(&content.ok_or(AuthorityError::NoCertificate)?)
    }

    /// Returns the signed part of a certificate, with this CA as its issuer.
    fn replace_issuer(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        let [content, _, _] = Element::read(certificate)?.fields()?;
        let [version, serial, _, _, validity, subject, key, extensions] = content.fields()?;
        let extensions = Element::read(extensions.content)?.expect(der::SEQUENCE)?;
        let algorithm = self.key.public().kind().signature_identifier();
        Some(yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_der(&[version.raw, serial.raw].concat());
                writer.next().write_sequence(|writer| writer.next().write_der(&algorithm));
                writer.next().write_der(&self.name);
                writer.next().write_der(&[validity.raw, subject.raw, key.raw].concat());
                writer.next().write_tagged(Tag::context(3), |writer| {
                    writer.write_sequence(|writer| {
                        self.write_key_id(writer);
                        writer.next().write_der(extensions);
                    });
                });
            });
        }))
    }

    fn add_signature(&self, content: &[u8]) -> Result<String, AuthorityError> {
        let algorithm = self.key.public().kind().signature_identifier();
        let signature = self.key.sign(content)?;
        let certificate = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_der(content);
                writer.next().write_sequence(|writer| writer.next().write_der(&algorithm));
                writer.next().write_bitvec_bytes(&signature, signature.len() * 8);
            });
        });
        Ok(pem::encode("CERTIFICATE", &certificate))
    }

    fn write_key_id(&self, writer: &mut DERWriterSeq<'_>) {
        if let Some(id) = &self.key_id {
            write_extension(writer.next(), 35, false, |writer| {
                writer.write_sequence(|writer| {
                    let writer = writer.next();
                    writer.write_tagged_implicit(Tag::context(0), |writer| writer.write_bytes(id));
                });
            });
        }
    }

    fn write_extensions(
        &self,
        writer: &mut DERWriterSeq<'_>,
        request: &CertificateRequest,
        terms: &Terms<'_>,
    ) {
        let is_requested = |name: &str| terms.usages.iter().any(|usage| usage == name);
        let bits = KEY_USAGES.iter().filter(|(name, _)| is_requested(name));
        let bits = bits.fold(0_u16, |bits, (_, bit)| bits | (0x8000 >> bit));
        if bits != 0 {
            write_extension(writer.next(), 15, true, |writer| write_bits(writer, bits));
        }
        let mut purposes: Vec<&[u64]> = Vec::new();
        for (_, purpose) in PURPOSES.iter().filter(|(name, _)| is_requested(name)) {
            // `email protection` and `s/mime` have the same OID, which is written only once.
            if !purposes.contains(purpose) {
                purposes.push(purpose);
            }
        }
        if !purposes.is_empty() {
            write_extension(writer.next(), 37, false, |writer| {
                writer.write_sequence(|writer| {
                    for purpose in purposes {
                        writer.next().write_oid(&ObjectIdentifier::from_slice(purpose));
                    }
                });
            });
        }
        // Empty basic constraints mark the certificate as not a CA.
        write_extension(writer.next(), 19, true, |writer| writer.write_sequence(|_| {}));
        self.write_key_id(writer);
        if !request.names.is_empty() {
            write_extension(writer.next(), 17, signed_attributes(request).is_empty(), |writer| {
                writer.write_sequence(|writer| {
                    request.names.iter().for_each(|name| write_name(writer.next(), name));
                });
            });
        }
    }
}

/// The usages that map to the key usage extension, with their bit positions.
const KEY_USAGES: [(&str, u32); 10] = [
    ("signing", 0),
    ("digital signature", 0),
    ("content commitment", 1),
    ("key encipherment", 2),
    ("data encipherment", 3),
    ("key agreement", 4),
    ("cert sign", 5),
    ("crl sign", 6),
    ("encipher only", 7),
    ("decipher only", 8),
];

/// The usages that map to extended key usage OIDs, in the order that kube-controller-manager writes
/// them.
const PURPOSES: [(&str, &[u64]); 13] = [
    ("any", &[2, 5, 29, 37, 0]),
    ("server auth", &[1, 3, 6, 1, 5, 5, 7, 3, 1]),
    ("client auth", &[1, 3, 6, 1, 5, 5, 7, 3, 2]),
    ("code signing", &[1, 3, 6, 1, 5, 5, 7, 3, 3]),
    ("email protection", &[1, 3, 6, 1, 5, 5, 7, 3, 4]),
    ("s/mime", &[1, 3, 6, 1, 5, 5, 7, 3, 4]),
    ("ipsec end system", &[1, 3, 6, 1, 5, 5, 7, 3, 5]),
    ("ipsec tunnel", &[1, 3, 6, 1, 5, 5, 7, 3, 6]),
    ("ipsec user", &[1, 3, 6, 1, 5, 5, 7, 3, 7]),
    ("timestamping", &[1, 3, 6, 1, 5, 5, 7, 3, 8]),
    ("ocsp signing", &[1, 3, 6, 1, 5, 5, 7, 3, 9]),
    ("microsoft sgc", &[1, 3, 6, 1, 4, 1, 311, 10, 3, 3]),
    ("netscape sgc", &[2, 16, 840, 1, 113_730, 4, 1]),
];

/// Writes the extension with the OID 2.5.29.`last`.
fn write_extension(
    writer: DERWriter<'_>,
    last: u64,
    is_critical: bool,
    content: impl FnOnce(DERWriter<'_>),
) {
    writer.write_sequence(|writer| {
        writer.next().write_oid(&ObjectIdentifier::from_slice(&[2, 5, 29, last]));
        if is_critical {
            writer.next().write_bool(true);
        }
        writer.next().write_bytes(&yasna::construct_der(content));
    });
}

/// Writes a bit string without its trailing zero bits.
fn write_bits(writer: DERWriter<'_>, bits: u16) {
    let count = (u16::BITS - bits.trailing_zeros()) as usize;
    writer.write_bitvec_bytes(&bits.to_be_bytes()[..count.div_ceil(8)], count);
}

/// Writes a certificate time. Compat: years up to 2049 use UTCTime, which has two-digit years.
fn write_time(writer: DERWriter<'_>, seconds: i64) {
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    let time = time.to_zoned(jiff::tz::TimeZone::UTC);
    let (tag, form) = match time.year() {
        ..=2049 => (TAG_UTCTIME, "%y%m%d%H%M%SZ"),
        _ => (TAG_GENERALIZEDTIME, "%Y%m%d%H%M%SZ"),
    };
    write_as(writer, tag, time.strftime(form).to_string().as_bytes());
}

/// Writes bytes as a DER value with the given tag.
fn write_as(writer: DERWriter<'_>, tag: Tag, value: &[u8]) {
    writer.write_tagged_implicit(tag, |writer| writer.write_bytes(value));
}

/// Returns the attributes 2.5.4.x of the certificate's subject. The user and the groups come from
/// the fields that approvers have checked.
///
/// *Source*: Go's `pkix.Name`, which has this order and drops all other attributes.
fn signed_attributes(request: &CertificateRequest) -> Vec<(u8, Vec<&str>)> {
    // Country, province, locality, street and postal code come first; 11 is the organizational
    // unit.
    let order = [6, 8, 7, 9, 17, ORGANIZATION, 11, COMMON_NAME, SERIAL_NUMBER];
    let values = |number: u8| -> Vec<&str> {
        let single = match number {
            COMMON_NAME => Some(request.common_name.as_str()),
            SERIAL_NUMBER => request.subject.values(number).pop(),
            ORGANIZATION => return request.organizations.iter().map(String::as_str).collect(),
            _ => return request.subject.values(number),
        };
        single.into_iter().filter(|value| !value.is_empty()).collect()
    };
    let attributes = order.into_iter().map(|number| (number, values(number)));
    attributes.filter(|(_, values)| !values.is_empty()).collect()
}

fn write_subject(writer: DERWriter<'_>, request: &CertificateRequest) {
    let write_attribute = |writer: DERWriter<'_>, number: u8, value: &[u8]| {
        let is_plain = value.iter().all(is_printable);
        let tag = if is_plain { TAG_PRINTABLESTRING } else { TAG_UTF8STRING };
        writer.write_sequence(|writer| {
            write_as(writer.next(), TAG_OID, &[&ATTRIBUTE_PREFIX[..], &[number]].concat());
            write_as(writer.next(), tag, value);
        });
    };
    writer.write_sequence(|writer| {
        for (number, values) in signed_attributes(request) {
            writer.next().write_set_of(|writer| {
                for value in values {
                    write_attribute(writer.next(), number, value.as_bytes());
                }
            });
        }
    });
}

fn write_name(writer: DERWriter<'_>, name: &AlternativeName) {
    let (tag, value) = match name {
        AlternativeName::Email(text) => (1, text.as_bytes()),
        AlternativeName::Dns(text) => (2, text.as_bytes()),
        AlternativeName::Uri(text) => (6, text.as_bytes()),
        AlternativeName::Ip(bytes) => (7, &bytes[..]),
    };
    write_as(writer, Tag::context(tag), value);
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
    use x509_parser::prelude::FromDer as _;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn authority() -> (Authority, Vec<u8>) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        // This date is Unix time 1,893,456,000.
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let certificate = params.self_signed(&key).expect("signed");
        let authority = Authority::from_pem(&certificate.pem(), &key.serialize_pem());
        (authority.expect("a pair"), certificate.der().to_vec())
    }

    fn request() -> CertificateRequest {
        let mut params = CertificateParams::new(vec!["a.b".to_owned()]).expect("a name");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "dev");
        params.distinguished_name.push(DnType::CommonName, "joe");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let request = params.serialize_request(
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made"),
        );
        let pem = request.expect("signed").pem().expect("a text");
        CertificateRequest::from_pem(pem.as_bytes()).expect("valid")
    }

    fn signed(authority: &Authority, seconds: i64) -> Vec<u8> {
        let usages = ["client auth", "digital signature", "decipher only"].map(str::to_owned);
        let terms = Terms { usages: &usages, now_seconds: NOW, seconds, serial: [0xff; 16] };
        let pem = authority.sign(&request(), &terms).expect("signed");
        pem::blocks(pem.as_bytes()).next().expect("one").expect("valid").contents
    }

    #[test]
    fn signed_certificate_has_the_requested_subject_and_usages_and_is_not_a_ca() {
        let (authority, own) = authority();
        let der = signed(&authority, 3600);
        let (_, own) = x509_parser::certificate::X509Certificate::from_der(&own).expect("valid");
        let (rest, signed) =
            x509_parser::certificate::X509Certificate::from_der(&der).expect("valid");
        assert!(rest.is_empty());
        assert_eq!(signed.issuer().as_raw(), own.subject().as_raw());
        assert_eq!(signed.subject().to_string(), "O=dev, CN=joe");
        assert!(!signed.is_ca());
        let usage = signed.key_usage().expect("once").expect("there").value;
        assert!(usage.digital_signature() && usage.decipher_only() && !usage.key_cert_sign());
        let purposes = signed.extended_key_usage().expect("once").expect("there").value;
        assert!(purposes.client_auth && !purposes.server_auth);
        let names = signed.subject_alternative_name().expect("once").expect("there").value;
        assert_eq!(names.general_names.len(), 1);
        let parts = yasna::parse_der(&der, |reader| {
            reader.read_sequence(|reader| {
                let content = reader.next().read_der()?;
                reader.next().read_der()?;
                Ok((content, reader.next().read_bitvec_bytes()?.0))
            })
        });
        let (content, signature) = parts.expect("a certificate");
        let public = authority.key.public();
        let (kind, bits) = crate::key_info::split_key_info(&public.to_der()).expect("a key");
        let verifier =
            crate::key_info::verifier(&kind, &public.kind().signature_identifier()).expect("known");
        assert!(verifier.verify_signature(&bits, &content, &signature).is_ok());
    }

    #[test]
    fn no_certificate_outlives_its_authority() {
        let (authority, _) = authority();
        let ends = |seconds: i64| {
            let der = signed(&authority, seconds);
            let (_, one) =
                x509_parser::certificate::X509Certificate::from_der(&der).expect("valid");
            let validity = one.validity();
            assert_eq!(validity.not_before.timestamp(), NOW - BACKDATE_SECONDS);
            validity.not_after.timestamp()
        };
        assert_eq!(ends(600), NOW + 600);
        assert_eq!(ends(86_400), NOW + 86_400 - BACKDATE_SECONDS);
        assert_eq!(ends(1_000_000_000), 1_893_456_000);
        let late = Terms { usages: &[], now_seconds: 1_893_456_000, seconds: 1, serial: [1; 16] };
        assert!(matches!(authority.sign(&request(), &late), Err(AuthorityError::Expired)));
    }

    #[test]
    fn key_that_does_not_match_the_certificate_is_rejected() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
        let params = CertificateParams::new(Vec::new()).expect("no names");
        let certificate = params.self_signed(&key).expect("signed").pem();
        let other =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made").serialize_pem();
        let result = Authority::from_pem(&certificate, &other);
        assert!(matches!(result, Err(AuthorityError::KeyMismatch)));
    }
}
