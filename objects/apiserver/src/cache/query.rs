//! Cache queries and their results.
//!
//! Must not know: HTTP; how selectors are written.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{CacheError, Object};
use crate::storage::Revision;

/// Which objects are meant, besides the namespace and the name.
#[derive(Clone, Default)]
pub enum Selection {
    /// All.
    #[default]
    All,
    /// Those for which this says so: label and field selectors.
    By(Arc<dyn Fn(&Object) -> bool + Send + Sync>),
}

impl Selection {
    /// A selection by a function.
    pub fn by(matches: impl Fn(&Object) -> bool + Send + Sync + 'static) -> Self {
        Selection::By(Arc::new(matches))
    }

    /// Whether nothing is left out.
    #[must_use]
    pub fn is_all(&self) -> bool {
        matches!(self, Selection::All)
    }

    /// Whether the object is meant.
    #[must_use]
    pub fn matches(&self, object: &Object) -> bool {
        match self {
            Selection::All => true,
            Selection::By(matches) => matches(object),
        }
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_all() { "All" } else { "By(..)" })
    }
}

/// How a list's `resourceVersion` is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Match {
    /// `resourceVersionMatch=Exact`.
    Exact,
    /// `resourceVersionMatch=NotOlderThan`.
    NotOlderThan,
}

/// A list. Invalid combinations are the caller's to refuse, except those that need the token read.
#[derive(Debug, Clone, Default)]
pub struct ListQuery {
    /// One namespace, or all.
    pub namespace: Option<String>,
    /// One name: `metadata.name` in the path or as a field selector.
    pub name: Option<String>,
    /// `resourceVersion`; `None` if unset or empty.
    pub resource_version: Option<String>,
    /// `resourceVersionMatch`.
    pub resource_version_match: Option<Match>,
    /// `limit`; 0 for no limit.
    pub limit: usize,
    /// `continue`; `None` if unset or empty.
    pub continue_token: Option<String>,
    /// Whether placeholders of unreadable objects are included.
    pub with_placeholders: bool,
    /// Which objects.
    pub selection: Selection,
}

/// The answer to a list.
#[derive(Debug, Clone)]
pub struct ListPage {
    /// The objects, in the order of namespace and name.
    pub items: Vec<Arc<Object>>,
    /// The revision of the whole list.
    pub revision: Revision,
    /// Where the rest begins, if the limit left some out.
    pub continue_token: Option<String>,
    /// How many are left; only known without a selector.
    pub remaining: Option<usize>,
}

/// A watch. Invalid combinations are the caller's to refuse.
#[derive(Debug, Clone, Default)]
pub struct WatchQuery {
    /// One namespace, or all.
    pub namespace: Option<String>,
    /// One name.
    pub name: Option<String>,
    /// `resourceVersion`; `None` if unset or empty.
    pub resource_version: Option<String>,
    /// `sendInitialEvents`.
    pub send_initial_events: Option<bool>,
    /// `allowWatchBookmarks`.
    pub bookmarks: bool,
    /// Whether placeholders of unreadable objects are included.
    pub with_placeholders: bool,
    /// When the watch ends by itself: `timeoutSeconds`, or the server's choice.
    pub timeout: Option<Duration>,
    /// Which objects.
    pub selection: Selection,
}

/// Reads a `resourceVersion`; unset and `0` are [`Revision::NONE`].
pub(super) fn parse_resource_version(text: Option<&str>) -> Result<Revision, CacheError> {
    match text {
        None | Some("" | "0") => Ok(Revision::NONE),
        Some(text) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.parse().map_err(|_| CacheError::InvalidResourceVersion { text: text.to_owned() })
        }
        Some(text) => Err(CacheError::InvalidResourceVersion { text: text.to_owned() }),
    }
}

/// Compat: the text is that of Go's number parser inside a field error.
pub(super) fn invalid_resource_version(text: &str) -> String {
    format!("resourceVersion: Invalid value: {text:?}: {}", parsed_as_uint(text))
}

/// Go's error text for a string that is not an unsigned 64-bit number.
pub(crate) fn parsed_as_uint(text: &str) -> String {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let why = if digits { "value out of range" } else { "invalid syntax" };
    format!("strconv.ParseUint: parsing {}: {why}", crate::status::quoted(text))
}
