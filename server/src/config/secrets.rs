//! Decides which values are secret, and masks them for pages and logs.
//!
//! Invariant: masking keeps every flag and field, and masking a second time changes nothing.
//! Must not know: which command has a flag. A member may share its process with any of them.

/// The text that is shown in place of a secret.
pub const SECRET_MASK: &str = "***";

/// The flags whose names look secret, although their values give no access.
const PUBLIC_TOKENS: [&str; 2] = ["auth-token", "initial-cluster-token"];
/// The flags whose value may have etcdctl's form `USER:PASSWORD`.
const LOGINS: [&str; 2] = ["discovery-user", "follow-user"];
/// The flags that list endpoints, which need no scheme.
const ENDPOINT_LISTS: [&str; 3] = ["discovery-endpoints", "etcd-servers", "follow"];

/// Returns the value of a flag or of a log field, with its secret parts masked.
pub fn mask_value(name: &str, value: &str) -> String {
    let name = normalize_name(name);
    if is_secret(&name) && !value.is_empty() {
        return SECRET_MASK.to_owned();
    }
    if ENDPOINT_LISTS.contains(&name.as_str()) {
        return value.split(',').map(mask_endpoint).collect::<Vec<_>>().join(",");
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

/// Returns the words of a command line, with the secret parts of their values masked.
pub fn mask_command_line(words: &[String]) -> Vec<String> {
    // Any word may be the value of the flag before it, even if it starts with a dash.
    let mut flag_before = "";
    let mut masked = Vec::new();
    for word in words {
        let value = mask_value(flag_before, word);
        masked.push(match value.split_once('=') {
            Some((name, value)) if name.starts_with('-') => {
                format!("{name}={}", mask_value(name, value))
            }
            _ => value,
        });
        flag_before = if word.starts_with('-') && !word.contains('=') { word } else { "" };
    }
    masked
}

/// Masks the user name and the password of each URL in a text.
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

/// Masks everything between the scheme and the host. A password may hold an unescaped slash.
fn mask_endpoint(endpoint: &str) -> String {
    let (scheme, rest) = endpoint.split_at(endpoint.find("://").map_or(0, |at| at + "://".len()));
    let is_socket = ["unix:", "unixs:"].iter().any(|it| endpoint.trim_start().starts_with(it));
    match rest.rsplit_once('@') {
        Some((_, host)) if !is_socket => format!("{scheme}{SECRET_MASK}@{host}"),
        _ => endpoint.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn credentials_of_urls_are_masked_in_any_text() {
        assert_eq!(
            mask_urls("cannot reach \"https://ann:p@ß@a:1\" or http://b:2/users/ann@example.com"),
            "cannot reach \"https://***@a:1\" or http://b:2/users/ann@example.com"
        );
    }
}
