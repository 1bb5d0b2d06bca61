//! Validates the string formats that a schema can specify.
//!
//! *Source*: kube-openapi's `validation/strfmt`. Must not know: which field a string belongs to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use regex::Regex;

/// A function that checks whether a string has a format.
type FormatCheck = fn(&str) -> bool;

/// The check for each format, keyed by the format's name without dashes.
const FORMATS: [(&str, FormatCheck); 25] = [
    ("bsonobjectid", |text| text.len() == 24 && is_hex(text)),
    ("uri", is_uri),
    ("email", is_email),
    ("hostname", is_hostname),
    ("ipv4", |text| text.contains('.') && parse_ip_address(text).is_some()),
    ("ipv6", |text| text.parse::<Ipv6Addr>().is_ok()),
    ("cidr", is_cidr),
    ("mac", is_mac),
    ("uuid", |text| uuid(text).is_some()),
    ("uuid3", |text| uuid(text).is_some_and(|hex| hex[12] == b'3')),
    ("uuid4", |text| uuid(text).is_some_and(|hex| hex[12] == b'4' && is_variant_1(hex[16]))),
    ("uuid5", |text| uuid(text).is_some_and(|hex| hex[12] == b'5' && is_variant_1(hex[16]))),
    ("isbn", |text| is_isbn10(text) || is_isbn13(text)),
    ("isbn10", is_isbn10),
    ("isbn13", is_isbn13),
    ("creditcard", is_credit_card),
    ("ssn", |text| text.len() == 11 && matches(&SSN, text)),
    ("hexcolor", |text| matches(&HEX_COLOR, text)),
    ("rgbcolor", |text| matches(&RGB_COLOR, text)),
    ("byte", |text| matches(&BASE64, text)),
    ("password", |_| true),
    ("date", is_date),
    ("duration", is_duration),
    ("datetime", is_date_time),
    ("k8sshortname", |text| text.len() <= 63 && is_label(text)),
];

/// Returns the check for a format, or `None` if the format is unknown.
pub(super) fn find_check(format: &str) -> Option<FormatCheck> {
    let name = format.replace('-', "");
    if name == "k8slongname" {
        return Some(|text| text.len() <= 253 && text.split('.').all(is_label));
    }
    FORMATS.iter().find(|(known, _)| *known == name).map(|(_, fits)| *fits)
}

/// Returns whether a format is validated for values of a type; other formats are ignored. `kind` is
/// the schema's `type`.
#[must_use]
pub fn is_known(kind: &str, format: &str) -> bool {
    match kind {
        "" | "string" | "int-or-string" => !format.is_empty() && find_check(format).is_some(),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    }
}

static SSN: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^[0-9]{3}[- ]?[0-9]{2}[- ]?[0-9]{4}$").ok());
static HEX_COLOR: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new("^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$").ok());
static RGB_COLOR: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let part = r"\s*(0|[1-9][0-9]?|1[0-9][0-9]?|2[0-4][0-9]|25[0-5])\s*";
    Regex::new(&format!(r"^rgb\({part},{part},{part}\)$")).ok()
});
static BASE64: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let four = "[A-Za-z0-9+/]{4}";
    Regex::new(&format!("^({four})*([A-Za-z0-9+/]{{2}}==|[A-Za-z0-9+/]{{3}}=|{four})$")).ok()
});
static LETTER_OR_SYMBOL: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^[a-zA-Z0-9\p{S}\p{L}]$").ok());

fn matches(regex: &LazyLock<Option<Regex>>, text: &str) -> bool {
    regex.as_ref().is_some_and(|regex| regex.is_match(text))
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_label(text: &str) -> bool {
    values::formats::dns_label(text).is_empty() || (text.len() > 63 && is_long_label(text))
}

fn is_long_label(text: &str) -> bool {
    let is_edge = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    text.bytes().all(|byte| is_edge(byte) || byte == b'-')
        && text.bytes().next().is_some_and(is_edge)
        && text.bytes().next_back().is_some_and(is_edge)
}

/// Returns the 32 hex digits of a UUID. The dashes are optional.
fn uuid(text: &str) -> Option<[u8; 32]> {
    let mut rest = text;
    let mut digits = String::with_capacity(32);
    for (index, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        if index > 0 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        digits.push_str(rest.get(..length).filter(|part| is_hex(part))?);
        rest = &rest[length..];
    }
    rest.is_empty().then(|| digits.into_bytes().try_into().ok()).flatten()
}

fn is_variant_1(digit: u8) -> bool {
    matches!(digit.to_ascii_lowercase(), b'8' | b'9' | b'a' | b'b')
}

/// Compat: accepts any URI that is valid in an HTTP request line, that is, an absolute URI or an
/// absolute path.
fn is_uri(text: &str) -> bool {
    let is_clean = !text.is_empty() && !text.chars().any(char::is_control);
    let mut escapes = text.split('%').skip(1);
    let is_escaped = escapes.all(|rest| rest.get(..2).is_some_and(is_hex));
    if !is_clean || !is_escaped || text.starts_with('/') {
        return is_clean && is_escaped;
    }
    let Some((scheme, rest)) = text.split_once(':') else { return false };
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    let host = rest.strip_prefix("//").map(|rest| rest.split(['/', '?', '#']).next());
    is_scheme && !host.flatten().is_some_and(|host| host.contains([' ', '<', '>', '"']))
}

/// Accepts an email address of the form `a@b` or `Name <a@b>`.
fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match text.strip_suffix('>') {
        Some(rest) => rest.rsplit_once('<').map_or("", |(_, address)| address),
        None => text,
    };
    let Some((local, domain)) = address.rsplit_once('@') else { return false };
    let is_atom = |part: &str| {
        !part.is_empty()
            && !part.contains(|c: char| " ()<>[]:;@\\,\"".contains(c) || c.is_control())
    };
    let is_quoted = local.len() > 2 && local.starts_with('"') && local.ends_with('"');
    (is_quoted || local.split('.').all(is_atom)) && domain.split('.').all(is_atom)
}

fn is_hostname(text: &str) -> bool {
    let is_known = |c: char| matches(&LETTER_OR_SYMBOL, c.encode_utf8(&mut [0; 4]));
    let is_part = |part: &str| {
        part.len() <= 63
            && part.chars().all(|c| c == '-' || is_known(c))
            && part.starts_with(is_known)
            && part.ends_with(is_known)
    };
    let Some((parts, top)) = text.rsplit_once('.') else {
        // Compat: a host name without dots may have only one dash, right after its first character.
        let mut inner = text.chars().skip(1).peekable();
        inner.next_if_eq(&'-');
        return text.len() <= 63 && text.starts_with(is_known) && inner.all(is_known);
    };
    let is_top = (2..=63).contains(&top.len()) && top.chars().all(char::is_alphabetic);
    text.len() <= 255 && is_top && parts.split('.').all(is_part)
}

/// Parses an IP address. Compat: IPv4 octets may have leading zeros.
fn parse_ip_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse().ok().map(IpAddr::V6);
    }
    let number = |part: &str| {
        let is_number = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| part.parse::<u8>().ok()).flatten()
    };
    let parts: Option<Vec<u8>> = text.split('.').map(number).collect();
    let parts: [u8; 4] = parts?.try_into().ok()?;
    Some(Ipv4Addr::from(parts).into())
}

fn is_cidr(text: &str) -> bool {
    let Some((net, bits)) = text.split_once('/') else { return false };
    let is_number = !bits.is_empty() && bits.bytes().all(|byte| byte.is_ascii_digit());
    let most = match parse_ip_address(net) {
        Some(IpAddr::V4(_)) => 32,
        Some(IpAddr::V6(_)) => 128,
        None => return false,
    };
    is_number && bits.parse::<u8>().is_ok_and(|bits| bits <= most)
}

/// Accepts a MAC address of 6, 8 or 20 bytes, in groups of two or four hex digits.
fn is_mac(text: &str) -> bool {
    let separator = text.chars().find(|c| ":-.".contains(*c)).unwrap_or(':');
    let digits = if separator == '.' { 4 } else { 2 };
    let parts: Vec<&str> = text.split(separator).collect();
    let bytes = parts.len() * digits / 2;
    [6, 8, 20].contains(&bytes) && parts.iter().all(|part| part.len() == digits && is_hex(part))
}

/// Returns the bytes of a string without whitespace and dashes.
fn strip_separators(text: &str) -> Vec<u8> {
    text.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b'-').collect()
}

fn is_isbn10(text: &str) -> bool {
    let digits = strip_separators(text);
    let value = |(index, byte): (usize, &u8)| match byte {
        b'0'..=b'9' => Some(usize::from(byte - b'0') * (index + 1)),
        b'X' if index == 9 => Some(100),
        _ => None,
    };
    let sum: Option<usize> = digits.iter().enumerate().map(value).sum();
    digits.len() == 10 && sum.is_some_and(|sum| sum % 11 == 0)
}

fn is_isbn13(text: &str) -> bool {
    let digits = strip_separators(text);
    let value = |(index, byte): (usize, &u8)| {
        let digit = byte.is_ascii_digit().then(|| usize::from(byte - b'0'))?;
        Some(digit * if index % 2 == 0 { 1 } else { 3 })
    };
    let sum: Option<usize> = digits.iter().enumerate().map(value).sum();
    digits.len() == 13 && sum.is_some_and(|sum| sum % 10 == 0)
}

fn is_credit_card(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(10)).collect();
    let first = digits.iter().take(4).fold(0, |number, digit| number * 10 + digit);
    let is_issued = match digits.len() {
        13 => first / 1000 == 4,
        14 => (3000..3060).contains(&first) || matches!(first / 100, 36 | 38),
        15 => matches!(first / 100, 34 | 37) || matches!(first, 2131 | 1800),
        16 => first / 1000 == 4 || matches!(first / 100, 51..=55 | 35 | 65) || first == 6011,
        _ => false,
    };
    let doubled = |digit: u32| if digit > 4 { digit * 2 - 9 } else { digit * 2 };
    let value = |(index, digit): (usize, &u32)| {
        if index % 2 == 1 { doubled(*digit) } else { *digit }
    };
    is_issued && digits.iter().rev().enumerate().map(value).sum::<u32>() % 10 == 0
}

/// Accepts a date of the form `2006-01-02`.
fn is_date(text: &str) -> bool {
    let number = |part: &str, length| {
        let is_number = part.len() == length && part.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| part.parse::<u32>().ok()).flatten()
    };
    let parts: Vec<&str> = text.split('-').collect();
    let [year, month, day] = parts[..] else { return false };
    let (Some(year), Some(month), Some(day)) = (number(year, 4), number(month, 2), number(day, 2))
    else {
        return false;
    };
    let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let days = match month {
        1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
        4 | 6 | 9 | 11 => 30,
        2 if is_leap => 29,
        2 => 28,
        _ => return false,
    };
    (1..=days).contains(&day)
}

/// Accepts a date, followed by `T` and a time of day with a zone offset.
fn is_date_time(text: &str) -> bool {
    static TIME: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let pattern =
            "^([01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](.[0-9]+)?(z|[+-][0-9]{2}:[0-9]{2})$";
        Regex::new(pattern).ok()
    });
    let lower = text.to_lowercase();
    let mut parts = lower.split('t');
    parts.next().is_some_and(is_date) && parts.next().is_some_and(|time| matches(&TIME, time))
}

/// Accepts Go's duration syntax, and spelled-out units such as `2 weeks`.
fn is_duration(text: &str) -> bool {
    values::schema_duration::parse(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_accepts_valid_and_rejects_invalid_strings() {
        let table = [
            ("date-time", "2024-02-29T23:59:59.5Z", "2023-02-29T00:00:00Z"),
            ("date", "2024-12-31", "2024-13-01"),
            ("duration", "1m30s", "soon"),
            ("duration", "2 weeks", "2 moons"),
            ("email", "Ann <ann@example.com>", "ann"),
            ("hostname", "a-b.example.com", "a_b.example.com"),
            ("ipv4", "10.0.0.01", "10.0.0"),
            ("ipv6", "::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
            ("mac", "00:00:5e:00:53:01", "00:00:5e:00:53"),
            ("uuid", "DEADBEEF-0000-4000-8000-000000000000", "deadbeef"),
            ("uuid4", "deadbeef000040008000000000000000", "deadbeef000030008000000000000000"),
            ("isbn", "0321751043", "0321751044"),
            ("isbn13", "978-0321751041", "978-0321751042"),
            ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
            ("ssn", "111-22-3333", "11-22-3333"),
            ("hexcolor", "#FFF", "#FF"),
            ("rgbcolor", "rgb(0, 255,10)", "rgb(0,256,10)"),
            ("byte", "aGk=", "aGk"),
            ("uri", "https://example.com/%20", "example.com"),
            ("k8s-short-name", "a-b", "a.b"),
            ("k8s-long-name", "a.b", "a..b"),
        ];
        for (format, good, bad) in table {
            let fits = find_check(format).expect(format);
            assert!(fits(good), "{good} is a {format}");
            assert!(!fits(bad), "{bad} is not a {format}");
        }
        assert!(!is_known("string", "nonsense") && !is_known("boolean", "date"));
        assert!(is_known("integer", "int32") && !is_known("integer", "date"));
    }
}
