//! Decides which values are secret, and masks them for pages and logs.
//!
//! Invariant: masking keeps every flag and field, and masking a second time changes nothing.
//! Must not know: which command has a flag. A member may share its process with any of them.

use std::ops::Range;

use super::ConfigError;

/// The text that is shown in place of a secret.
pub const SECRET_MASK: &str = "***";

/// The flags whose names look secret, although their values give no access.
const PUBLIC_TOKENS: [&str; 2] = ["auth-token", "initial-cluster-token"];
/// The flags whose value may have etcdctl's form `USER:PASSWORD`.
const LOGINS: [&str; 2] = ["discovery-user", "follow-user"];
/// The flags that list endpoints, which need no scheme, and whose credentials are never sent.
const ENDPOINT_LISTS: [&str; 5] = [
    "discovery-endpoints",
    "distributed-tracing-address",
    "etcd-servers",
    "etcd-servers-overrides",
    "follow",
];
/// The last words of the names of the other flags that take URLs.
const URL_WORDS: [&str; 10] =
    ["cors", "endpoint", "issuer", "join", "master", "proxy", "uri", "url", "urls", "whitelist"];

/// Returns the value of a flag or of a log field, with its secret parts masked.
pub fn mask_value(name: &str, value: &str) -> String {
    let name = normalize_name(name);
    if is_secret(&name) && !value.is_empty() {
        return SECRET_MASK.to_owned();
    }
    if takes_urls(&name) {
        let mut masked = value.to_owned();
        for credentials in find_credentials(&name, value).into_iter().rev() {
            masked.replace_range(credentials, SECRET_MASK);
        }
        return masked;
    }
    match (value.split_once(':'), value.split_once('=')) {
        (Some((user, _)), _) if LOGINS.contains(&name.as_str()) => format!("{user}:{SECRET_MASK}"),
        // A flag such as `--store-arg` holds a flag for a part of the process.
        (_, Some((inner, value))) if name.ends_with("-arg") && !inner.contains(':') => {
            format!("{inner}={}", mask_value(inner, value))
        }
        _ => mask_urls(value),
    }
}

/// Masks a value that is meant to be a URL or a list of URLs, whatever its passwords contain.
pub fn mask_url_value(value: &str) -> String {
    mask_value("url", value)
}

/// Returns the value of a flag in a form that a later message can quote, and [`mask_urls`] can
/// mask. Credentials that are never sent are masked at once.
///
/// *Errors*: a URL has a password that a parser could take for another part of the URL.
pub fn guard_credentials(name: &str, value: &str) -> Result<String, ConfigError> {
    let name = normalize_name(name);
    let found = if takes_urls(&name) { find_credentials(&name, value) } else { Vec::new() };
    if ENDPOINT_LISTS.contains(&name.as_str()) {
        // The mask would replace a host that the list may mean to dial.
        let hides_host = found.iter().any(|it| begins_with_host(value, it.clone()));
        return Ok(if hides_host { value.to_owned() } else { mask_value(&name, value) });
    }
    let is_folder = name == "backup-url";
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._~%!$&'()*+,;=:@".contains(it);
    let is_ambiguous = |credentials: Range<usize>| {
        let has_scheme = value[..credentials.start].ends_with("://");
        !begins_with_host(value, credentials.clone())
            && value[credentials].split_once(':').is_some_and(|(user, password)| {
                let is_clear = if has_scheme { password.chars().all(is_plain) } else { is_folder };
                !user.contains('/') && !is_clear
            })
    };
    if found.into_iter().any(is_ambiguous) {
        return Err(ConfigError::unusable(format!(
            "a URL with a password needs a scheme, and its punctuation must be percent-encoded: {}",
            mask_value(&name, value)
        )));
    }
    Ok(value.to_owned())
}

/// Returns the words of a command line, with the secret parts of their values masked.
pub fn mask_command_line(words: &[String]) -> Vec<String> {
    // Any word may be the value of the flag before it, even if it starts with a dash.
    let mut flag_before = "";
    let mut masked = Vec::new();
    for word in words {
        let value = match word.split_once('=') {
            Some((name, value)) if name.starts_with('-') => {
                format!("{name}={}", mask_value(name, value))
            }
            _ => word.clone(),
        };
        masked.push(mask_value(flag_before, &value));
        flag_before = if word.starts_with('-') && !word.contains('=') { word } else { "" };
    }
    masked
}

/// Masks the user name and the password of each URL in a text. A text does not show where a URL
/// ends, so code that quotes an unchecked URL masks it with [`mask_url_value`] first.
pub fn mask_urls(text: &str) -> String {
    let mut parts = text.split("://");
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        masked.push_str("://");
        match find_end_of_credentials(part) {
            Some(at @ 1..) => masked.extend([SECRET_MASK, &part[at..]]),
            _ => masked.push_str(part),
        }
    }
    masked
}

/// Finds the `@` before the host, in the text after a scheme. A password may hold an unescaped `/`,
/// `?` or `#`, so these begin a path only after a valid host and port.
fn find_end_of_credentials(text: &str) -> Option<usize> {
    let word = text.split(|it: char| it.is_whitespace() || it == '"').next()?;
    let authority = word.split(['/', '?', '#']).next()?;
    let after_ipv6 = authority.strip_prefix('[').and_then(|it| it.rsplit(']').next());
    let port = after_ipv6.unwrap_or(authority).split_once(':').map(|(_, port)| port);
    let is_host = !authority.contains('@') && port.is_none_or(|it| it.parse::<u16>().is_ok());
    word.rfind('@').filter(|_| !is_host)
}

fn normalize_name(name: &str) -> String {
    let name = name.trim().trim_start_matches('-').replace('_', "-");
    name.trim_start_matches("experimental-").to_owned()
}

/// Decides by the last word of a name, so that a new flag is masked unless it is listed as public.
fn is_secret(name: &str) -> bool {
    let last_word = name.rsplit('-').next().unwrap_or_default();
    matches!(last_word, "password" | "secret" | "token") && !PUBLIC_TOKENS.contains(&name)
}

fn takes_urls(name: &str) -> bool {
    let last_word = name.rsplit('-').next().unwrap_or_default();
    ENDPOINT_LISTS.contains(&name) || URL_WORDS.contains(&last_word) || name == "initial-cluster"
}

/// Finds the credentials in a list of URLs: everything between a scheme and the last `@` of its
/// URL. A password may hold any character, so a separator counts only before the next scheme, or,
/// if the flag needs no schemes, after a port.
fn find_credentials(name: &str, list: &str) -> Vec<Range<usize>> {
    let needs_scheme = !ENDPOINT_LISTS.contains(&name);
    let separators: &[char] = if name.ends_with("-overrides") { &[',', ';'] } else { &[','] };
    let (mut found, mut start) = (Vec::new(), 0);
    for end in list.match_indices(separators).map(|(at, _)| at).chain([list.len()]) {
        let url = &list[start..end];
        let next = list.get(end + 1..).and_then(|rest| rest.split(separators).next());
        let has_port = url
            .trim_end_matches([' ', '/'])
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_whole = !needs_scheme && (has_port || is_local(url));
        if !is_whole && next.is_some_and(|next| !begins_with_scheme(next)) {
            continue;
        }
        let authority = find_authority(url);
        if let Some(at) = url.rfind('@').filter(|at| *at > authority && !is_local(url)) {
            found.push(start + authority..start + at);
        }
        start = end + 1;
    }
    found
}

/// Returns whether supposed credentials are also a valid host with a path or with further URLs, as
/// in `https://host:6443/a@b`.
fn begins_with_host(list: &str, credentials: Range<usize>) -> bool {
    let is_http = ["http://", "https://"].iter().any(|it| list[..credentials.start].ends_with(it));
    let host = list[credentials].split_once(['/', ',']).map(|(host, _)| host);
    let is_valid = |host: &str| {
        host.ends_with(']') || host.rsplit_once(':').is_none_or(|it| it.1.parse::<u16>().is_ok())
    };
    is_http && host.is_some_and(is_valid)
}

/// Returns the position after the scheme of a URL, or 0. The name of a member or a resource may
/// precede the scheme, and so may an outer URL without credentials.
fn find_authority(url: &str) -> usize {
    let mut start = 0;
    while let Some(at) = url[start..].find([':', '@'])
        && url[start + at..].starts_with("://")
    {
        start += at + "://".len();
    }
    start
}

/// Returns whether an item of a list begins with a scheme that Engram can dial, or with a name and
/// such a scheme.
fn begins_with_scheme(item: &str) -> bool {
    matches!(find_scheme(item), Some("http" | "https" | "unix" | "unixs"))
}

fn find_scheme(url: &str) -> Option<&str> {
    let (head, _) = url.split_once(':').filter(|(head, _)| !head.contains('@'))?;
    head.rsplit(['=', '#', ' ']).next()
}

/// Returns whether a URL names a file or a socket, whose path may hold an `@`.
fn is_local(url: &str) -> bool {
    let is_path = url.starts_with('/') && !url.contains('#');
    is_path || matches!(find_scheme(url), Some("file" | "unix" | "unixs"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FLAGS, FlagKind, Machine, read_on};

    fn mask(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        mask_command_line(&words).join(" ")
    }

    #[test]
    fn secrets_are_masked_in_every_form_of_a_flag() {
        for line in [
            "engram cluster join https://a:6443 --token SECRET --name two",
            "--token=SECRET",
            "-discovery-password SECRET -discovery-token=SECRET",
            "--experimental-discovery-password=SECRET",
            "--discovery-user ann:SECRET --follow-user=root:SECRET",
            "--store-arg=--discovery-password=SECRET --store-arg discovery_password=SECRET",
            "--store-arg --follow=SECRET@a:1 --kubelet-arg=--token=SECRET",
            "--follow http://a:1,https://SECRET@b:2,SECRET@c:3",
            "--discovery-endpoints=SECRET@a:1,SECRET@b:2",
            "--initial-cluster=a=http://SECRET@a:1,b=http://SECRET@b:2",
            "--backup-url=s3://bucket?endpoint=https://SECRET@a:1",
        ] {
            let masked = line.replace("SECRET", SECRET_MASK);
            assert_eq!(mask(line), masked);
            assert_eq!(mask(&masked), masked);
        }
        assert_eq!(mask("--discovery-password --a=b"), "--discovery-password ***");
        assert_eq!(mask("--follow=http://ann:p@s/s=@a:1"), "--follow=http://***@a:1");
    }

    #[test]
    fn values_that_give_no_access_are_shown() {
        let line = "etcd --auth-token jwt,priv-key=/key --initial-cluster-token=one \
                    --auth-token-ttl 300 --follow-password-file=/password --discovery-user=ann \
                    --discovery-password= --follow=unix:///run/a@b --token-auth-file /tokens";
        assert_eq!(mask(line), line);
    }

    #[test]
    fn password_with_a_delimiter_of_urls_is_masked() {
        for password in ["a/b", "/", "a?b", "a#b", "a@b/c", "a]b/c", "99999/a"] {
            let text = format!("bad URL http://ann:{password}@a:1/path for ann@example.com");
            assert_eq!(mask_urls(&text), "bad URL http://***@a:1/path for ann@example.com");
        }
        let error = crate::config::Endpoint::read("http://ann:hunter/2@a:1").expect_err("invalid");
        assert!(!mask_urls(&error.to_string()).contains("hunter"), "{error}");
        let paths = "http://[::1]/a@b http://[::1]:2/a@b file:///a@b s3://bucket/a:b@c";
        assert_eq!(mask_urls(paths), paths);
    }

    /// Returns all that a member could show after it was started with these inputs.
    fn show_start(args: &[String], variable: Option<(String, String)>, file: &str) -> String {
        struct WithFile<'a>(&'a str);
        impl Machine for WithFile<'_> {
            fn file(&self, _: &str) -> Result<Vec<u8>, ConfigError> {
                Ok(self.0.into())
            }

            fn address(&self) -> Option<std::net::IpAddr> {
                None
            }
        }
        match read_on(&WithFile(file), args, &variable.into_iter().collect()) {
            Ok(resolved) => format!("{resolved:?} {:?}", mask_command_line(args)),
            Err(error) => error.text,
        }
    }

    #[test]
    fn no_flag_variable_or_key_shows_a_url_password_with_any_punctuation() {
        let others = [
            "backup-url",
            "cors",
            "discovery-endpoints",
            "discovery-proxy",
            "distributed-tracing-address",
            "follow",
            "initial-cluster",
        ];
        let flags =
            FLAGS.iter().filter(|it| it.kind == FlagKind::Urls || others.contains(&it.name));
        let marks = (' '..='~').filter(|it| !it.is_ascii_alphanumeric()).map(String::from);
        let marks: Vec<_> = marks.chain(["", "://", "@a,", "\t"].map(String::from)).collect();
        for flag in flags {
            let name = flag.name;
            let needs_scheme = !ENDPOINT_LISTS.contains(&name);
            let (start, other) = match name {
                "backup-url" => ("s3", "name"),
                "initial-cluster" => ("a=http://a:1,b=http", "name"),
                "discovery-endpoints" => ("http://a:1,http", "discovery-token"),
                _ => ("http", "name"),
            };
            let passwords = marks.iter().flat_map(|mark| {
                let after_port =
                    (needs_scheme || mark != ",").then(|| format!("54321{mark}hunter"));
                [format!("hunter{mark}hunter"), format!("{mark}hunter")]
                    .into_iter()
                    .chain(after_port)
            });
            for password in passwords {
                let url = format!("{start}://ann:{password}@127.0.0.1:2");
                let tracing = "--enable-distributed-tracing".to_owned();
                let args = [tracing, format!("--{other}=a"), format!("--{name}={url}")];
                let file = serde_json::json!({name: url, other: "a"}).to_string();
                for shown in [
                    show_start(&args, None, ""),
                    show_start(&args[..2], Some((flag.variable(), url.clone())), ""),
                    show_start(&["--config-file=a".to_owned()], None, &file),
                    show_start(std::slice::from_ref(&url), None, ""),
                ] {
                    assert!(
                        !shown.contains("hunter") && !shown.contains("54321"),
                        "{url}: {shown}"
                    );
                }
            }
        }
    }

    #[test]
    fn password_in_the_list_of_allowed_hosts_is_masked() {
        assert_eq!(mask_value("host-whitelist", "http://ann:1/hunter@a"), "http://***@a");
    }

    #[test]
    fn urls_without_an_ambiguous_password_are_passed_on() {
        for (name, value) in [
            ("master", "https://ann:p%2F,@a:1"),
            ("master", "https://a/b:c@d"),
            ("oidc-issuer-url", "https://a:8443/tenant@b"),
            ("service-account-issuer", "ann@example.com"),
            ("backup-url", "/backups/a:b c@d"),
            ("etcd-servers", "unix:///a@b,a:1,https://b"),
            ("etcd-servers", "http://a:1/x@b:2"),
            ("etcd-servers", "http://a,ann:p@b:2"),
            ("backup-url", "at-10:00@a"),
            ("name", "a:b/c@d"),
        ] {
            assert_eq!(guard_credentials(name, value).as_deref(), Ok(value));
        }
        let overrides =
            guard_credentials("etcd-servers-overrides", "/a#http://b:c;d@e:1;http://f:2");
        assert_eq!(overrides.as_deref(), Ok("/a#http://***@e:1;http://f:2"));
    }

    #[test]
    fn credentials_of_urls_are_masked_in_any_text() {
        assert_eq!(
            mask_urls("cannot reach \"https://ann:p@ß@a:1\" or http://b:2/users/ann@example.com"),
            "cannot reach \"https://***@a:1\" or http://b:2/users/ann@example.com"
        );
    }
}
