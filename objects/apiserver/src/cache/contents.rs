//! All objects of a cache at once, for readers in the server that look on every request.

use std::sync::Arc;

use super::state::CacheState;
use super::{Cache, CacheError, Object};

/// Changes when a cache's objects change, but not when the store moves on without them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContentsVersion(u64, u64);

impl ContentsVersion {
    fn of(state: &CacheState) -> Self {
        Self(state.life, state.recent.end())
    }

    /// Whether the cache was not reloaded in between, so that equal revisions mean equal objects.
    pub(crate) fn is_of_same_load(self, other: Self) -> bool {
        self.0 == other.0
    }
}

impl Cache {
    /// Whether it is filled and has no object.
    pub(crate) fn is_known_empty(&self) -> bool {
        self.shared.look(|state| state.ready && state.snapshot.len() == 0)
    }

    pub(crate) fn contents_version(&self) -> ContentsVersion {
        self.shared.look(ContentsVersion::of)
    }

    /// Returns all objects in the order of their keys.
    ///
    /// *Errors*: it is not filled in time, or an object has never been read.
    pub(crate) async fn contents(&self) -> Result<(ContentsVersion, Vec<Arc<Object>>), CacheError> {
        self.ready().await?;
        let (version, snapshot) =
            self.shared.look(|state| (ContentsVersion::of(state), state.snapshot.clone()));
        self.check_complete(None)?;
        let (from, to) = snapshot.range("");
        Ok((
            version,
            snapshot.between(from, to).filter(|it| !it.is_placeholder()).cloned().collect(),
        ))
    }
}
