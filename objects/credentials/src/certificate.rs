//! Reads an X.509 certificate. Reading does not verify it.

use std::ops::Range;

use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::der::{self, Element};
use crate::key::{PublicKey, parts};
use crate::names::{AlternativeName, Subject, alternative_names};
use crate::request::check_signature;

/// The constructed tag `[3]`, which holds the extensions.
const EXTENSIONS: u8 = 0xa3;

/// The content of a certificate.
#[derive(Debug, Clone)]
pub struct Certificate {
    /// The owner.
    pub subject: Subject,
    /// The CA that claims to have signed it.
    pub issuer: Subject,
    /// The alternative names.
    pub names: Vec<AlternativeName>,
    /// When it is valid. *Units*: seconds of Unix time.
    pub validity: Range<i64>,
    /// Whether it may sign other certificates.
    pub is_ca: bool,
    /// The serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// The SubjectPublicKeyInfo.
    pub key: Vec<u8>,
    pub(crate) key_id: Option<Vec<u8>>,
    pub(crate) raw_subject: Vec<u8>,
    der: Vec<u8>,
}

impl Certificate {
    /// Reads a certificate. Returns `None` if it or one of its names is malformed.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let [content, _algorithm, _signature] = Element::read(der)?.fields()?;
        let extensions = match content.children(der::SEQUENCE)?.last()?.expect(EXTENSIONS) {
            Some(list) => Element::read(list)?.children(der::SEQUENCE)?,
            None => Vec::new(),
        };
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let key_id = parsed.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        let times = parsed.validity();
        Some(Certificate {
            subject: Subject::read(parsed.subject().as_raw())?,
            issuer: Subject::read(parsed.issuer().as_raw())?,
            names: alternative_names(&extensions)?,
            // X.509's last second is a valid one.
            validity: times.not_before.timestamp()..times.not_after.timestamp().saturating_add(1),
            is_ca: parsed.is_ca(),
            serial: parsed.serial.to_bytes_be(),
            key: parsed.public_key().raw.to_vec(),
            key_id,
            raw_subject: parsed.subject().as_raw().to_vec(),
            der: der.to_vec(),
        })
    }

    /// Reads the first certificate of a PEM file.
    #[must_use]
    pub fn from_pem(file: &str) -> Option<Self> {
        Self::from_der(crate::pem::certificates(file.as_bytes()).ok()?.first()?)
    }

    /// Whether the certificate names this CA as its issuer and carries its signature.
    #[must_use]
    pub fn is_signed_by(&self, ca: &Certificate) -> bool {
        self.issuer == ca.subject && check_signature(&self.der, &ca.key).is_ok()
    }

    /// Whether the certificate is for this key.
    #[must_use]
    pub fn has_key(&self, key: &PublicKey) -> bool {
        parts(&self.key).is_some_and(|(_, bits)| key.is(&bits))
    }
}
