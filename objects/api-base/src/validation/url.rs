//! Reproduces Go's errors for invalid URLs, because the programs that call webhooks are written in
//! Go.
//!
//! *Source*: `net/url`, `Parse`.

use std::net::Ipv6Addr;

use crate::status::quoted;

/// The reason why a URL is invalid.
#[derive(Debug, thiserror::Error)]
enum UrlError {
    #[error("net/url: invalid control character in URL")]
    ControlCharacter,
    #[error("first path segment in URL cannot contain colon")]
    ColonInPath,
    #[error("net/url: invalid userinfo")]
    UserInfo,
    #[error("missing protocol scheme")]
    NoScheme,
    #[error("missing ']' in host")]
    UnclosedBracket,
    #[error("invalid IP-literal")]
    IpLiteral,
    #[error("invalid host: ParseAddr({}): unable to parse IP", quoted(.0))]
    Address(String),
    #[error("invalid port {} after host", quoted(.0))]
    Port(String),
    #[error("invalid URL escape {}", quoted(.0))]
    Escape(String),
    #[error("invalid character {} in host name", quoted(.0))]
    HostCharacter(String),
}

/// Returns Go's parse error for the text, or `None` if it is a valid URL.
pub fn fault(text: &str) -> Option<String> {
    let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (displayed, reason) = match parse(url) {
        Err(reason) => (url, reason),
        Ok(()) => (text, check_escapes(fragment, false).err()?),
    };
    Some(format!("parse {}: {reason}", quoted(displayed)))
}

fn parse(url: &str) -> Result<(), UrlError> {
    if url.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return Err(UrlError::ControlCharacter);
    }
    let (scheme, rest) = split_scheme(url)?;
    let rest = rest.split('?').next().unwrap_or_default();
    if !rest.starts_with('/') {
        let segment = rest.split('/').next().unwrap_or_default();
        return match scheme.is_empty() && segment.contains(':') {
            true => Err(UrlError::ColonInPath),
            false if scheme.is_empty() => check_escapes(rest, false),
            false => Ok(()),
        };
    }
    let has_authority = !scheme.is_empty() || !rest.starts_with("///");
    let Some(rest) = rest.strip_prefix("//").filter(|_| has_authority) else {
        return check_escapes(rest, false);
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (user, name) = match authority.rsplit_once('@') {
        Some((user, name)) => (Some(user), name),
        None => (None, authority),
    };
    check_host(scheme, name)?;
    if let Some(user) = user {
        let is_plain =
            |letter: char| letter.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(letter);
        if !user.chars().all(is_plain) {
            return Err(UrlError::UserInfo);
        }
        check_escapes(user, false)?;
    }
    check_escapes(path, false)
}

/// Splits a URL into its scheme and the rest. The scheme is empty if the text before the first
/// colon is not a valid scheme.
fn split_scheme(url: &str) -> Result<(&str, &str), UrlError> {
    let Some((scheme, rest)) = url.split_once(':') else { return Ok(("", url)) };
    let mut letters = scheme.chars();
    match letters.next() {
        None => Err(UrlError::NoScheme),
        Some(first)
            if first.is_ascii_alphabetic()
                && letters.all(|it| it.is_ascii_alphanumeric() || "+-.".contains(it)) =>
        {
            Ok((scheme, rest))
        }
        Some(_) => Ok(("", url)),
    }
}

fn check_host(scheme: &str, host: &str) -> Result<(), UrlError> {
    let port = match host.rfind('[') {
        Some(0) => {
            let Some(end) = host.rfind(']') else {
                return Err(UrlError::UnclosedBracket);
            };
            let (address, port) = (&host[1..end], &host[end + 1..]);
            check_port(port)?;
            let address = address.split("%25").next().unwrap_or_default();
            check_escapes(address, true)?;
            if address.parse::<std::net::Ipv4Addr>().is_ok() {
                return Err(UrlError::IpLiteral);
            }
            return match address.parse::<Ipv6Addr>() {
                Ok(_) => Ok(()),
                Err(_) => Err(UrlError::Address(address.to_owned())),
            };
        }
        Some(_) => return Err(UrlError::IpLiteral),
        // Compat: only http and https reject a second colon in the host.
        None if ["http", "https"].iter().any(|it| scheme.eq_ignore_ascii_case(it)) => {
            host.find(':')
        }
        None => host.rfind(':'),
    };
    check_port(port.map_or("", |port| &host[port..]))?;
    check_escapes(host, true)
}

/// Checks that the port suffix is empty, or a colon followed by digits.
fn check_port(port: &str) -> Result<(), UrlError> {
    let digits = port.strip_prefix(':').unwrap_or(port);
    let is_right = port.is_empty()
        || (port.starts_with(':') && digits.bytes().all(|byte| byte.is_ascii_digit()));
    if is_right { Ok(()) } else { Err(UrlError::Port(port.to_owned())) }
}

/// Checks `%XX` escapes. In a host, also rejects forbidden characters.
fn check_escapes(text: &str, is_host: bool) -> Result<(), UrlError> {
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        let mut passed = letter.len_utf8();
        if letter == '%' {
            let code = rest.get(1..3).filter(|it| it.bytes().all(|it| it.is_ascii_hexdigit()));
            // In a host, escapes are allowed only for non-ASCII bytes and for `%25`.
            let is_right = code.is_some_and(|it| !is_host || it.as_bytes()[0] > b'7' || it == "25");
            if !is_right {
                return Err(UrlError::Escape(rest.chars().take(3).collect()));
            }
            passed = 3;
        } else if is_host && " \\^`{|}".contains(letter) {
            return Err(UrlError::HostCharacter(letter.to_string()));
        }
        rest = &rest[passed..];
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_rejected_with_the_same_message_as_in_go() {
        for (text, wanted) in [
            ("https://a b/", r#"parse "https://a b/": invalid character " " in host name"#),
            (r"https://b\c/", r#"parse "https://b\\c/": invalid character "\\" in host name"#),
            ("https://a:x/", r#"parse "https://a:x/": invalid port ":x" after host"#),
            ("https://a:1:2/", r#"parse "https://a:1:2/": invalid port ":1:2" after host"#),
            ("https://[::1]x/", r#"parse "https://[::1]x/": invalid port "x" after host"#),
            ("https://[::1/", r#"parse "https://[::1/": missing ']' in host"#),
            ("https://[1.2.3.4]/", r#"parse "https://[1.2.3.4]/": invalid IP-literal"#),
            ("https://x[::1]/", r#"parse "https://x[::1]/": invalid IP-literal"#),
            (
                "https://[zz]/",
                r#"parse "https://[zz]/": invalid host: ParseAddr("zz"): unable to parse IP"#,
            ),
            ("1a://x", r#"parse "1a://x": first path segment in URL cannot contain colon"#),
            (":x", r#"parse ":x": missing protocol scheme"#),
            ("https://a/%zz", r#"parse "https://a/%zz": invalid URL escape "%zz""#),
            ("https://a/%z", r#"parse "https://a/%z": invalid URL escape "%z""#),
            ("https://%41/", r#"parse "https://%41/": invalid URL escape "%41""#),
            ("https://a/#%zz", r#"parse "https://a/#%zz": invalid URL escape "%zz""#),
            ("https://u x@a/", r#"parse "https://u x@a/": net/url: invalid userinfo"#),
            ("https://u%zz@a/", r#"parse "https://u%zz@a/": invalid URL escape "%zz""#),
            ("https://a\n/", r#"parse "https://a\n/": net/url: invalid control character in URL"#),
            ("//a b", r#"parse "//a b": invalid character " " in host name"#),
        ] {
            assert_eq!(fault(text).as_deref(), Some(wanted));
        }
    }

    #[test]
    fn urls_that_go_accepts_are_accepted() {
        for text in [
            "https://a.example:443/x?y#z",
            "https://[::1]:8/x",
            "https://[::1%25e]/",
            "https://%e4x/",
            "https://ä/",
            "https://a]/",
            "https://a:/",
            "https:/a",
            "a:b",
            "*",
            "",
            "https://a/ b?c d",
        ] {
            assert_eq!(fault(text), None, "{text}");
        }
    }
}
