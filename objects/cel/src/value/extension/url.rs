//! Parses URLs as Go's `net/url` does.

use values::quote::quoted;

/// The parts of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Url {
    pub(crate) scheme: String,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) query: String,
    fragment: String,
}

impl Url {
    pub(crate) fn host_and_port(&self) -> (&str, &str) {
        let (host, port) = match self.host.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (self.host.as_str(), ""),
        };
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }
}

/// Parses a URL that has a scheme or starts with a slash.
///
/// *Errors*: Go's error message.
pub(crate) fn parse(text: &str) -> Result<Url, String> {
    let fail = |cause: String| format!("parse {}: {cause}", quoted(text));
    if text.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return Err(fail("net/url: invalid control character in URL".to_owned()));
    }
    if text.is_empty() {
        return Err(fail("empty url".to_owned()));
    }
    let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (scheme, rest) = scheme(rest).map_err(&fail)?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !rest.starts_with('/') && scheme.is_empty() {
        return Err(fail("invalid URI for request".to_owned()));
    }
    let (host, path) = match rest.strip_prefix("//") {
        // Without a scheme, `//host/path` is parsed as a request path, not as a host.
        Some(authority) if !scheme.is_empty() => {
            authority.split_at(authority.find('/').unwrap_or(authority.len()))
        }
        _ => ("", rest),
    };
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    check_host(host).map_err(&fail)?;
    let path = escaped_path(path).map_err(&fail)?;
    // Without a slash after the scheme there is no path: `mailto:someone`.
    let path = if rest.starts_with('/') { path } else { String::new() };
    let (host, query) = (host.to_owned(), query.to_owned());
    Ok(Url { scheme, host, path, query, fragment: fragment.to_owned() })
}

/// Returns the scheme in lower case, and the text after its colon.
fn scheme(text: &str) -> Result<(String, &str), String> {
    for (at, character) in text.char_indices() {
        match character {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if at > 0 => {}
            ':' if at == 0 => return Err("missing protocol scheme".to_owned()),
            ':' => return Ok((text[..at].to_ascii_lowercase(), &text[at + 1..])),
            _ => break,
        }
    }
    let first = text.split('/').next().unwrap_or_default();
    if !text.starts_with('/') && first.contains(':') {
        return Err("first path segment in URL cannot contain colon".to_owned());
    }
    Ok((String::new(), text))
}

fn check_host(host: &str) -> Result<(), String> {
    let after = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |at| &host[at..]),
    };
    let port = after.strip_prefix(':').unwrap_or(after);
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    if !is_port || (!after.is_empty() && !after.starts_with(':')) {
        return Err(format!("invalid port {} after host", quoted(after)));
    }
    if let Some(wrong) = host
        .chars()
        .find(|c| matches!(c, ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}'))
    {
        return Err(format!("invalid character {} in host name", quoted(&wrong.to_string())));
    }
    Ok(())
}

/// Percent-encodes a path, keeping existing escapes.
fn escaped_path(path: &str) -> Result<String, String> {
    let mut escaped = String::with_capacity(path.len());
    let bytes = path.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        match byte {
            b'%' => {
                let digits = bytes.get(at + 1..at + 3);
                if !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)) {
                    let end = (at + 3).min(path.len());
                    return Err(format!(
                        "invalid URL escape {}",
                        quoted(path.get(at..end).unwrap_or("%"))
                    ));
                }
                escaped.push('%');
            }
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => escaped.push(char::from(*byte)),
            _ if b"-_.~$&+,/:;=@!'()*[]".contains(byte) => escaped.push(char::from(*byte)),
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    Ok(escaped)
}
