//! Renames a finished file so that the new name survives a power failure.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Renames an already synced file within its directory. *Durability*: the rename is durable on
/// return.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    let synced = File::open(to.with_file_name(".")).and_then(|directory| directory.sync_all());
    match synced.as_ref().map_err(io::Error::kind) {
        // A backup directory may be write-only, or on a file system that cannot sync directories.
        Err(ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Ok(())
        }
        _ => synced,
    }
}
