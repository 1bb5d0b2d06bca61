//! Builds certificates and signing requests byte by byte, including unusual forms that libraries do
//! not produce.

use std::ops::Range;

use credentials::pem;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};

pub(super) const DAY: i64 = 24 * 3600;
pub(super) const UTF8: u8 = 0x0c;

pub(super) fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Encodes one DER value.
pub(super) fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match u16::try_from(content.len()).expect("short").to_be_bytes() {
        [0, short @ 0..0x80] => vec![tag, short],
        [0, long] => vec![tag, 0x81, long],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Encodes the attribute 2.5.4.`number`: 3 is the common name, 10 the organization.
pub(super) fn attribute(number: u8, tag: u8, value: &[u8]) -> Vec<u8> {
    der(0x30, &[&der(6, &[&[0x55, 4, number]]), &der(tag, &[value])])
}

pub(super) fn cn(name: &str) -> Vec<u8> {
    attribute(3, UTF8, name.as_bytes())
}

pub(super) fn org(name: &str) -> Vec<u8> {
    attribute(10, UTF8, name.as_bytes())
}

/// Encodes an attribute as a BMPString.
pub(super) fn bmp(number: u8, value: &str) -> Vec<u8> {
    attribute(number, 0x1e, &value.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>())
}

/// Encodes a distinguished name. A component may consist of several concatenated attributes.
pub(super) fn name(components: &[Vec<u8>]) -> Vec<u8> {
    der(0x30, &[&components.iter().flat_map(|it| der(0x31, &[it])).collect::<Vec<_>>()])
}

/// Encodes the extension with these alternative names.
pub(super) fn alternative_names(names: &[&[u8]]) -> Vec<u8> {
    der(0x30, &[b"\x06\x03\x55\x1d\x11", &der(4, &[&der(0x30, names)])])
}

fn algorithm(key: &KeyPair) -> Vec<u8> {
    let digest = if key.algorithm() == &rcgen::PKCS_ECDSA_P521_SHA512 { 4 } else { 2 };
    der(0x30, &[&der(6, &[b"\x2a\x86\x48\xce\x3d\x04\x03", &[digest]])])
}

fn sign(content: &[u8], key: &KeyPair) -> Vec<u8> {
    let signature = key.sign(content).expect("signed");
    der(0x30, &[content, &algorithm(key), &der(3, &[&[0], &signature])])
}

/// Returns a signing request as PEM.
pub(super) fn request(subject: &[u8], extensions: &[&[u8]], key: &KeyPair) -> String {
    let kind = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x0e";
    let attributes = der(0xa0, &[&der(0x30, &[kind, &der(0x31, &[&der(0x30, extensions)])])]);
    let content =
        der(0x30, &[b"\x02\x01\x00", subject, &key.subject_public_key_info(), &attributes]);
    pem::encode("CERTIFICATE REQUEST", &sign(&content, key))
}

/// A certificate and its key, as PEM.
#[derive(Debug, Clone)]
pub(super) struct Pair {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// A certificate authority that issues test certificates.
pub(super) struct Issuer {
    name: Vec<u8>,
    key: KeyPair,
    pub(super) pair: Pair,
}

impl Issuer {
    pub(super) fn new(common_name: &str) -> Self {
        Self::valid_during(common_name, now() - DAY..now() + 3650 * DAY)
    }

    pub(super) fn valid_during(common_name: &str, validity: Range<i64>) -> Self {
        let key = KeyPair::generate().expect("a key");
        let pair = Pair { certificate: String::new(), key: key.serialize_pem() };
        let mut ca = Issuer { name: name(&[cn(common_name)]), key, pair };
        ca.pair.certificate = ca.certify_ca(&ca, validity);
        ca
    }

    /// Returns a CA that this CA has signed.
    pub(super) fn intermediate(&self, common_name: &str) -> Self {
        let mut ca = Self::new(common_name);
        ca.pair.certificate = self.certify_ca(&ca, now() - DAY..now() + 3650 * DAY);
        ca
    }

    pub(super) fn certify_ca(&self, ca: &Self, validity: Range<i64>) -> String {
        let is_ca = der(0x30, &[b"\x06\x03\x55\x1d\x13", &der(4, &[b"\x30\x03\x01\x01\xff"])]);
        self.certify(&ca.name, &ca.key.subject_public_key_info(), validity, &is_ca)
    }

    /// Returns a CA whose own certificate has version 1.
    pub(super) fn version_1(common_name: &str, key: KeyPair) -> Self {
        let pair = Pair { certificate: String::new(), key: key.serialize_pem() };
        let mut ca = Issuer { name: name(&[cn(common_name)]), key, pair };
        ca.pair = ca.issue_version_1(&[cn(common_name)], &ca.key);
        ca
    }

    /// Issues a version 1 certificate, as `openssl x509 -req` does without `-extfile`.
    pub(super) fn issue_version_1(&self, subject: &[Vec<u8>], key: &KeyPair) -> Pair {
        let (public, validity) = (key.subject_public_key_info(), now() - DAY..now() + DAY);
        let certificate = self.certify(&name(subject), &public, validity, &[]);
        Pair { certificate, key: key.serialize_pem() }
    }

    /// Issues a certificate for 127.0.0.1 that is valid now.
    pub(super) fn issue(&self, subject: &[Vec<u8>]) -> Pair {
        // An odd start time is never midnight, which is when the certificates of the first releases
        // start.
        self.issue_during(subject, (now() - DAY) | 1..now() + 90 * DAY)
    }

    pub(super) fn issue_during(&self, subject: &[Vec<u8>], validity: Range<i64>) -> Pair {
        let key = KeyPair::generate().expect("a key");
        let certificate = self.issue_for(subject, &key.subject_public_key_info(), validity);
        Pair { certificate, key: key.serialize_pem() }
    }

    pub(super) fn issue_for(
        &self,
        subject: &[Vec<u8>],
        key: &[u8],
        validity: Range<i64>,
    ) -> String {
        self.certify(&name(subject), key, validity, &alternative_names(&[b"\x87\x04\x7f\0\0\x01"]))
    }

    /// Signs a certificate. Without an extension, the certificate has version 1.
    fn certify(
        &self,
        subject: &[u8],
        key: &[u8],
        validity: Range<i64>,
        extension: &[u8],
    ) -> String {
        let time = |seconds: i64| {
            let time = jiff::Timestamp::from_second(seconds).expect("a time");
            der(0x18, &[time.strftime("%Y%m%d%H%M%SZ").to_string().as_bytes()])
        };
        let validity = der(0x30, &[&time(validity.start), &time(validity.end)]);
        let (version, extensions) = match extension {
            [] => (Vec::new(), Vec::new()),
            _ => (der(0xa0, &[b"\x02\x01\x02"]), der(0xa3, &[&der(0x30, &[extension])])),
        };
        let (serial, algorithm) = (b"\x02\x01\x07", algorithm(&self.key));
        let fields: [&[u8]; 8] =
            [&version, serial, &algorithm, &self.name, &validity, subject, key, &extensions];
        pem::encode("CERTIFICATE", &sign(&der(0x30, &fields), &self.key))
    }
}

pub(super) fn to_base64(text: &str) -> String {
    pem::encode("X", text.as_bytes()).lines().filter(|line| !line.starts_with('-')).collect()
}

pub(super) fn from_base64(value: &serde_json::Value) -> String {
    let block = format!("-----BEGIN X-----\n{}\n-----END X-----", value.as_str().expect("base64"));
    let block = pem::blocks(block.as_bytes()).next().expect("a block").expect("base64");
    String::from_utf8(block.contents).expect("text")
}
