//! Validates Kubernetes' formats of names, keys and similar strings, with its error messages.
//!
//! Each function returns a list of errors. For a valid string the list is empty and nothing is
//! allocated.
//!
//! Must not know: which field a string belongs to.

use std::borrow::Cow;

/// The validation errors of a string, one per violated rule.
pub type Faults = Vec<Cow<'static, str>>;

/// A function that validates a string format.
pub type Format = fn(&str) -> Faults;

const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const LABEL_MESSAGE: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric \
    characters or '-', and must start and end with an alphanumeric character";
const SUBDOMAIN_MESSAGE: &str = "a lowercase RFC 1123 subdomain must consist of lower case \
    alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character";
const KEY: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
const KEY_MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start \
    and end with an alphanumeric character";
const LABEL_VALUE_MESSAGE: &str = "a valid label must be an empty string or consist of alphanumeric \
    characters, '-', '_' or '.', and must start and end with an alphanumeric character";

/// Builds the error message for a string that does not match the pattern `shape`.
pub fn mismatch(message: &str, shape: &str, examples: &[&str]) -> Cow<'static, str> {
    if examples.is_empty() {
        return format!("{message} (regex used for validation is '{shape}')").into();
    }
    let quoted: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{message} (e.g. {}regex used for validation is '{shape}')", quoted.join(" or ")).into()
}

fn lower_or_digit(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

/// Returns whether the first and last byte satisfy `edge`, and every byte between satisfies `edge`
/// or is in `inner`.
fn has_edges_and_inner(text: &str, edge: fn(u8) -> bool, inner: &[u8]) -> bool {
    let bytes = text.as_bytes();
    match (bytes.first(), bytes.last()) {
        (Some(first), Some(last)) => {
            edge(*first)
                && edge(*last)
                && bytes.iter().all(|byte| edge(*byte) || inner.contains(byte))
        }
        _ => false,
    }
}

fn is_label(text: &str) -> bool {
    has_edges_and_inner(text, lower_or_digit, b"-")
}

/// Returns whether a string has the form of a DNS subdomain, ignoring its length.
pub fn is_subdomain(text: &str) -> bool {
    text.split('.').all(is_label)
}

fn is_key(text: &str) -> bool {
    has_edges_and_inner(text, |byte| byte.is_ascii_alphanumeric(), b"-_.")
}

/// Validates a DNS label: at most 63 bytes of lowercase letters, digits and dashes.
pub fn dns_label(text: &str) -> Faults {
    let mut faults = too_long(text, 63);
    if !is_label(text) {
        faults.push(if is_subdomain(text) {
            "must not contain dots".into()
        } else {
            mismatch(LABEL_MESSAGE, LABEL, &["my-name", "123-abc"])
        });
    }
    faults
}

/// Validates a DNS label, with a length error that says "bytes" instead of "characters".
pub fn short_name(text: &str) -> Faults {
    reword_as_bytes(dns_label(text))
}

/// Validates a DNS subdomain whose labels may contain or start with an underscore.
pub fn subdomain_with_underscore(text: &str) -> Faults {
    const MESSAGE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric \
        characters, '_', '-' or '.', and must start and end with an alphanumeric character";
    const PART: &str = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
    let mut faults = too_long(text, 253);
    let fits = |part: &str| {
        has_edges_and_inner(part.strip_prefix('_').unwrap_or(part), lower_or_digit, b"-_")
    };
    if !text.split('.').all(fits) {
        let shape = format!("{PART}(\\.{PART})*");
        faults.push(mismatch(MESSAGE, &shape, &["example.com"]));
    }
    faults
}

/// Validates a DNS subdomain: DNS labels joined by dots, at most 253 bytes.
pub fn dns_subdomain(text: &str) -> Faults {
    let mut faults = too_long(text, 253);
    if !is_subdomain(text) {
        let shape = format!("{LABEL}(\\.{LABEL})*");
        faults.push(mismatch(SUBDOMAIN_MESSAGE, &shape, &["example.com"]));
    }
    faults
}

/// Validates a DNS subdomain that may contain uppercase letters.
pub fn any_case_subdomain(text: &str) -> Faults {
    const MESSAGE: &str = "an RFC 1123 subdomain must consist of alphanumeric characters, '-' or \
        '.', and must start and end with an alphanumeric character";
    let mut faults = too_long(text, 253);
    if !is_subdomain(&text.to_ascii_lowercase()) {
        let shape = format!("{LABEL}(\\.{LABEL})*");
        faults.push(mismatch(MESSAGE, &shape, &["Example.com"]));
    }
    faults
}

/// Validates a DNS label that must start with a letter (RFC 1035).
pub fn dns_1035_label(text: &str) -> Faults {
    const MESSAGE: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or \
        '-', start with an alphabetic character, and end with an alphanumeric character";
    let mut faults = too_long(text, 63);
    if !(is_label(text) && text.as_bytes()[0].is_ascii_lowercase()) {
        faults.push(mismatch(MESSAGE, "[a-z]([-a-z0-9]*[a-z0-9])?", &["my-name", "abc-123"]));
    }
    faults
}

/// Validates a wildcard subdomain: `*.` followed by a DNS subdomain.
pub fn wildcard_subdomain(text: &str) -> Faults {
    const MESSAGE: &str = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid \
        DNS subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and \
        end with an alphanumeric character";
    let mut faults = too_long(text, 253);
    if !text.strip_prefix("*.").is_some_and(is_subdomain) {
        let shape = format!("\\*\\.{LABEL}(\\.{LABEL})*");
        faults.push(mismatch(MESSAGE, &shape, &["*.example.com"]));
    }
    faults
}

/// Validates a label key: an optional DNS subdomain and a slash, then a name of at most 63 bytes.
pub fn qualified_name(text: &str) -> Faults {
    const EXAMPLES: [&str; 3] = ["MyName", "my.name", "123-abc"];
    let (prefix, name) = match text.split_once('/') {
        None => (None, text),
        Some((_, rest)) if rest.contains('/') => {
            let message = mismatch(&format!("a valid label key {KEY_MESSAGE}"), KEY, &EXAMPLES);
            let hint = " with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')";
            return vec![(message.into_owned() + hint).into()];
        }
        Some((prefix, name)) => (Some(prefix), name),
    };
    let mut faults = match prefix {
        None => Vec::new(),
        Some("") => vec!["prefix part must be non-empty".into()],
        Some(prefix) => prefix_each(long_name(prefix), "prefix part "),
    };
    if name.is_empty() {
        faults.push("name part must be non-empty".into());
    } else if name.len() > 63 {
        faults.push("name part must be no more than 63 bytes".into());
    }
    if !is_key(name) {
        faults.push(mismatch(&format!("name part {KEY_MESSAGE}"), KEY, &EXAMPLES));
    }
    faults
}

/// Validates a DNS subdomain, with a length error that says "bytes" instead of "characters".
pub fn long_name(text: &str) -> Faults {
    let mut faults = dns_subdomain(text);
    if text.len() > 253 {
        faults[0] = "must be no more than 253 bytes".into();
    }
    faults
}

/// Validates a label value, which is empty or at most 63 bytes long.
pub fn label_value(text: &str) -> Faults {
    let mut faults = reword_as_bytes(too_long(text, 63));
    if !text.is_empty() && !is_key(text) {
        let shape = format!("({KEY})?");
        faults.push(mismatch(LABEL_VALUE_MESSAGE, &shape, &["MyValue", "my_value", "12345"]));
    }
    faults
}

/// Validates that a name can be used as one segment of a URL path.
pub fn path_segment(text: &str) -> Faults {
    match text {
        "." | ".." => vec![format!("may not be '{text}'").into()],
        _ => path_segment_prefix(text),
    }
}

/// Validates that a string can be the prefix of a URL path segment.
pub fn path_segment_prefix(text: &str) -> Faults {
    let broken = ['/', '%'].into_iter().filter(|illegal| text.contains(*illegal));
    broken.map(|illegal| format!("may not contain '{illegal}'").into()).collect()
}

/// Validates a port name: at most 15 bytes, with at least one letter.
pub fn port_name(text: &str) -> Faults {
    let mut faults = too_long(text, 15);
    let mut unless = |fits: bool, message: &'static str| {
        if !fits {
            faults.push(message.into());
        }
    };
    let bytes = text.as_bytes();
    unless(
        !text.is_empty() && bytes.iter().all(|byte| lower_or_digit(*byte) || *byte == b'-'),
        "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)",
    );
    unless(bytes.iter().any(u8::is_ascii_lowercase), "must contain at least one letter (a-z)");
    unless(!text.contains("--"), "must not contain consecutive hyphens");
    unless(!text.starts_with('-') && !text.ends_with('-'), "must not begin or end with a hyphen");
    faults
}

/// Validates a C identifier.
pub fn c_identifier(text: &str) -> Faults {
    const MESSAGE: &str = "a valid C identifier must start with alphabetic character or '_', \
        followed by a string of alphanumeric characters or '_'";
    let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '_';
    let fits = text.starts_with(is_letter)
        && text.chars().all(|letter| is_letter(letter) || letter.is_ascii_digit());
    let examples = ["my_name", "MY_NAME", "MyName"];
    if fits { Vec::new() } else { vec![mismatch(MESSAGE, "[A-Za-z_][A-Za-z0-9_]*", &examples)] }
}

/// Validates the name of an environment variable: printable ASCII without `=`.
pub fn environment_name(text: &str) -> Faults {
    const MESSAGE: &str = "a valid environment variable name must consist only of printable ASCII \
        characters other than '='";
    let mut faults = Vec::new();
    if text.is_empty() {
        faults.push("environment variable name must be non-empty".into());
    }
    if text.bytes().any(|byte| !(b' '..=b'~').contains(&byte) || byte == b'=') {
        faults.push(MESSAGE.into());
    }
    faults
}

/// Validates a key of a ConfigMap or Secret, which must be usable as a file name.
pub fn config_key(text: &str) -> Faults {
    const MESSAGE: &str =
        "a valid config key must consist of alphanumeric characters, '-', '_' or '.'";
    let mut faults = too_long(text, 253);
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if text.is_empty() || !text.bytes().all(allowed) {
        let examples = ["key.name", "KEY_NAME", "key-name"];
        faults.push(mismatch(MESSAGE, "[-._a-zA-Z0-9]+", &examples));
    }
    match text {
        "." => faults.push("must not be '.'".into()),
        ".." => faults.push("must not be '..'".into()),
        _ if text.starts_with("..") => faults.push("must not start with '..'".into()),
        _ => {}
    }
    faults
}

/// Validates the name of an HTTP header.
pub fn header_name(text: &str) -> Faults {
    const MESSAGE: &str = "a valid HTTP header must consist of alphanumeric characters or '-'";
    let fits =
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if fits { Vec::new() } else { vec![mismatch(MESSAGE, "[-A-Za-z0-9]+", &["X-Header-Name"])] }
}

/// Validates a percentage: digits followed by `%`.
pub fn percent(text: &str) -> Faults {
    const MESSAGE: &str =
        "a valid percent string must be a numeric string followed by an ending '%'";
    let digits = text.strip_suffix('%').unwrap_or("");
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Vec::new();
    }
    vec![mismatch(MESSAGE, "[0-9]+%", &["1%", "93%"])]
}

/// Returns an error if a string is too long. Compat: the length is in bytes, but the message says
/// "characters", except for label values and label prefixes.
fn too_long(text: &str, bytes_max: usize) -> Faults {
    if text.len() > bytes_max {
        vec![format!("must be no more than {bytes_max} characters").into()]
    } else {
        Vec::new()
    }
}

fn reword_as_bytes(faults: Faults) -> Faults {
    let reword = |fault: Cow<'static, str>| match fault.strip_suffix(" characters") {
        Some(limit) => format!("{limit} bytes").into(),
        None => fault,
    };
    faults.into_iter().map(reword).collect()
}

fn prefix_each(faults: Faults, prefix: &str) -> Faults {
    faults.into_iter().map(|fault| format!("{prefix}{fault}").into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_have_no_errors() {
        for (rule, text) in [
            (dns_label as Format, "a-1"),
            (dns_subdomain, "a.b-c.9"),
            (dns_1035_label, "web"),
            (qualified_name, "example.com/My_Name"),
            (label_value, ""),
            (port_name, "http-1"),
            (environment_name, "a b-c.d"),
            (config_key, "a..b"),
            (percent, "25%"),
        ] {
            assert_eq!(rule(text), Faults::new(), "{text}");
        }
    }

    #[test]
    fn dns_label_with_dots_gets_a_specific_error() {
        assert_eq!(dns_label("a.b"), ["must not contain dots"]);
        assert!(dns_label("a..b")[0].starts_with("a lowercase RFC 1123 label"));
    }

    #[test]
    fn short_name_differs_from_dns_label_only_in_reporting_the_limit_in_bytes() {
        let long = "A".repeat(64);
        assert_eq!(dns_label(&long)[0], "must be no more than 63 characters");
        assert_eq!(short_name(&long)[0], "must be no more than 63 bytes");
        assert_eq!(short_name(&long)[1], dns_label(&long)[1]);
    }

    #[test]
    fn port_name_reports_every_violated_rule() {
        assert_eq!(port_name("-1--2-").len(), 3);
        assert_eq!(port_name("a_b").len(), 1);
        assert_eq!(port_name("abcdefghijklmnop"), ["must be no more than 15 characters"]);
    }
}
