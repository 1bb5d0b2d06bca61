//! Remembers the objects that this process has just written, until the store's watch returns them.
//!
//! Invariant: an entry is found only by its complete bytes, so it does not matter whether its write
//! succeeded. A lost entry only costs a parse.

use std::collections::VecDeque;
use std::time::Duration;

use api_storage::cache::ReadObject;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The size of the largest object that is remembered.
pub(super) const OBJECT_BYTES_MAX: usize = 32 << 10;
const OBJECTS_MAX: usize = 512;
/// The age at which the next write drops an entry, whose own write has probably failed.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The recent writes of one resource, oldest first.
#[derive(Default)]
pub(super) struct ExpectedWrites(Mutex<VecDeque<(Instant, ReadObject)>>);

impl ExpectedWrites {
    pub(super) fn push(&self, object: ReadObject) {
        let now = Instant::now();
        let mut all = self.0.lock();
        while all.len() >= OBJECTS_MAX || all.front().is_some_and(|(at, _)| *at + AGE_MAX < now) {
            all.pop_front();
        }
        all.push_back((now, object));
    }

    pub(super) fn take(&self, stored: &[u8]) -> Option<ReadObject> {
        let mut all = self.0.lock();
        let index = all.iter().position(|(_, object)| object.json == stored)?;
        all.remove(index).map(|(_, object)| object)
    }
}
