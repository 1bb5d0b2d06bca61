//! Parses X.509 certificates without verifying them.
//!
//! Invariant: a certificate that Go's `x509.ParseCertificate` rejects is rejected too.

use std::ops::Range;

use crate::der::{self, Element};
use crate::extensions::Extensions;
use crate::key_info::{is_well_formed, split_key_info, verifier};
use crate::names::{AlternativeName, Subject, alternative_names};

/// The constructed tag `[3]`, which holds the extensions.
const EXTENSIONS: u8 = 0xa3;
/// The tags of the unique identifiers of the issuer and of the subject.
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// The content of a certificate.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The subject to which the certificate was issued.
    pub subject: Subject,
    /// The name of the CA that claims to have signed the certificate.
    pub issuer: Subject,
    /// The subject alternative names.
    pub names: Vec<AlternativeName>,
    /// The validity period. *Units*: seconds of Unix time.
    pub validity: Range<i64>,
    /// Whether the basic constraints mark the certificate as a CA.
    pub is_ca: bool,
    /// The serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// The SubjectPublicKeyInfo.
    pub key: Vec<u8>,
    /// The X.509 version: 1, 2 or 3.
    pub(crate) version: usize,
    pub(crate) extensions: Extensions,
    pub(crate) raw_subject: Vec<u8>,
    pub(crate) raw_issuer: Vec<u8>,
    pub(crate) der: Vec<u8>,
}

impl Certificate {
    /// Reads a certificate. Returns `None` if any part of it is malformed.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let fields = CertificateFields::split(der)?;
        let extensions = fields.extension_list()?;
        let names = alternative_names(&extensions)?;
        let extensions = Extensions::read(&extensions, &names)?;
        is_well_formed(fields.key.raw).then_some(())?;
        Some(Certificate {
            subject: Subject::read(fields.subject.raw)?,
            issuer: Subject::read(fields.issuer.raw)?,
            names,
            validity: fields.validity()?,
            is_ca: extensions.is_ca == Some(true),
            serial: der::unsigned(fields.serial.expect(der::INTEGER)?)?.to_vec(),
            key: fields.key.raw.to_vec(),
            version: fields.version,
            extensions,
            raw_subject: fields.subject.raw.to_vec(),
            raw_issuer: fields.issuer.raw.to_vec(),
            der: der.to_vec(),
        })
    }

    /// Reads the first certificate of a PEM file.
    #[must_use]
    pub fn from_pem(file: &str) -> Option<Self> {
        Self::from_der(crate::pem::certificates(file.as_bytes()).ok()?.first()?)
    }

    /// Returns whether the certificate names this CA as its issuer and carries the CA's signature.
    #[must_use]
    pub fn is_signed_by(&self, ca: &Certificate) -> bool {
        self.issuer == ca.subject && self.check_signature(&ca.key).is_some()
    }

    fn check_signature(&self, key: &[u8]) -> Option<()> {
        let (fields, (kind, bits)) = (CertificateFields::split(&self.der)?, split_key_info(key)?);
        let verifier = verifier(&kind, fields.algorithm.content)?;
        verifier.verify_signature(&bits, fields.signed, fields.signature).ok()
    }
}

/// Returns when a certificate is valid, in seconds of Unix time, without reading its other fields.
#[must_use]
pub fn validity(der: &[u8]) -> Option<Range<i64>> {
    CertificateFields::split(der)?.validity()
}

/// Returns the SubjectPublicKeyInfo of a certificate, without reading its other fields.
pub(crate) fn key_in(der: &[u8]) -> Option<&[u8]> {
    Some(CertificateFields::split(der)?.key.raw)
}

/// A certificate that is split into its fields.
struct CertificateFields<'a> {
    version: usize,
    serial: Element<'a>,
    algorithm: Element<'a>,
    issuer: Element<'a>,
    times: Element<'a>,
    subject: Element<'a>,
    key: Element<'a>,
    optional: Vec<Element<'a>>,
    /// The bytes that the signature covers.
    signed: &'a [u8],
    signature: &'a [u8],
}

impl<'a> CertificateFields<'a> {
    fn split(der: &'a [u8]) -> Option<Self> {
        let [content, outer_algorithm, signature] = Element::read(der)?.fields()?;
        let all = content.children(der::SEQUENCE)?;
        let (version, rest) = match all.first()?.expect(der::CONTEXT_0) {
            Some(number) => (Element::read(number)?.count()?.checked_add(1)?, &all[1..]),
            None => (1, &all[..]),
        };
        let &[serial, algorithm, issuer, times, subject, key, ref optional @ ..] = rest else {
            return None;
        };
        algorithm.algorithm()?;
        (version <= 3 && algorithm.raw == outer_algorithm.raw).then_some(CertificateFields {
            version,
            serial,
            algorithm,
            issuer,
            times,
            subject,
            key,
            optional: optional.to_vec(),
            signed: content.raw,
            signature: signature.whole_bytes()?,
        })
    }

    fn validity(&self) -> Option<Range<i64>> {
        let [first, last] = self.times.fields()?;
        // The X.509 validity period includes its last second, but the range excludes its end.
        Some(read_time(first)?..read_time(last)? + 1)
    }

    fn extension_list(&self) -> Option<Vec<Element<'a>>> {
        let mut rest = &self.optional[..];
        for tag in UNIQUE_IDS {
            if rest.first().is_some_and(|field| field.tag == tag) {
                rest = &rest[1..];
            }
        }
        match rest {
            [] => Some(Vec::new()),
            [list] if self.version == 3 => {
                Element::read(list.expect(EXTENSIONS)?)?.children(der::SEQUENCE)
            }
            _ => None,
        }
    }
}

/// Reads the two forms that RFC 5280 allows: with seconds, and in UTC.
fn read_time(time: Element<'_>) -> Option<i64> {
    let digits = time.content.strip_suffix(b"Z").filter(|it| it.iter().all(u8::is_ascii_digit))?;
    let digits = str::from_utf8(digits).ok()?;
    let digits = match (time.tag, digits.len()) {
        (UTC_TIME, 12) => format!("{}{digits}", if digits < "50" { 20 } else { 19 }),
        (GENERALIZED_TIME, 14) => digits.to_owned(),
        _ => return None,
    };
    let pair = |at: usize| digits[at..at + 2].parse().ok();
    let date = jiff::civil::Date::new(digits[..4].parse().ok()?, pair(4)?, pair(6)?).ok()?;
    let time = jiff::civil::Time::new(pair(8)?, pair(10)?, pair(12)?, 0).ok()?;
    // A `Timestamp` cannot hold the end of the year 9999, which stands for "no expiry".
    let epoch = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
    Some(date.to_datetime(time).duration_since(epoch).as_secs())
}
