//! The interface through which the writers of files draw on a reserve of disk space.

/// A reserve of disk space.
pub trait DiskReserve: std::fmt::Debug + Send + Sync {
    /// Releases space until `bytes` are available, as far as the reserve lasts. It may block.
    fn make_available(&self, bytes: u64);
}
