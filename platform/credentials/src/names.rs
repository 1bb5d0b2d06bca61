//! Reads the names in certificates and signing requests: the subject and the alternative names.
//!
//! Invariants: everything that approves, signs or authenticates reads names here; a name that
//! cannot be read makes the whole input invalid. Compat: Go's `crypto/x509`.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv6Addr};

use crate::der::{self, Element};

/// The last components of the OIDs 2.5.4.x of the subject attributes.
pub(crate) const COMMON_NAME: u8 = 3;
pub(crate) const SERIAL_NUMBER: u8 = 5;
pub(crate) const ORGANIZATION: u8 = 10;
/// The DER encoding of the OID prefix 2.5.4.
pub(crate) const ATTRIBUTE_PREFIX: [u8; 2] = [0x55, 0x04];
/// The OID 1.3.6.1.4.1.57683.2 of the subject attribute in which Kubernetes stores a user's UID.
const UID: &[u8] = &[0x2b, 0x06, 0x01, 0x04, 0x01, 0x83, 0xc2, 0x53, 0x02];
/// The OID `subjectAltName`, 2.5.29.17.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];

/// The subject or the issuer of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    /// The attribute OIDs and values in order, with multi-valued components flattened.
    attributes: Vec<(Vec<u8>, String)>,
}

impl Subject {
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let mut attributes = Vec::new();
        for component in Element::read(der)?.children(der::SEQUENCE)? {
            for attribute in component.children(der::SET)? {
                let [kind, value] = attribute.fields()?;
                attributes.push((kind.oid()?.to_vec(), decode_string(value)?));
            }
        }
        Some(Subject { attributes })
    }

    /// Returns the last common name, or an empty string.
    #[must_use]
    pub fn common_name(&self) -> &str {
        self.values(COMMON_NAME).last().copied().unwrap_or_default()
    }

    /// Returns the organizations, which Kubernetes uses as groups.
    #[must_use]
    pub fn organizations(&self) -> Vec<String> {
        self.values(ORGANIZATION).into_iter().map(str::to_owned).collect()
    }

    /// Returns the values of Kubernetes' UID attribute.
    #[must_use]
    pub fn uids(&self) -> Vec<&str> {
        self.values_by_oid(UID)
    }

    /// Returns the values of the attribute 2.5.4.`number`.
    pub(crate) fn values(&self, number: u8) -> Vec<&str> {
        self.values_by_oid(&[ATTRIBUTE_PREFIX[0], ATTRIBUTE_PREFIX[1], number])
    }

    fn values_by_oid(&self, oid: &[u8]) -> Vec<&str> {
        let matching = self.attributes.iter().filter(|(kind, _)| kind == oid);
        matching.map(|(_, value)| value.as_str()).collect()
    }
}

/// Returns whether a byte may be part of a PrintableString.
pub(crate) fn is_printable(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(byte)
}

fn decode_string(value: Element<'_>) -> Option<String> {
    let bytes = value.content;
    let latin1_if = |is_valid: fn(&u8) -> bool| {
        bytes.iter().all(is_valid).then(|| bytes.iter().copied().map(char::from).collect())
    };
    match value.tag {
        // The ASN.1 type UTF8String.
        0x0c => String::from_utf8(bytes.to_vec()).ok(),
        // The ASN.1 type NumericString.
        0x12 => latin1_if(|byte| byte.is_ascii_digit() || *byte == b' '),
        // The ASN.1 type PrintableString, with the two extra characters that Go tolerates.
        0x13 => latin1_if(|byte| is_printable(byte) || b"*&".contains(byte)),
        // The ASN.1 type T61String, read as Latin-1.
        0x14 => latin1_if(|_| true),
        // The ASN.1 type IA5String, which is ASCII.
        0x16 => latin1_if(u8::is_ascii),
        // The ASN.1 type BMPString: UCS-2 with an optional terminator.
        0x1e => {
            let units = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).chunks(2);
            let decode = |unit: &[u8]| match u16::from_be_bytes(unit.try_into().ok()?) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                point => char::from_u32(point.into()),
            };
            units.map(decode).collect()
        }
        _ => None,
    }
}

/// A subject alternative name of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlternativeName {
    /// An email address.
    Email(String),
    /// A DNS name.
    Dns(String),
    /// A URI.
    Uri(String),
    /// An IP address: 4 or 16 bytes.
    Ip(Vec<u8>),
}

impl AlternativeName {
    /// Returns the entry for an IP address or a DNS name.
    #[must_use]
    pub fn for_host(host: &str) -> Self {
        match host.parse() {
            Ok(IpAddr::V4(ip)) => Self::Ip(ip.octets().into()),
            Ok(IpAddr::V6(ip)) => Self::Ip(ip.octets().into()),
            Err(_) => Self::Dns(host.to_owned()),
        }
    }

    /// Returns the IP address if the name is an IP address.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        let Self::Ip(bytes) = self else { return None };
        let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()
    }

    /// Returns whether the name is valid in a certificate.
    pub(crate) fn is_well_formed(&self) -> bool {
        let Self::Uri(uri) = self else { return true };
        uri_host(uri).is_some_and(is_domain)
    }
}

/// Returns whether a text is empty or consists of dot-separated labels of visible characters.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Returns the host of a URI, which is empty if it has none, or `None` if the URI is malformed.
pub(crate) fn uri_host(uri: &str) -> Option<&str> {
    let has_only = |text: &str, more: &str| {
        text.chars().all(|it| it.is_ascii_alphanumeric() || more.contains(it))
    };
    let is_escape = |it: &str| it.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if uri.chars().any(|it| it.is_ascii_control()) || !uri.split('%').skip(1).all(is_escape) {
        return None;
    }
    let mut rest = uri;
    if let Some((scheme, _)) = uri.split(['/', '?', '#']).next()?.split_once(':') {
        let is_scheme = scheme.starts_with(char::is_alphabetic) && has_only(scheme, "+-.");
        rest = is_scheme.then(|| &uri[scheme.len() + 1..])?;
    }
    let Some(rest) = rest.strip_prefix("//") else { return Some("") };
    let authority = rest.split(['/', '?', '#']).next()?;
    let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
    let (host, port) = with_port.unwrap_or((address, ""));
    let is_host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => has_only(host, "-._~!$&'()*+,;="),
    };
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    (is_host && is_port && has_only(user, "-._~!$&'()*+,;=:%@")).then_some(host)
}

/// Reads the alternative names from a list of extensions, in which no extension may occur twice.
pub(crate) fn alternative_names(extensions: &[Element<'_>]) -> Option<Vec<AlternativeName>> {
    let (mut seen, mut names) = (HashSet::new(), Vec::new());
    for extension in extensions {
        let (kind, value) = match extension.children(der::SEQUENCE)?[..] {
            [kind, value] | [kind, Element { tag: der::BOOLEAN, .. }, value] => {
                (kind.oid()?, value.expect(der::OCTET_STRING)?)
            }
            _ => return None,
        };
        if !seen.insert(kind) {
            return None;
        }
        if kind != SUBJECT_ALT_NAME {
            continue;
        }
        for Element { tag, content, .. } in Element::read(value)?.children(der::SEQUENCE)? {
            let ascii = || String::from_utf8(content.to_vec()).ok().filter(|it| it.is_ascii());
            names.push(match (tag, content.len()) {
                (0x81, _) => AlternativeName::Email(ascii()?),
                (0x82, _) => AlternativeName::Dns(ascii()?),
                (0x86, _) => AlternativeName::Uri(ascii()?),
                (0x87, 4 | 16) => AlternativeName::Ip(content.to_vec()),
                (0x87, _) => return None,
                // Other types of name grant nothing, and the signer does not copy them.
                _ => continue,
            });
        }
    }
    Some(names)
}
