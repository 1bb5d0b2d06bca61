//! Keeps each state of users and roles until every watch has been checked against it.
//!
//! The states form a list that only the cursors keep alive, so applying a change takes the same
//! time for any number of watches. Must not know: watches.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use store::auth::AuthState;
use store::{AppliedBatch, Reader};

/// The users and roles after one command or snapshot.
struct AuthVersion {
    state: AuthState,
    /// Whether a snapshot may have skipped states between the previous version and this one.
    follows_gap: bool,
    next: OnceLock<Arc<AuthVersion>>,
}

impl Drop for AuthVersion {
    /// Frees the later versions in a loop, because recursion could overflow the stack.
    fn drop(&mut self) {
        let mut next = self.next.take();
        while let Some(mut version) = next.and_then(Arc::into_inner) {
            next = version.next.take();
        }
    }
}

/// The end of the list, to which the apply task appends.
pub(crate) struct AuthHistory {
    reader: Reader,
    latest: Mutex<Arc<AuthVersion>>,
}

impl AuthHistory {
    pub(crate) fn new(reader: Reader) -> Self {
        let first = AuthVersion { state: reader.auth(), follows_gap: false, next: OnceLock::new() };
        Self { reader, latest: Mutex::new(Arc::new(first)) }
    }

    /// Appends the state after each command that has changed it. A reader sees only the last one.
    pub(crate) fn record_batch(&self, batch: &AppliedBatch) {
        let mut state = self.latest.lock().state.clone();
        for effects in batch.other_effects.chunk_by(|one, other| one.0 == other.0) {
            let mut has_changed = false;
            for (_, effect) in effects {
                has_changed |= state.replay(effect);
            }
            if has_changed {
                self.append(state.clone(), false);
            }
        }
    }

    /// Appends the state of the snapshot that has just been installed.
    pub(crate) fn record_snapshot(&self) {
        let (before, after) = (self.latest.lock().state.clone(), self.reader.auth());
        // Enabling authentication is the only change that the revision does not count.
        let changes_max =
            after.revision().abs_diff(before.revision()) + u64::from(!before.enabled());
        self.append(after, changes_max > 1);
    }

    fn append(&self, state: AuthState, follows_gap: bool) {
        let version = Arc::new(AuthVersion { state, follows_gap, next: OnceLock::new() });
        let mut latest = self.latest.lock();
        *latest = Arc::clone(latest.next.get_or_init(|| version));
    }

    /// Returns a cursor at the state that readers see now.
    pub(crate) fn cursor(&self) -> AuthCursor {
        let version = Arc::clone(&self.latest.lock());
        AuthCursor { version, first_revision: Some(self.reader.auth_revision()), has_gap: false }
    }
}

/// A position in the list.
pub(crate) struct AuthCursor {
    version: Arc<AuthVersion>,
    /// The auth revision of the first state, until that is visited. Readers see a batch before it
    /// is recorded, so older states may come first.
    first_revision: Option<u64>,
    has_gap: bool,
}

impl AuthCursor {
    /// Visits the states that this cursor has not visited yet, in order.
    pub(crate) fn advance(&mut self, mut visit: impl FnMut(&AuthState)) {
        loop {
            let state = &self.version.state;
            if self.first_revision.take_if(|first| *first == state.revision()).is_some() {
                visit(state);
            }
            let Some(next) = self.version.next.get().cloned() else { return };
            if self.first_revision.is_none() {
                self.has_gap |= next.follows_gap;
                visit(&next.state);
            }
            self.version = next;
        }
    }

    /// Returns whether a snapshot may have hidden a state from this cursor.
    pub(crate) fn has_gap(&self) -> bool {
        self.has_gap
    }
}

#[cfg(test)]
mod tests {
    use store::engine::Memory;
    use store::{Store, StoreOptions};

    use super::*;

    #[test]
    fn cursor_remembers_a_gap_although_later_changes_follow_before_it_advances() {
        let reader =
            Store::open(Arc::new(Memory::new()), StoreOptions::default()).unwrap().reader();
        let history = AuthHistory::new(reader.clone());
        let mut cursor = history.cursor();
        history.append(reader.auth(), false);
        cursor.advance(|_| {});
        assert!(!cursor.has_gap());
        history.append(reader.auth(), true);
        history.append(reader.auth(), false);
        cursor.advance(|_| {});
        assert!(cursor.has_gap());
    }
}
