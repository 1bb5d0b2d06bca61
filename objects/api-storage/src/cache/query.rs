//! Cache queries and their results.
//!
//! Must not know: HTTP; selector syntax.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{CacheError, Object};
use crate::storage::Revision;

/// A filter on objects, applied in addition to the namespace and the name.
#[derive(Clone, Default)]
pub struct Selection {
    /// The implementation of the label and field selectors. `None` selects all objects.
    predicate: Option<Arc<ObjectPredicate>>,
    term: Option<FieldValue>,
}

type ObjectPredicate = dyn Fn(&Object) -> bool + Send + Sync;

/// A selectable field with a value. The cache finds the objects and the changes that have it
/// without examining the others.
#[derive(Debug, Clone)]
pub(super) struct FieldValue {
    pub(super) field: String,
    pub(super) value: String,
}

impl FieldValue {
    pub(super) fn new(field: &str, value: &str) -> Self {
        Self { field: field.to_owned(), value: value.to_owned() }
    }
}

impl Selection {
    /// Creates a selection from a predicate.
    pub fn by(matches: impl Fn(&Object) -> bool + Send + Sync + 'static) -> Self {
        Selection { predicate: Some(Arc::new(matches)), term: None }
    }

    /// Declares that the predicate accepts only objects in which `field` has this value.
    #[must_use]
    pub fn requiring(self, field: &str, value: &str) -> Self {
        Selection { term: Some(FieldValue::new(field, value)), ..self }
    }

    /// Returns whether the selection has no filter.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.predicate.is_none()
    }

    /// Returns whether the object is selected.
    #[must_use]
    pub fn matches(&self, object: &Object) -> bool {
        self.predicate.as_ref().is_none_or(|matches| matches(object))
    }

    /// Returns a field value that all results of a query with this selection and name have.
    pub(super) fn term(&self, name: Option<&str>) -> Option<FieldValue> {
        name.map(|name| FieldValue::new("metadata.name", name)).or_else(|| self.term.clone())
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_all() { "All" } else { "By(..)" })
    }
}

/// The way in which a list's `resourceVersion` is interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Match {
    /// `resourceVersionMatch=Exact`.
    Exact,
    /// `resourceVersionMatch=NotOlderThan`.
    NotOlderThan,
}

/// The parameters of a list. The caller must reject invalid combinations, except those that require
/// decoding the continue token.
#[derive(Debug, Clone, Default)]
pub struct ListQuery {
    /// The namespace to list, or `None` for all namespaces.
    pub namespace: Option<String>,
    /// The only object name to match, taken from the path or from a `metadata.name` field selector.
    pub name: Option<String>,
    /// The `resourceVersion` parameter. `None` if unset or empty.
    pub resource_version: Option<String>,
    /// The `resourceVersionMatch` parameter.
    pub resource_version_match: Option<Match>,
    /// The `limit` parameter. 0 means no limit.
    pub limit: usize,
    /// The `continue` parameter. `None` if unset or empty.
    pub continue_token: Option<String>,
    /// Whether unreadable objects are left out, instead of failing the list. Set this only where
    /// a missing object neither grants access nor causes a deletion.
    pub skips_unreadable: bool,
    /// The label and field filter.
    pub selection: Selection,
}

/// One page of a list result.
#[derive(Debug, Clone)]
pub struct ListPage {
    /// The objects, sorted by namespace and name.
    pub items: Vec<Arc<Object>>,
    /// The revision of the whole list.
    pub revision: Revision,
    /// The token for the next page, if the limit cut the list short.
    pub continue_token: Option<String>,
    /// The number of objects after this page. Known only for a list without a selector.
    pub remaining: Option<usize>,
}

/// The parameters of a watch. The caller must reject invalid combinations.
#[derive(Debug, Clone, Default)]
pub struct WatchQuery {
    /// The namespace to watch, or `None` for all namespaces.
    pub namespace: Option<String>,
    /// The only object name to watch, if any.
    pub name: Option<String>,
    /// The `resourceVersion` parameter. `None` if unset or empty.
    pub resource_version: Option<String>,
    /// The `sendInitialEvents` parameter.
    pub send_initial_events: Option<bool>,
    /// The `allowWatchBookmarks` parameter.
    pub bookmarks: bool,
    /// The time after which the watch ends: `timeoutSeconds`, or a value chosen by the server.
    pub timeout: Option<Duration>,
    /// The label and field filter.
    pub selection: Selection,
}

/// Parses a `resourceVersion`. An unset value and `0` both map to [`Revision::NONE`].
pub(super) fn parse_resource_version(text: Option<&str>) -> Result<Revision, CacheError> {
    match text {
        None | Some("" | "0") => Ok(Revision::NONE),
        Some(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.parse().map_err(|_| CacheError::InvalidResourceVersion { text: text.to_owned() })
        }
        Some(text) => Err(CacheError::InvalidResourceVersion { text: text.to_owned() }),
    }
}

/// Returns the message for an invalid `resourceVersion`. Compat: the message is Go's number parsing
/// error, wrapped in a field error.
pub(super) fn invalid_resource_version(text: &str) -> String {
    format!("resourceVersion: Invalid value: {text:?}: {}", parse_uint_error(text))
}

/// Returns Go's error message for a string that is not an unsigned 64-bit integer.
pub fn parse_uint_error(text: &str) -> String {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let reason = if digits { "value out of range" } else { "invalid syntax" };
    format!("strconv.ParseUint: parsing {}: {reason}", api_base::status::quoted(text))
}
