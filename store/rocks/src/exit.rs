//! Prevents the process from exiting while a database is being opened or closed.
//!
//! At exit, the C++ runtime destroys RocksDB's global mutexes while other threads still run. If one
//! of those threads then opens or closes a database, RocksDB aborts the process. Any thread may
//! drop the last reference to an engine, so joining particular threads would not be enough.

use std::ops::Deref;
use std::time::Duration;

use parking_lot::RwLock;
use rocksdb::DB;

/// A lock that is held for reading while a database is opened or closed, and for writing once the
/// process starts to exit.
static EXIT: RwLock<()> = RwLock::new(());

/// A blocked disk may delay the exit for this long. The Raft log replays an unfinished flush.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for the databases that are being opened or closed, and blocks all later attempts for ever.
///
/// Call it as the last step of `main`.
pub fn prepare_exit() {
    std::mem::forget(EXIT.try_write_for(CLOSE_TIMEOUT));
}

/// A RocksDB handle that is neither opened nor closed while the process exits.
#[derive(Debug)]
pub(crate) struct ExitSafeDb(Option<DB>);

impl ExitSafeDb {
    /// Opens a database with the given function.
    pub(crate) fn open<E>(open: impl FnOnce() -> Result<DB, E>) -> Result<Self, E> {
        let _not_exiting = EXIT.read();
        open().map(|db| Self(Some(db)))
    }
}

impl Deref for ExitSafeDb {
    type Target = DB;

    fn deref(&self) -> &DB {
        self.0.as_ref().expect("the handle is only taken when it is dropped")
    }
}

impl Drop for ExitSafeDb {
    fn drop(&mut self) {
        let _not_exiting = EXIT.read();
        drop(self.0.take());
    }
}
