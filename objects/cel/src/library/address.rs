//! IP addresses and networks: `ip("10.0.0.1")`, `cidr("10.0.0.0/8")`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use values::quote::quoted;

use super::extended::outcome;
use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::{Failure, Value};

pub(super) const FUNCTIONS: Functions = &[
    ("ip", |a| match a.get(0)? {
        Value::Extended(ExtensionValue::Cidr(cidr)) => outcome(ExtensionValue::Ip(cidr.addr())),
        _ => outcome(ExtensionValue::Ip(parse_ip(a.text(0)?)?)),
    }),
    ("isIP", |a| Ok(Value::Bool(parse_ip(a.text(0)?).is_ok()))),
    ("ip.isCanonical", |a| {
        let text = a.text(0)?;
        Ok(Value::Bool(parse_ip(text)?.to_string() == **text))
    }),
    ("family", |a| Ok(Value::Int(if address(a)?.is_ipv4() { 4 } else { 6 }))),
    ("isUnspecified", |a| Ok(Value::Bool(address(a)?.is_unspecified()))),
    ("isLoopback", |a| Ok(Value::Bool(address(a)?.is_loopback()))),
    ("isLinkLocalMulticast", |a| Ok(Value::Bool(is_link_local_multicast(address(a)?)))),
    ("isLinkLocalUnicast", |a| Ok(Value::Bool(is_link_local(address(a)?)))),
    ("isGlobalUnicast", |a| Ok(Value::Bool(is_global_unicast(address(a)?)))),
    ("cidr", |a| outcome(ExtensionValue::Cidr(parse_cidr(a.text(0)?)?))),
    ("isCIDR", |a| Ok(Value::Bool(parse_cidr(a.text(0)?).is_ok()))),
    ("prefixLength", |a| Ok(Value::Int(cidr(a, 0)?.prefix_len().into()))),
    ("masked", |a| outcome(ExtensionValue::Cidr(cidr(a, 0)?.trunc()))),
    ("containsIP", |a| {
        let other = match a.get(1)? {
            Value::Extended(ExtensionValue::Ip(address)) => *address,
            // Compat: this is the only message for an invalid address.
            _ => parse_ip(a.text(1)?).map_err(|_| Failure::NoOverload)?,
        };
        Ok(Value::Bool(cidr(a, 0)?.contains(&other)))
    }),
    ("containsCIDR", |a| {
        let other = match a.get(1)? {
            Value::Extended(ExtensionValue::Cidr(cidr)) => *cidr,
            _ => parse_cidr(a.text(1)?)?,
        };
        Ok(Value::Bool(cidr(a, 0)?.contains(&other)))
    }),
];

fn address(arguments: &Arguments<'_, '_>) -> Result<IpAddr, Failure> {
    match arguments.get(0)? {
        Value::Extended(ExtensionValue::Ip(address)) => Ok(*address),
        _ => Err(Failure::NoOverload),
    }
}

fn cidr(arguments: &Arguments<'_, '_>, at: usize) -> Result<IpNet, Failure> {
    match arguments.get(at)? {
        Value::Extended(ExtensionValue::Cidr(cidr)) => Ok(*cidr),
        _ => Err(Failure::NoOverload),
    }
}

fn is_mapped(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.to_ipv4_mapped().is_some())
}

fn parse_ip(text: &str) -> Result<IpAddr, Failure> {
    if let Some((address, zone)) = text.split_once('%')
        && !zone.is_empty()
        && address.parse::<Ipv6Addr>().is_ok()
    {
        let message = format!("IP address {} with zone value is not allowed", quoted(text));
        return Err(Failure::error(message));
    }
    let address: IpAddr = text.parse().map_err(|_| {
        let quoted_text = quoted(text);
        let reason = address_fault(text);
        Failure::error(format!(
            "IP Address {quoted_text} parse error during conversion from string: ParseAddr({quoted_text}): {reason}"
        ))
    })?;
    if is_mapped(address) {
        let message = format!("IPv4-mapped IPv6 address {} is not allowed", quoted(text));
        return Err(Failure::error(message));
    }
    Ok(address)
}

/// Returns Go's error message for a text that is not an IP address.
fn address_fault(text: &str) -> String {
    match text.find(['.', ':']).map(|at| text.as_bytes()[at]) {
        None => "unable to parse IP".to_owned(),
        Some(b'.') => v4_fault(text).to_owned(),
        Some(_) => match text.find(":::") {
            Some(at) => {
                let rest = quoted(&text[at + 2..]);
                format!("each colon-separated field must have at least one digit (at {rest})")
            }
            None => "unexpected character".to_owned(),
        },
    }
}

fn v4_fault(text: &str) -> &'static str {
    let mut fields = 0;
    for field in text.split('.') {
        fields += 1;
        if fields > 4 {
            return "IPv4 address too long";
        }
        if field.is_empty() {
            return "IPv4 field must have at least one digit";
        }
        if !field.bytes().all(|byte| byte.is_ascii_digit()) {
            return "unexpected character";
        }
        if field.len() > 1 && field.starts_with('0') {
            return "IPv4 field has octet with leading zero";
        }
        if field.parse::<u8>().is_err() {
            return "IPv4 field has value >255";
        }
    }
    "IPv4 address too short"
}

/// Parses a network as Go's `netip.ParsePrefix` does. `IpNet`'s own parser accepts leading zeros.
fn parse_cidr(text: &str) -> Result<IpNet, Failure> {
    const PLACE: &str = "network address parse error during conversion from string";
    let fail = |reason: &str| {
        Failure::error(format!("{PLACE}: {PLACE}: netip.ParsePrefix({}): {reason}", quoted(text)))
    };
    let (address, prefix) = text.rsplit_once('/').ok_or_else(|| fail("no '/'"))?;
    let address: IpAddr = address
        .parse()
        .map_err(|_| fail(&format!("ParseAddr({}): unable to parse IP", quoted(address))))?;
    let is_number = !prefix.is_empty()
        && prefix.bytes().all(|byte| byte.is_ascii_digit())
        && (prefix.len() == 1 || !prefix.starts_with('0'));
    if !is_number {
        return Err(fail(&format!("bad bits after slash: {}", quoted(prefix))));
    }
    let network = prefix.parse().ok().and_then(|prefix| IpNet::new(address, prefix).ok());
    let network = network.ok_or_else(|| fail("prefix length out of range"))?;
    if is_mapped(address) {
        let quoted_text = quoted(text);
        return Err(Failure::error(format!(
            "{PLACE}: IPv4-mapped IPv6 address {quoted_text} is not allowed"
        )));
    }
    Ok(network)
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn is_link_local_multicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
        IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
    }
}

/// Returns whether the address is global unicast, which includes private addresses.
fn is_global_unicast(address: IpAddr) -> bool {
    !(address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || is_link_local(address)
        || address == IpAddr::V4(Ipv4Addr::BROADCAST))
}
