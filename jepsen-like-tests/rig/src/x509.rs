//! Builds certificates and signing requests byte by byte, including unusual forms that libraries do
//! not produce.

use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;

use credentials::pem;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData as _, SigningKey as _,
};

/// The number of seconds in a day.
pub const DAY: i64 = 24 * 3600;
/// The tag of a UTF8String.
pub const UTF8: u8 = 0x0c;
/// The serial number of the certificates that no test revokes.
const SERIAL: u8 = 7;

/// Returns the Unix time in seconds.
pub fn now() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Encodes one DER value.
pub fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match u16::try_from(content.len()).expect("short").to_be_bytes() {
        [0, short @ 0..0x80] => vec![tag, short],
        [0, long] => vec![tag, 0x81, long],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Encodes the attribute 2.5.4.`number`: 3 is the common name, 10 the organization.
pub fn attribute(number: u8, tag: u8, value: &[u8]) -> Vec<u8> {
    der(0x30, &[&der(6, &[&[0x55, 4, number]]), &der(tag, &[value])])
}

/// Encodes a common name.
pub fn cn(name: &str) -> Vec<u8> {
    attribute(3, UTF8, name.as_bytes())
}

/// Encodes an organization.
pub fn org(name: &str) -> Vec<u8> {
    attribute(10, UTF8, name.as_bytes())
}

/// Encodes an attribute as a BMPString.
pub fn bmp(number: u8, value: &str) -> Vec<u8> {
    attribute(number, 0x1e, &value.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>())
}

/// Encodes a distinguished name. A component may consist of several concatenated attributes.
pub fn name(components: &[Vec<u8>]) -> Vec<u8> {
    der(0x30, &[&components.iter().flat_map(|it| der(0x31, &[it])).collect::<Vec<_>>()])
}

/// Encodes the extension with these alternative names.
pub fn alternative_names(names: &[&[u8]]) -> Vec<u8> {
    der(0x30, &[b"\x06\x03\x55\x1d\x11", &der(4, &[&der(0x30, names)])])
}

fn integer(value: u8) -> Vec<u8> {
    assert!(value < 0x80, "{value} would be negative");
    der(2, &[&[value]])
}

/// Encodes a Unix time. *Source*: RFC 5280, 4.1.2.5.
fn time(seconds: i64) -> Vec<u8> {
    let time = jiff::Timestamp::from_second(seconds).expect("a time");
    let text = time.strftime("%Y%m%d%H%M%SZ").to_string();
    let (tag, text) = if text.as_str() < "2050" { (0x17, &text[2..]) } else { (0x18, &text[..]) };
    der(tag, &[text.as_bytes()])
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
pub fn request(subject: &[u8], extensions: &[&[u8]], key: &KeyPair) -> String {
    let kind = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x0e";
    let attributes = der(0xa0, &[&der(0x30, &[kind, &der(0x31, &[&der(0x30, extensions)])])]);
    let content =
        der(0x30, &[b"\x02\x01\x00", subject, &key.subject_public_key_info(), &attributes]);
    pem::encode("CERTIFICATE REQUEST", &sign(&content, key))
}

/// Returns an ordinary signing request for a user of one group, as PEM.
pub fn signing_request(group: &str, user: &str, hosts: &[&str], key: &KeyPair) -> String {
    let hosts = Vec::from_iter(hosts.iter().map(|host| (*host).to_owned()));
    let mut params = CertificateParams::new(hosts).expect("valid names");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, group);
    params.distinguished_name.push(DnType::CommonName, user);
    params.serialize_request(key).and_then(|it| it.pem()).expect("a request")
}

/// A certificate and its key, as PEM.
#[derive(Debug, Clone)]
pub struct Pair {
    /// The certificate, which its issuers may follow.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl Pair {
    /// Returns a self-signed certificate for 127.0.0.1 and localhost.
    pub fn self_signed(common_name: &str) -> Self {
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        let mut params = CertificateParams::new(hosts).expect("valid names");
        params.distinguished_name.push(DnType::CommonName, common_name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        Self {
            certificate: params.self_signed(&key).expect("signed").pem(),
            key: key.serialize_pem(),
        }
    }

    /// Reads a file that holds both a certificate and its key.
    pub fn read(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).expect("a file");
        Self { certificate: text.clone(), key: text }
    }

    /// Writes the key and then the certificate.
    pub fn write(&self, certificate: &Path, key: &Path) -> std::io::Result<()> {
        std::fs::write(key, &self.key)?;
        std::fs::write(certificate, &self.certificate)
    }
}

/// A certificate authority that issues test certificates.
pub struct Issuer {
    name: Vec<u8>,
    key: KeyPair,
    /// The CA's own certificate and key.
    pub pair: Pair,
}

impl Issuer {
    /// Returns a root CA that is valid now.
    pub fn new(common_name: &str) -> Self {
        Self::valid_during(common_name, now() - DAY..now() + 3650 * DAY)
    }

    /// Returns a root CA that is valid in a range of Unix times.
    pub fn valid_during(common_name: &str, validity: Range<i64>) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let pair = Pair { certificate: String::new(), key: key.serialize_pem() };
        let mut ca = Issuer { name: name(&[cn(common_name)]), key, pair };
        ca.pair.certificate = ca.certify_ca(&ca, validity);
        ca
    }

    /// Returns a CA that this CA has signed.
    pub fn intermediate(&self, common_name: &str) -> Self {
        let mut ca = Self::new(common_name);
        ca.pair.certificate = self.certify_ca(&ca, now() - DAY..now() + 3650 * DAY);
        ca
    }

    /// Signs a certificate for a CA's name and key.
    pub fn certify_ca(&self, ca: &Self, validity: Range<i64>) -> String {
        let is_ca = der(0x30, &[b"\x06\x03\x55\x1d\x13", &der(4, &[b"\x30\x03\x01\x01\xff"])]);
        self.certify(SERIAL, &ca.name, &ca.key.subject_public_key_info(), validity, &is_ca)
    }

    /// Returns a CA whose own certificate has version 1.
    pub fn version_1(common_name: &str, key: KeyPair) -> Self {
        let pair = Pair { certificate: String::new(), key: key.serialize_pem() };
        let mut ca = Issuer { name: name(&[cn(common_name)]), key, pair };
        ca.pair = ca.issue_version_1(&[cn(common_name)], &ca.key);
        ca
    }

    /// Issues a version 1 certificate, as `openssl x509 -req` does without `-extfile`.
    pub fn issue_version_1(&self, subject: &[Vec<u8>], key: &KeyPair) -> Pair {
        let (public, validity) = (key.subject_public_key_info(), now() - DAY..now() + DAY);
        let certificate = self.certify(SERIAL, &name(subject), &public, validity, &[]);
        Pair { certificate, key: key.serialize_pem() }
    }

    /// Issues a certificate for 127.0.0.1 that is valid now.
    pub fn issue(&self, subject: &[Vec<u8>]) -> Pair {
        // An odd start time is never midnight, which is when the certificates of the first releases
        // start.
        self.issue_during(subject, (now() - DAY) | 1..now() + 90 * DAY)
    }

    /// Issues a certificate for 127.0.0.1 that is valid in a range of Unix times.
    pub fn issue_during(&self, subject: &[Vec<u8>], validity: Range<i64>) -> Pair {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = self.issue_for(subject, &key.subject_public_key_info(), validity);
        Pair { certificate, key: key.serialize_pem() }
    }

    /// Issues a certificate for 127.0.0.1 and an existing public key.
    pub fn issue_for(&self, subject: &[Vec<u8>], key: &[u8], validity: Range<i64>) -> String {
        self.certify(
            SERIAL,
            &name(subject),
            key,
            validity,
            &alternative_names(&[b"\x87\x04\x7f\0\0\x01"]),
        )
    }

    /// Issues a certificate for servers and clients with these addresses or DNS names.
    pub fn issue_for_hosts(
        &self,
        common_name: &str,
        hosts: &[&str],
        serial: u8,
        validity: Range<i64>,
    ) -> Pair {
        let encode = |host: &&str| match host.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => der(0x87, &[&address.octets()]),
            Ok(IpAddr::V6(address)) => der(0x87, &[&address.octets()]),
            Err(_) => der(0x82, &[host.as_bytes()]),
        };
        // The extended key usages are serverAuth and clientAuth.
        let usages = [1_u8, 2].map(|usage| der(6, &[b"\x2b\x06\x01\x05\x05\x07\x03", &[usage]]));
        let usages = der(0x30, &[&usages.concat()]);
        let mut extensions = der(0x30, &[b"\x06\x03\x55\x1d\x25", &der(4, &[&usages])]);
        if !hosts.is_empty() {
            extensions.extend(alternative_names(&[&Vec::from_iter(hosts.iter().flat_map(encode))]));
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let subject = name(&[cn(common_name)]);
        let public = key.subject_public_key_info();
        let certificate = self.certify(serial, &subject, &public, validity, &extensions);
        Pair { certificate, key: key.serialize_pem() }
    }

    /// Returns a revocation list with these serial numbers, as DER.
    pub fn revoke(&self, serials: &[u8]) -> Vec<u8> {
        let mut fields = vec![integer(1), algorithm(&self.key), self.name.clone()];
        fields.extend([time(now()), time(now() + DAY)]);
        if !serials.is_empty() {
            let entries = serials.iter().flat_map(|it| der(0x30, &[&integer(*it), &time(now())]));
            fields.push(der(0x30, &[&Vec::from_iter(entries)]));
        }
        let number = der(0x30, &[b"\x06\x03\x55\x1d\x14", &der(4, &[&integer(1)])]);
        fields.push(der(0xa0, &[&der(0x30, &[&number])]));
        sign(&der(0x30, &[&fields.concat()]), &self.key)
    }

    /// Signs a certificate. Without an extension, the certificate has version 1.
    fn certify(
        &self,
        serial: u8,
        subject: &[u8],
        key: &[u8],
        validity: Range<i64>,
        extension: &[u8],
    ) -> String {
        let validity = der(0x30, &[&time(validity.start), &time(validity.end)]);
        let (version, extensions) = match extension {
            [] => (Vec::new(), Vec::new()),
            _ => (der(0xa0, &[b"\x02\x01\x02"]), der(0xa3, &[&der(0x30, &[extension])])),
        };
        let serial = &integer(serial);
        let algorithm = algorithm(&self.key);
        let fields: [&[u8]; 8] =
            [&version, serial, &algorithm, &self.name, &validity, subject, key, &extensions];
        pem::encode("CERTIFICATE", &sign(&der(0x30, &fields), &self.key))
    }
}
