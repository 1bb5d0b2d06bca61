//! Builds API requests safely from user-chosen names.
//!
//! Invariant: a name is always exactly one path segment or one selector value, whatever it
//! contains. *Source*: client-go rejects the same names with the same messages, and escapes the
//! others.

use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, WatchParams};
use kube::core::Request;
use kube::core::request::Error;
use serde_json::Value;

/// A request, or the reason why it cannot be built.
pub type HttpRequest = Result<http::Request<Vec<u8>>, Error>;

/// The error for a name that cannot be used as a path segment. `role` describes what the name
/// refers to.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SegmentError {
    /// The name is empty.
    #[error("{role} may not be empty")]
    Empty {
        /// The kind of name, such as `namespace`.
        role: &'static str,
    },
    /// The name has a forbidden form.
    #[error("invalid {role} {name:?}: [{}]", faults.join(" "))]
    Invalid {
        /// The kind of name, such as `namespace`.
        role: &'static str,
        /// The rejected name.
        name: String,
        /// The rules that the name violates.
        faults: Vec<String>,
    },
}

/// The path of a resource, in one namespace or in all. Its methods are those of kube's `Request`.
#[derive(Debug, Clone)]
pub struct ResourcePath {
    /// The request builder for the collection. If a path segment is invalid, this holds the error
    /// that every request returns.
    collection: Result<Request, SegmentError>,
    metadata_only: bool,
}

impl ResourcePath {
    /// Builds the path of a resource. An empty namespace means the whole cluster.
    pub fn new(api_version: &str, namespace: &str, plural: &str) -> Self {
        let build = || {
            let (root, plural) = (version_path(api_version)?, segment("resource", plural)?);
            Ok(Request::new(match namespace {
                "" => format!("{root}/{plural}"),
                _ => format!("{root}/namespaces/{}/{plural}", segment("namespace", namespace)?),
            }))
        };
        Self { collection: build(), metadata_only: false }
    }

    /// Chooses whether reads and patches return only the metadata of objects.
    pub(crate) fn with_metadata_only(self, metadata_only: bool) -> Self {
        Self { metadata_only, ..self }
    }

    pub(crate) fn as_str(&self) -> &str {
        self.collection.as_ref().map_or("", |it| &it.url_path)
    }

    fn collection(&self) -> Result<&Request, Error> {
        self.collection.as_ref().map_err(|error| Error::Validation(error.to_string()))
    }

    /// Builds the request that reads an object.
    pub fn get(&self, name: &str) -> HttpRequest {
        let get = if self.metadata_only { Request::get_metadata } else { Request::get };
        get(self.collection()?, object(name)?, &GetParams::default())
    }

    /// Builds the request that lists objects.
    pub fn list(&self, params: &ListParams) -> HttpRequest {
        let list = if self.metadata_only { Request::list_metadata } else { Request::list };
        list(self.collection()?, params)
    }

    /// Builds the request that watches objects, starting after the resource version `from`.
    pub fn watch(&self, params: &WatchParams, from: &str) -> HttpRequest {
        let watch = if self.metadata_only { Request::watch_metadata } else { Request::watch };
        watch(self.collection()?, params, from)
    }

    /// Builds the request that creates an object.
    pub fn create(&self, params: &PostParams, body: Vec<u8>) -> HttpRequest {
        self.collection()?.create(params, body)
    }

    /// Builds the request that updates an object.
    pub fn replace(&self, name: &str, params: &PostParams, body: Vec<u8>) -> HttpRequest {
        self.collection()?.replace(object(name)?, params, body)
    }

    /// Builds the request that patches an object.
    pub fn patch(&self, name: &str, params: &PatchParams, patch: &Patch<Value>) -> HttpRequest {
        match self.metadata_only {
            true => self.collection()?.patch_metadata(object(name)?, params, patch),
            false => self.collection()?.patch(object(name)?, params, patch),
        }
    }

    /// Builds the request that deletes an object.
    pub fn delete(&self, name: &str, params: &DeleteParams) -> HttpRequest {
        self.collection()?.delete(object(name)?, params)
    }

    /// Builds the request that deletes the selected objects.
    pub fn delete_collection(&self, how: &DeleteParams, which: &ListParams) -> HttpRequest {
        self.collection()?.delete_collection(how, which)
    }

    /// Builds the request that reads a subresource.
    pub fn get_subresource(&self, subresource: &'static str, name: &str) -> HttpRequest {
        self.collection()?.get_subresource(subresource, object(name)?)
    }

    /// Builds the request that posts to a subresource.
    pub fn create_subresource(
        &self,
        subresource: &'static str,
        name: &str,
        params: &PostParams,
        body: Vec<u8>,
    ) -> HttpRequest {
        self.collection()?.create_subresource(subresource, object(name)?, params, body)
    }

    /// Builds the request that updates a subresource.
    pub fn replace_subresource(
        &self,
        subresource: &'static str,
        name: &str,
        params: &PostParams,
        body: Vec<u8>,
    ) -> HttpRequest {
        self.collection()?.replace_subresource(subresource, object(name)?, params, body)
    }

    /// Builds the request that patches a subresource.
    pub fn patch_subresource(
        &self,
        subresource: &'static str,
        name: &str,
        params: &PatchParams,
        patch: &Patch<Value>,
    ) -> HttpRequest {
        self.collection()?.patch_subresource(subresource, object(name)?, params, patch)
    }
}

/// Checks the name of an object, which kube then escapes.
fn object(name: &str) -> Result<&str, Error> {
    check("resource name", name).map_err(|error| Error::Validation(error.to_string()))
}

/// Returns `/api/v1` for `v1`, and `/apis/apps/v1` for `apps/v1`.
pub fn version_path(api_version: &str) -> Result<String, SegmentError> {
    Ok(match api_version.split_once('/').unwrap_or(("", api_version)) {
        ("", version) => format!("/api/{}", segment("version", version)?),
        (group, version) => {
            format!("/apis/{}/{}", segment("group", group)?, segment("version", version)?)
        }
    })
}

/// Escapes a name for use as a path segment. *Errors*: the name is not valid for any object.
pub fn segment(role: &'static str, name: &str) -> Result<String, SegmentError> {
    check(role, name).map(escape)
}

fn check<'a>(role: &'static str, name: &'a str) -> Result<&'a str, SegmentError> {
    let faults = match name {
        "" => return Err(SegmentError::Empty { role }),
        "." | ".." => vec![format!("may not be '{name}'")],
        _ => {
            let found = ['/', '%'].into_iter().filter(|it| name.contains(*it));
            found.map(|it| format!("may not contain '{it}'")).collect()
        }
    };
    if !faults.is_empty() {
        return Err(SegmentError::Invalid { role, name: name.to_owned(), faults });
    }
    Ok(name)
}

/// Percent-encodes a text for use in a path or a query.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte.is_ascii_alphanumeric() || b"-._~:".contains(&byte) {
            true => escaped.push(char::from(byte)),
            false => escaped += &format!("%{byte:02X}"),
        }
    }
    escaped
}

/// Returns the field selector that requires this value.
pub fn field_equals(field: &'static str, value: &str) -> String {
    format!("{field}={}", value.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_escaped_or_rejected() {
        let get = |api_version, namespace, name| {
            let request = ResourcePath::new(api_version, namespace, "pods").get(name);
            request.map(|it| it.uri().to_string()).map_err(|error| error.to_string())
        };
        let path = get("v1", "a b", "c?watch=true#é").unwrap();
        assert_eq!(path, "/api/v1/namespaces/a%20b/pods/c%3Fwatch=true%23%C3%A9");
        let punctuation = String::from_iter((' '..='~').filter(|it| !"/%".contains(*it)));
        assert!(
            ResourcePath::new("v1", "a", "pods").get(&punctuation).unwrap().uri().query().is_none()
        );
        let error = get("v1", "a", "b/proxy").unwrap_err();
        assert!(error.ends_with(r#"invalid resource name "b/proxy": [may not contain '/']"#));
        for name in ["", ".", "..", "a%2Fb"] {
            assert!(get("v1", "a", name).is_err(), "{name}");
        }
        assert!(get("v1", "a/secrets", "b").is_err());
        assert!(get("apps/v1/secrets", "a", "b").is_err());
        assert!(get("../v1", "a", "b").is_err());
    }

    #[test]
    fn field_selector_value_is_escaped() {
        assert_eq!(field_equals("a", r"b,c=d\"), r"a=b\,c\=d\\");
    }
}
