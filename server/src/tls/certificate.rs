//! Reads the owner's details from a certificate.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use credentials::Certificate;
use credentials::names::AlternativeName;
use rustls::pki_types::CertificateDer;

/// The verified certificate that the other side of a connection presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The last common name in the subject, or empty if there is none. With `--client-cert-auth`,
    /// this is the user name.
    pub common_name: Arc<str>,
    /// The DNS names among the subject alternative names.
    pub dns_names: Vec<String>,
    /// The IP addresses among the subject alternative names.
    pub ip_addresses: Vec<IpAddr>,
    /// The certificate's serial number in hexadecimal.
    pub serial: String,
}

impl PeerCertificate {
    /// Parses a DER certificate. *Shape*: `None` if the bytes are not a certificate.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der)?;
        let mut read = PeerCertificate {
            common_name: Arc::from(certificate.subject.common_name()),
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            serial: hex(&certificate.serial),
        };
        for name in certificate.names {
            match name {
                AlternativeName::Dns(name) => read.dns_names.push(name),
                other => read.ip_addresses.extend(other.ip()),
            }
        }
        Some(read)
    }
}

/// Returns the serial number of a certificate, without leading zeros.
pub(super) fn serial(der: &[u8]) -> Option<Vec<u8>> {
    Certificate::from_der(der).map(|certificate| certificate.serial)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing into a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Whether a certificate is valid for a name or an address, as Go's `VerifyHostname` decides.
pub(super) fn is_valid_for(der: &CertificateDer<'_>, host: &str) -> bool {
    Certificate::from_der(der).is_some_and(|certificate| certificate.is_valid_for(host))
}
