//! Parses listener and member URLs with etcd's rules and messages. Invariant: `text` is exactly the
//! trimmed input, because member IDs are hashed from it.

use std::fmt;
use std::net::IpAddr;

use super::{ConfigError, mask_url_value};

/// The scheme of a URL, which selects the transport and whether TLS is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// TCP without TLS.
    Http,
    /// TCP with TLS.
    Https,
    /// A Unix socket without TLS.
    Unix,
    /// A unix socket with TLS.
    Unixs,
}

/// One URL of a listener or of a member: `http://host:port`, `unix:///path`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The URL as it was given, for example `http://127.0.0.1:2379`.
    pub text: String,
    /// The URL's scheme.
    pub scheme: Scheme,
    /// The host name or IP address, without brackets. For a Unix socket, the path of the socket
    /// file.
    pub host: String,
    /// TCP port; 0 for a unix socket.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Endpoint {
    /// Parses one URL. *Errors*: the URL is invalid; the messages are etcd's.
    pub fn read(given: &str) -> Result<Self, ConfigError> {
        Self::parse(given).map_err(|error| hide_credentials(given, error))
    }

    fn parse(given: &str) -> Result<Self, ConfigError> {
        let text = given.trim();
        let (scheme, rest) = split_scheme(text)?;
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            return unix(text, scheme, rest);
        }
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        let (host, port) = split_host_port(authority, text)?;
        if path.starts_with('/') {
            return Err(bad("URL must not contain a path", text));
        }
        if !path.is_empty() {
            return Err(bad("URL must not contain a query or a fragment", text));
        }
        Ok(Endpoint { text: text.to_owned(), scheme, host: host.to_owned(), port })
    }

    /// Parses a comma-separated list of URLs and sorts it, as etcd does.
    pub(crate) fn read_list(given: &str) -> Result<Vec<Self>, ConfigError> {
        let all = given.split(',').map(Endpoint::parse).collect::<Result<Vec<_>, _>>();
        let mut all = all.map_err(|error| hide_credentials(given, error))?;
        all.sort();
        Ok(all)
    }

    /// Checks that the host is an IP address, `localhost` or a Unix socket, because a listener
    /// cannot bind a name. *Source*: etcd `checkBindURLs`.
    pub(crate) fn check_bindable(&self) -> Result<(), ConfigError> {
        let literal = self.host.parse::<IpAddr>().is_ok();
        if literal || self.host == "localhost" || self.is_unix() {
            return Ok(());
        }
        Err(ConfigError::unusable(format!("expected IP in URL for binding ({self})")))
    }

    /// True for `0.0.0.0` and `::`, which other hosts cannot dial.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// Returns this URL with its host replaced by `address`.
    pub(crate) fn with_address(&self, address: IpAddr) -> Self {
        let mut url = Endpoint { host: address.to_string(), ..self.clone() };
        let scheme = if url.is_secure() { "https" } else { "http" };
        url.text = format!("{scheme}://{}", url.authority());
        url
    }

    /// True for `https` and `unixs`.
    pub fn is_secure(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// True for a unix socket, whose file is `host`.
    pub fn is_unix(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
    }

    /// Returns `host:port`, with brackets for IPv6, or the path of a Unix socket.
    pub fn authority(&self) -> String {
        match self.host.contains(':') {
            _ if self.is_unix() => self.host.clone(),
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        }
    }
}

/// Replaces the error about a value that has credentials. The parser may have taken a part of a
/// password for a port, a path or another URL, and quoted it.
pub(super) fn hide_credentials(given: &str, error: ConfigError) -> ConfigError {
    let masked = mask_url_value(given);
    if masked == given {
        return error;
    }
    ConfigError {
        text: format!("URL must not contain a user name or a password: {masked}"),
        ..error
    }
}

/// Splits a URL into its scheme and the rest. Compat: the messages are those of Go's `url.Parse`,
/// which etcd passes on.
fn split_scheme(text: &str) -> Result<(Scheme, &str), ConfigError> {
    let unknown = || bad("URL scheme must be http, https, unix, or unixs", text);
    let Some((scheme, rest)) = text.split_once(':') else { return Err(unknown()) };
    let word = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    if !word {
        return Err(unparsable(text, "first path segment in URL cannot contain colon"));
    }
    let scheme = match scheme.to_ascii_lowercase().as_str() {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        "unix" => Scheme::Unix,
        "unixs" => Scheme::Unixs,
        _ => return Err(unknown()),
    };
    Ok((scheme, rest.strip_prefix("//").unwrap_or(rest)))
}

/// Builds a Unix socket endpoint. Compat: etcd joins host and path to form the file name, so
/// `unix://localhost:2379` is the file `localhost:2379` in the current directory.
fn unix(text: &str, scheme: Scheme, path: &str) -> Result<Endpoint, ConfigError> {
    if path.is_empty() {
        return Err(bad("URL address does not have the form \"unix:/path/to/socket\"", text));
    }
    // Check the operating system's path length limit here, because its own error would be less
    // clear.
    if path.len() > UNIX_PATH_BYTES_MAX {
        return Err(bad("the path of a unix socket has at most 107 bytes", text));
    }
    Ok(Endpoint { text: text.to_owned(), scheme, host: path.to_owned(), port: 0 })
}

/// The size of `sockaddr_un.sun_path` without the terminating NUL.
const UNIX_PATH_BYTES_MAX: usize = 107;

fn split_host_port<'a>(authority: &'a str, text: &str) -> Result<(&'a str, u16), ConfigError> {
    let no_port = || bad("URL address does not have the form \"host:port\"", text);
    let (host, port) = match authority.strip_prefix('[') {
        Some(inside) => {
            let (host, rest) =
                inside.split_once(']').ok_or_else(|| unparsable(text, "missing ']' in host"))?;
            (host, rest.strip_prefix(':').ok_or_else(no_port)?)
        }
        None => authority.rsplit_once(':').ok_or_else(no_port)?,
    };
    if host.contains(char::is_whitespace) {
        return Err(unparsable(text, "invalid character \" \" in host name"));
    }
    if !authority.starts_with('[') && host.contains(':') {
        return Err(no_port());
    }
    let number = port.parse::<u32>().ok().filter(|_| port.chars().all(|c| c.is_ascii_digit()));
    let number = number.ok_or_else(|| {
        unparsable(text, &format!("invalid port {:?} after host", format!(":{port}")))
    })?;
    let number = u16::try_from(number)
        .map_err(|_| ConfigError::new(format!("listen tcp: address {port}: invalid port")))?;
    Ok((host, number))
}

fn unparsable(text: &str, reason: &str) -> ConfigError {
    ConfigError::new(format!("parse {text:?}: {reason}"))
}

fn bad(problem: &str, text: &str) -> ConfigError {
    ConfigError::new(format!("{problem}: {text}"))
}
