//! Access to the entire contents of a cache, for internal readers that consult the cache on every
//! request.

use std::sync::Arc;

use super::state::CacheState;
use super::unreadable::require_readable;
use super::{Cache, CacheError, Object};

/// A version that changes when the cached objects change, but not when the store's revision
/// advances because of other keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContentsVersion(u64, u64);

impl ContentsVersion {
    fn from_state(state: &CacheState) -> Self {
        Self(state.generation, state.recent.end())
    }

    /// Returns whether the cache was not reloaded between the two versions. If so, equal revisions
    /// imply equal objects.
    pub fn is_same_generation(self, other: Self) -> bool {
        self.0 == other.0
    }
}

impl Cache {
    /// Returns whether the cache has been filled and contains no objects.
    pub fn is_known_empty(&self) -> bool {
        self.shared.with_state(|state| state.ready && state.snapshot.len() == 0)
    }

    /// Returns the current version of the cached objects, or `None` while the cache is not filled.
    pub fn contents_version(&self) -> Option<ContentsVersion> {
        self.shared.with_state(|state| state.ready.then(|| ContentsVersion::from_state(state)))
    }

    /// Returns all objects in key order.
    ///
    /// *Errors*: the cache is not filled in time, or it contains an unreadable object.
    pub async fn contents(&self) -> Result<(ContentsVersion, Vec<Arc<Object>>), CacheError> {
        self.ready().await?;
        let (version, snapshot) = self
            .shared
            .with_state(|state| (ContentsVersion::from_state(state), state.snapshot.clone()));
        let (from, to) = snapshot.range("");
        Ok((version, require_readable(snapshot.between(from, to).cloned().collect())?))
    }
}
