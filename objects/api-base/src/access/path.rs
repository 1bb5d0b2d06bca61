//! Parses a request path into the resource, object and subresource that it names.
//!
//! Invariant: the path is decoded once and split afterwards, so an encoded slash acts as a
//! separator and can never be part of a name. Must not know: which resources exist.
//!
//! Compat: follows kube-apiserver's request info, including the legacy form with `/watch/` before
//! the resource.

/// A path under `/api` or `/apis` that continues past the group and version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourcePath {
    /// The API group. Empty for the core group.
    pub group: String,
    /// The API version, such as `v1`.
    pub version: String,
    /// The namespace. Empty if the path has no namespace segment, or if that segment is empty.
    pub namespace: String,
    /// Whether the path has a namespace segment, even an empty one.
    pub in_namespace: bool,
    /// The plural name of the resource. Empty if the path ends before the resource.
    pub resource: String,
    /// The name of the object; `None` for a collection.
    pub name: Option<String>,
    /// All segments after the object name, joined by slashes.
    pub subresource: Option<String>,
    /// Whether the path uses the legacy `/watch/` form.
    pub watch: bool,
}

/// A parsed request path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Path {
    /// A path that names a resource in some group and version.
    Resource(ResourcePath),
    /// A non-resource path, percent-decoded.
    Page(String),
}

/// The error for a percent sign that is not followed by two hexadecimal digits, or for a decoded
/// path that is not valid UTF-8.
#[derive(Debug, PartialEq, Eq)]
pub struct BadEscape;

impl Path {
    /// Parses the path of a request, without the query.
    pub fn parse(raw: &str) -> Result<Path, BadEscape> {
        let decoded = decode(raw)?;
        let segments: Vec<&str> = decoded.trim_matches('/').split('/').collect();
        let (group, version, rest) = match segments.as_slice() {
            ["api", version, rest @ ..] if !rest.is_empty() => ("", *version, rest),
            ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, *version, rest),
            _ => return Ok(Path::Page(decoded.clone())),
        };
        let (watch, rest) = match rest {
            ["watch", rest @ ..] => (true, rest),
            rest => (false, rest),
        };
        let mut path = ResourcePath {
            group: group.to_owned(),
            version: version.to_owned(),
            watch,
            ..ResourcePath::default()
        };
        path.parse_segments(rest);
        Ok(Path::Resource(path))
    }
}

/// Splits a non-resource path into segments, ignoring leading and trailing slashes.
pub fn segments_of(page: &str) -> Vec<&str> {
    page.trim_matches('/').split('/').collect()
}

impl ResourcePath {
    /// Returns the namespace in which the request is authorized. Empty for cluster scope or all
    /// namespaces.
    ///
    /// Compat: a Namespace object counts as being inside itself, so a Role in that namespace can
    /// grant access to the object.
    pub fn scope(&self) -> &str {
        match &self.name {
            Some(name) if self.resource == "namespaces" => name,
            _ => &self.namespace,
        }
    }

    fn parse_segments(&mut self, segments: &[&str]) {
        let is_not_namespaced = match segments {
            ["namespaces"] | ["namespaces", _] => true,
            ["namespaces", _, "status" | "finalize"] => true,
            ["namespaces", ..] => false,
            _ => true,
        };
        let segments = match segments {
            ["namespaces", namespace, rest @ ..] if !is_not_namespaced => {
                self.namespace = (*namespace).to_owned();
                self.in_namespace = true;
                rest
            }
            other => other,
        };
        let mut segments = segments.iter();
        self.resource = segments.next().copied().unwrap_or_default().to_owned();
        self.name = segments.next().map(|name| (*name).to_owned());
        let rest: Vec<&str> = segments.copied().collect();
        if !rest.is_empty() {
            self.subresource = Some(rest.join("/"));
        }
    }
}

/// Returns Kubernetes' error message if `name` is not a valid path segment.
pub fn path_segment_error(name: &str) -> Option<&'static str> {
    match name {
        "." => Some("may not be '.'"),
        ".." => Some("may not be '..'"),
        name if name.contains('%') => Some("may not contain '%'"),
        _ => None,
    }
}

/// Percent-decodes a string.
pub(super) fn decode(raw: &str) -> Result<String, BadEscape> {
    String::from_utf8(decode_bytes(raw)?).map_err(|_| BadEscape)
}

/// Percent-decodes a string into bytes, which need not be UTF-8.
pub fn decode_bytes(raw: &str) -> Result<Vec<u8>, BadEscape> {
    let mut bytes = Vec::with_capacity(raw.len());
    let mut rest = raw.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let mut digit = || rest.next().and_then(|digit| char::from(digit).to_digit(16));
        let (Some(high), Some(low)) = (digit(), digit()) else { return Err(BadEscape) };
        bytes.push((high * 16 + low) as u8);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a path and formats it as `group|version|namespace|resource|name|subresource`.
    fn parse_and_format(raw: &str) -> String {
        match Path::parse(raw) {
            Ok(Path::Page(page)) => format!("page {}", segments_of(&page).join("|")),
            Ok(Path::Resource(path)) => format!(
                "{}{}|{}|{}|{}|{}|{}",
                if path.watch { "watch " } else { "" },
                path.group,
                path.version,
                path.namespace,
                path.resource,
                path.name.unwrap_or_else(|| "-".to_owned()),
                path.subresource.unwrap_or_else(|| "-".to_owned()),
            ),
            Err(BadEscape) => "bad escape".to_owned(),
        }
    }

    #[test]
    fn parses_every_component_of_a_path() {
        let table = [
            ("/", "page "),
            ("/api", "page api"),
            ("/api/v1/", "page api|v1"),
            ("/apis/apps/v1", "page apis|apps|v1"),
            ("/openapi/v3/apis/apps/v1", "page openapi|v3|apis|apps|v1"),
            ("/api/v1/pods", "|v1||pods|-|-"),
            ("/api/v1/namespaces", "|v1||namespaces|-|-"),
            ("/api/v1/namespaces/", "|v1||namespaces|-|-"),
            ("/api/v1/namespaces/default", "|v1||namespaces|default|-"),
            ("/api/v1/namespaces/default/status", "|v1||namespaces|default|status"),
            ("/api/v1/namespaces/default/finalize", "|v1||namespaces|default|finalize"),
            ("/api/v1/namespaces/default/pods", "|v1|default|pods|-|-"),
            ("/api/v1/namespaces/default/pods/a/", "|v1|default|pods|a|-"),
            ("/apis/apps/v1/namespaces/d/deployments/a/scale", "apps|v1|d|deployments|a|scale"),
            ("/api/v1/namespaces/d/pods/a/proxy/x/y", "|v1|d|pods|a|proxy/x/y"),
            ("/api/v1/watch/namespaces/d/pods/a", "watch |v1|d|pods|a|-"),
            ("/api/v1/watch/nodes", "watch |v1||nodes|-|-"),
            ("/api/v1/nodes/n%C3%A9", "|v1||nodes|né|-"),
        ];
        for (raw, wanted) in table {
            assert_eq!(parse_and_format(raw), wanted, "{raw}");
        }
    }

    #[test]
    fn empty_namespace_segment_differs_from_no_namespace() {
        let in_namespace = |raw: &str| match Path::parse(raw) {
            Ok(Path::Resource(path)) => (path.in_namespace, path.namespace),
            other => panic!("{raw}: {other:?}"),
        };
        assert_eq!(in_namespace("/api/v1/namespaces//configmaps/a"), (true, String::new()));
        assert_eq!(in_namespace("/api/v1/configmaps"), (false, String::new()));
        assert_eq!(in_namespace("/api/v1/namespaces/a"), (false, String::new()));
    }

    #[test]
    fn encoded_slash_is_a_separator_and_dot_segments_are_not_resolved() {
        assert_eq!(parse_and_format("/api/v1/namespaces/d/pods/a%2fb"), "|v1|d|pods|a|b");
        assert_eq!(parse_and_format("/api/v1/namespaces/d/pods/..%2fx"), "|v1|d|pods|..|x");
        assert_eq!(parse_and_format("/api/v1/namespaces/d/pods/%2e%2e"), "|v1|d|pods|..|-");
        assert_eq!(path_segment_error(".."), Some("may not be '..'"));
        assert_eq!(path_segment_error("a%b"), Some("may not contain '%'"));
        assert_eq!(path_segment_error("a.b"), None);
    }

    #[test]
    fn invalid_percent_escape_is_rejected() {
        for raw in ["/api/v1/pods/%zz", "/api/v1/pods/%4", "/%", "/%ff"] {
            assert_eq!(parse_and_format(raw), "bad escape", "{raw}");
        }
    }
}
