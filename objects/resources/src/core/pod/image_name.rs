//! Parsing of image references: `[DOMAIN/]PATH[:TAG][@DIGEST]`.
//!
//! *Source*: the reference grammar of the distribution project, which nodes also follow.

/// The maximum length of an image's path. *Units*: bytes.
const NAME_MAX: usize = 255;
const TAG_MAX: usize = 128;

/// Returns the tag of an image, which is `latest` if it has neither a tag nor a digest. Returns
/// `None` for an invalid reference or a reference with only a digest.
pub(super) fn tag(image: &str) -> Option<&str> {
    let (named, digest) = match image.split_once('@') {
        Some((named, digest)) => (named, Some(digest)),
        None => (image, None),
    };
    // A colon before the last slash introduces a port, not a tag.
    let path_begins = named.rfind('/').map_or(0, |slash| slash + 1);
    let (name, tag) = match named[path_begins..].find(':') {
        Some(colon) => (&named[..path_begins + colon], Some(&named[path_begins + colon + 1..])),
        None => (named, None),
    };
    let is_valid = is_name(name) && tag.is_none_or(is_tag) && digest.is_none_or(is_digest);
    // A bare 64-digit hex string is an image ID, which is not a valid reference here.
    let is_identifier = image.len() == 64 && image.bytes().all(|byte| byte.is_ascii_hexdigit());
    match (is_valid && !is_identifier, tag, digest) {
        (true, None, None) => Some("latest"),
        (true, tag, _) => tag,
        (false, ..) => None,
    }
}

fn is_name(name: &str) -> bool {
    let (domain, path) = match name.split_once('/') {
        Some((first, path)) if looks_like_domain(first) => (Some(first), path),
        _ => (None, name),
    };
    path.len() <= NAME_MAX && domain.is_none_or(is_domain) && path.split('/').all(is_path_component)
}

/// Returns whether the first component of an image name is a registry host rather than part of the
/// path.
fn looks_like_domain(first: &str) -> bool {
    let is_upper = |byte: u8| byte.is_ascii_uppercase();
    first.contains(['.', ':']) || first == "localhost" || first.bytes().any(is_upper)
}

fn is_domain(domain: &str) -> bool {
    let (host, port) = match domain.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (domain, None),
    };
    let is_number = |port: &str| !port.is_empty() && port.bytes().all(|it| it.is_ascii_digit());
    let is_label = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !label.is_empty()
            && label.bytes().all(allowed)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match in_brackets {
        Some(v6) => !v6.is_empty() && v6.bytes().all(|it| it.is_ascii_hexdigit() || it == b':'),
        None => host.split('.').all(is_label),
    };
    is_host && port.is_none_or(is_number)
}

/// Returns whether a path component consists of lowercase letters and digits, separated by one `.`,
/// one or two `_`, or any number of `-`.
fn is_path_component(component: &str) -> bool {
    let is_word = |byte: char| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_separator =
        |text: &str| matches!(text, "" | "." | "_" | "__") || text.bytes().all(|byte| byte == b'-');
    component.starts_with(is_word)
        && component.ends_with(is_word)
        && component.split(is_word).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (1..=TAG_MAX).contains(&tag.len()) && tag.bytes().all(allowed) && !tag.starts_with(['.', '-'])
}

fn is_digest(digest: &str) -> bool {
    let Some((algorithm, hash)) = digest.split_once(':') else { return false };
    let is_part = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphabetic())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    algorithm.split(['-', '_', '+', '.']).all(is_part)
        && hash.len() >= 32
        && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_is_extracted_from_valid_image_references() {
        let hash = "0123456789abcdef".repeat(4);
        for (image, expected) in [
            ("nginx", Some("latest")),
            ("nginx:1.27", Some("1.27")),
            ("localhost:5000/a/b", Some("latest")),
            ("[::1]:5000/a:b", Some("b")),
            ("us-docker.pkg.dev/p/a__b/c---d:latest", Some("latest")),
            // A first component with uppercase letters is treated as a registry host, like a
            // component with a dot.
            ("REGION/image:latest", Some("latest")),
            (&*format!("a:b@sha256:{hash}"), Some("b")),
            (&*format!("a@sha256:{hash}"), None),
        ] {
            assert_eq!(tag(image), expected, "{image}");
        }
    }

    #[test]
    fn invalid_image_references_have_no_tag() {
        let hash = "0123456789abcdef".repeat(4);
        for image in [
            "",
            "gcr.io/<<PROJECT>>/hello:latest",
            "docker.pkg.dev/PROJECT_ID/a:latest",
            "Nginx:latest",
            "a//b:latest",
            "a.:latest",
            "a___b:latest",
            "a:",
            "a:latest@sha256:short",
            "a/:latest",
            &hash,
        ] {
            assert_eq!(tag(image), None, "{image}");
        }
    }
}
