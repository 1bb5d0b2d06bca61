//! `util snapshot status` and `util hashkv` for a database file.
//!
//! Must not know: the file's pages, or how the state is stored.

use std::path::Path;

use store::{Import, LogId};
use system::scratch::ScratchFolder;

use super::print::{self, Format};
use super::restore::{Bump, import_database};
use super::{StateOpeners, source, state};
use crate::ToolError;

/// Prints a database file's statistics, as `etcdutl snapshot status` does.
pub(super) fn status(path: &Path, format: Format) -> Result<(), ToolError> {
    let database = source::open_for_inspection(path)?;
    print::summary(&bbolt::etcd::summary(&database)?, format)
}

/// Prints the hash of a database file's history. The hash depends on the key index, so the file is
/// first imported into a temporary directory.
pub(super) fn hash_kv(
    states: StateOpeners,
    path: &Path,
    revision: i64,
    format: Format,
) -> Result<(), ToolError> {
    let database = source::open_for_inspection(path)?;
    let scratch = ScratchFolder::create("engram-util-")?;
    let damaged = |error: store::StorageError| ToolError::Damaged(error.to_string());
    let engine = (states.write)(scratch.path()).map_err(damaged)?;
    let placeholder_log_id = LogId { term: 0, index: 1 };
    let import = Import::new(engine, placeholder_log_id, Default::default()).map_err(damaged)?;
    let store = import_database(import, &database, &Bump::NONE)?;
    state::print_hash(&store.reader(), revision, format)
}
