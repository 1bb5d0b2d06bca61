//! Parses and validates IP addresses and CIDRs in API fields.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use super::at::At;
use crate::status::FieldErrors;

const NOT_AN_ADDRESS: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

const NOT_A_NETWORK: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// Parses an IP address. Leading zeros are read as decimal, as Kubernetes has always done.
pub fn parse(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse().ok();
    }
    let mut bytes = [0u8; 4];
    let mut parts = text.split('.');
    for byte in &mut bytes {
        let part = parts.next()?;
        let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        *byte = digits
            .then(|| part.trim_start_matches('0'))?
            .parse()
            .or_else(|error| if part.bytes().all(|byte| byte == b'0') { Ok(0) } else { Err(error) })
            .ok()?;
    }
    parts.next().is_none().then(|| IpAddr::V4(Ipv4Addr::from(bytes)))
}

/// Returns the warning for an address that is accepted, but that other programs may read
/// differently.
pub fn warning(at: &At) -> Option<String> {
    let text = at.text();
    let address = parse(text)?;
    let canonical_text = address.to_canonical().to_string();
    let mapped = matches!(address, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some());
    let message = match address {
        _ if text == canonical_text => return None,
        IpAddr::V6(_) if !mapped => {
            format!(
                "IPv6 address \"{text}\" should be in RFC 5952 canonical format \
                 (\"{canonical_text}\")"
            )
        }
        _ => format!("non-standard IP address \"{text}\" is invalid: use \"{canonical_text}\""),
    };
    Some(format!("{}: {message}", at.path()))
}

/// Rejects an IP address that is not in canonical form.
pub fn canonical(at: &At, errors: &mut FieldErrors) {
    let text = at.text();
    let canonical_text = parse(text).map(|address| address.to_string());
    if let Some(canonical_text) = canonical_text.filter(|canonical_text| canonical_text != text) {
        at.invalid_as(errors, text, format!("must be in canonical form (\"{canonical_text}\")"));
    }
}

/// Rejects addresses that other hosts cannot use as a destination: unspecified, loopback and
/// link-local addresses.
pub fn usable(at: &At, errors: &mut FieldErrors) {
    let Some(address) = parse(at.text()).map(|it| it.to_canonical()) else { return };
    let (link_local, multicast) = match address {
        IpAddr::V4(v4) => (v4.is_link_local(), v4.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(v6) => {
            let head = v6.segments()[0];
            (head & 0xffc0 == 0xfe80, head & 0xff0f == 0xff02)
        }
    };
    for (is, message) in [
        (address.is_unspecified(), format!("may not be unspecified ({address})")),
        (address.is_loopback(), "may not be in the loopback range (127.0.0.0/8, ::1/128)".into()),
        (link_local, "may not be in the link-local range (169.254.0.0/16, fe80::/10)".into()),
        (
            multicast,
            "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".into(),
        ),
    ] {
        if is {
            at.invalid_as(errors, at.text(), message);
        }
    }
}

/// Parses a CIDR into its address and prefix length.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let (address, bits) = text.split_once('/')?;
    let address = parse(address)?;
    let bits: u8 = bits.bytes().all(|byte| byte.is_ascii_digit()).then(|| bits.parse().ok())??;
    IpNet::new(address, bits).ok()
}

/// Returns whether `inner` is a strict subnet of `outer`.
pub fn is_strictly_inside(inner: IpNet, outer: IpNet) -> bool {
    inner.prefix_len() > outer.prefix_len() && outer.contains(&inner)
}

/// Validates an IP address, and rejects the forms that programs read in different ways. Returns
/// whether the address is valid.
pub fn unambiguous(at: &At, errors: &mut FieldErrors) -> bool {
    let fault = match (parse(at.text()), at.text().parse::<IpAddr>()) {
        (None, _) => NOT_AN_ADDRESS,
        (_, Err(_)) => "must not have leading 0s",
        (_, Ok(address)) if address != address.to_canonical() => {
            "must not be an IPv4-mapped IPv6 address"
        }
        _ => return true,
    };
    at.invalid_as(errors, at.text(), fault);
    false
}

/// Validates an IP address that must be in canonical form. Returns whether the address is valid.
pub fn unambiguous_and_canonical(at: &At, errors: &mut FieldErrors) -> bool {
    if !unambiguous(at, errors) {
        return false;
    }
    canonical(at, errors);
    parse(at.text()).is_some_and(|address| address.to_string() == at.text())
}

/// Validates a CIDR, and rejects the forms that programs read in different ways. Returns whether
/// the CIDR is valid.
pub fn unambiguous_network(at: &At, errors: &mut FieldErrors) -> bool {
    let fault = match parse_network(at.text()) {
        None => NOT_A_NETWORK,
        Some(_) if has_leading_zeros(at.text()) => {
            "must not have leading 0s in IP or prefix length"
        }
        Some(network) if network.addr() != network.addr().to_canonical() => {
            "must not have an IPv4-mapped IPv6 address"
        }
        Some(network) if network != network.trunc() => {
            "must not have bits set beyond the prefix length"
        }
        Some(_) => return true,
    };
    at.invalid_as(errors, at.text(), fault);
    false
}

fn has_leading_zeros(network: &str) -> bool {
    let (address, bits) = network.split_once('/').unwrap_or_default();
    address.parse::<IpAddr>().is_err() || (bits.len() > 1 && bits.starts_with('0'))
}

/// Converts a range of IPv4-mapped addresses to IPv4, and returns any other range unchanged.
pub fn unmap_network(network: IpNet) -> IpNet {
    let address = network.addr().to_canonical();
    let bits = network.prefix_len().checked_sub(96).filter(|_| address != network.addr());
    bits.and_then(|bits| IpNet::new(address, bits).ok()).unwrap_or(network)
}

/// Returns the canonical form of a CIDR, if it differs from the text.
pub fn respell_network(text: &str) -> Option<String> {
    Some(unmap_network(parse_network(text)?).trunc().to_string()).filter(|it| it != text)
}

/// Returns the warnings for a CIDR that is accepted, but that other programs may read differently.
pub fn network_warnings(at: &At) -> Vec<String> {
    let text = at.text();
    let (Some(given), Some(canonical)) = (parse_network(text), respell_network(text)) else {
        return Vec::new();
    };
    let (network, mut messages) = (unmap_network(given), Vec::new());
    if network != network.trunc() {
        let choices = format!("should be \"{canonical}\" or \"{}\"?", IpNet::from(network.addr()));
        messages.push(format!("CIDR value \"{text}\" is ambiguous in this context ({choices})"));
    }
    if network != given || has_leading_zeros(text) {
        messages
            .push(format!("non-standard CIDR value \"{text}\" is invalid: use \"{canonical}\""));
    }
    if messages.is_empty() {
        let form = format!("RFC 5952 canonical format (\"{canonical}\")");
        messages.push(format!("IPv6 CIDR value \"{text}\" should be in {form}"));
    }
    messages.iter().map(|message| format!("{}: {message}", at.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canonical_check_rejects_non_canonical_addresses() {
        for (text, faults) in
            [("10.0.0.1", 0), ("2001:db8::1", 0), ("2001:0db8::1", 1), ("010.0.0.1", 1)]
        {
            let (value, mut errors) = (serde_json::json!(text), FieldErrors::new());
            canonical(&At::root(&value), &mut errors);
            assert_eq!(errors.len(), faults, "{text}");
        }
    }

    #[test]
    fn valid_addresses_and_cidrs_parse_and_invalid_ones_do_not() {
        for text in ["10.0.0.1", "010.0.0.001", "::1", "0.0.0.0"] {
            assert!(parse(text).is_some(), "{text}");
        }
        for text in ["", "10.0.0", "10.0.0.256", "a.b.c.d", "1.2.3.4.5", "::g"] {
            assert!(parse(text).is_none(), "{text}");
        }
        assert!(parse_network("10.0.0.0/8").is_some());
        assert!(parse_network("10.0.0.0/33").is_none());
        assert!(parse_network("10.0.0.0").is_none());
    }
}
