//! A preallocated file that keeps a member's reserve of disk space from other programs.
//!
//! The file shrinks only just before the member needs space, because a program that is filling the
//! disk would take whatever is released. It grows again as far as that leaves its whole size
//! available.
//!
//! Invariant: a running member never uses the last eighth, which lets it start again.
//!
//! Must not know: what the space is needed for.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use parking_lot::Mutex;
use store::DiskReserve;

/// The default reserve, and the largest size of the file. *Units*: bytes, enough for one flush of
/// the state (at most 40 MiB) and one log segment (16 MiB).
const RESERVE_BYTES_DEFAULT: u64 = 64 << 20;
/// The space for small files, which is added to each request for space.
const MARGIN_BYTES: u64 = 1 << 20;
/// The space that a start needs: a log segment, and the files that RocksDB writes when it opens.
const START_BYTES: u64 = 20 << 20;

/// The total and available space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The total size. *Units*: bytes; 0 if the file system does not report its size.
    pub size_bytes: u64,
    /// The space that an unprivileged process can still write. *Units*: bytes.
    pub available_bytes: u64,
    /// The space that the member's [`Reserve`] holds in addition. *Units*: bytes.
    pub held_bytes: u64,
}

impl VolumeSpace {
    /// Returns the free space below which a member is short, given `--min-free-disk-bytes`. It is 0
    /// if the volume is not checked.
    pub(crate) fn reserve_bytes(self, flag: i64) -> u64 {
        match u64::try_from(flag) {
            // Cap the reserve on a small volume, where the log segments alone would otherwise reach
            // it.
            Ok(0) => RESERVE_BYTES_DEFAULT.min(self.size_bytes / 5),
            Ok(bytes) if self.size_bytes > 0 => bytes,
            _ => 0,
        }
    }

    /// Returns the size of the whole file.
    pub(crate) fn file_bytes(self, flag: i64) -> u64 {
        self.reserve_bytes(flag).min(RESERVE_BYTES_DEFAULT)
    }

    /// Returns the space that would be available with the whole file in place.
    pub(crate) fn free_bytes(self, flag: i64) -> u64 {
        self.available_bytes.saturating_add(self.held_bytes).saturating_sub(self.file_bytes(flag))
    }
}

/// The reserve on one volume.
#[derive(Debug)]
pub struct Reserve {
    file: Mutex<File>,
    flag: i64,
    measure: fn(&File) -> io::Result<VolumeSpace>,
}

impl Reserve {
    /// Opens or creates the file, and releases the space that a start needs. `flag` is the value of
    /// `--min-free-disk-bytes`.
    pub fn open(path: &Path, flag: i64) -> io::Result<Self> {
        Self::open_with(path, flag, measure_volume)
    }

    fn open_with(
        path: &Path,
        flag: i64,
        measure: fn(&File) -> io::Result<VolumeSpace>,
    ) -> io::Result<Self> {
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        let space = measure(&file)?;
        let missing = START_BYTES.saturating_sub(space.available_bytes);
        file.set_len(space.held_bytes.saturating_sub(missing).min(space.file_bytes(flag)))?;
        Ok(Self { file: Mutex::new(file), flag, measure })
    }

    /// Measures the volume, and refills the file if there is enough space. It may block.
    pub fn measure(&self) -> io::Result<VolumeSpace> {
        let file = self.file.lock();
        let space = (self.measure)(&file)?;
        let wanted = space.file_bytes(self.flag).min(space.free_bytes(self.flag));
        if space.held_bytes >= wanted {
            return Ok(space);
        }
        // Where the file system cannot preallocate, the missing part counts as used, so the member
        // is short sooner.
        let _ = rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::empty(), 0, wanted);
        (self.measure)(&file)
    }
}

impl DiskReserve for Reserve {
    fn make_available(&self, bytes: u64) {
        let file = self.file.lock();
        let shrunk = (self.measure)(&file).and_then(|space| {
            let missing = bytes.saturating_add(MARGIN_BYTES).saturating_sub(space.available_bytes);
            let kept =
                space.held_bytes.saturating_sub(missing).max(space.file_bytes(self.flag) / 8);
            if kept < space.held_bytes { file.set_len(kept) } else { Ok(()) }
        });
        if let Err(error) = shrunk {
            tracing::warn!(%error, "failed to release reserved disk space");
        }
    }
}

fn measure_volume(file: &File) -> io::Result<VolumeSpace> {
    let (volume, metadata) = (rustix::fs::fstatvfs(file)?, file.metadata()?);
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    Ok(VolumeSpace {
        size_bytes: bytes(volume.f_blocks),
        available_bytes: bytes(volume.f_bavail),
        // A copy of the file may have its length, but none of its blocks.
        held_bytes: metadata.len().min(metadata.blocks().saturating_mul(512)),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const MIB: u64 = 1 << 20;

    thread_local! {
        /// The space that other files leave on the volume.
        static LEFT_BYTES: Cell<u64> = const { Cell::new(0) };
    }

    fn measure_fake(file: &File) -> io::Result<VolumeSpace> {
        let held_bytes = file.metadata()?.len();
        let available_bytes = LEFT_BYTES.get().saturating_sub(held_bytes);
        Ok(VolumeSpace { size_bytes: 1 << 30, available_bytes, held_bytes })
    }

    #[test]
    fn the_reserve_is_released_only_on_demand_and_keeps_a_part_for_the_next_start() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("reserve");
        let open = || Reserve::open_with(&path, 0, measure_fake).expect("it opens");
        let held_mib = |reserve: &Reserve| reserve.measure().expect("measured").held_bytes / MIB;
        LEFT_BYTES.set(500 * MIB);
        let reserve = open();
        assert_eq!(held_mib(&reserve), 64);
        reserve.make_available(40 * MIB);
        assert_eq!(held_mib(&reserve), 64);

        LEFT_BYTES.set(64 * MIB);
        assert_eq!(held_mib(&reserve), 64, "another program has taken everything else");
        reserve.make_available(15 * MIB);
        assert_eq!(held_mib(&reserve), 48);
        reserve.make_available(100 * MIB);
        assert_eq!(held_mib(&reserve), 8);

        LEFT_BYTES.set(8 * MIB);
        let reserve = open();
        assert_eq!(held_mib(&reserve), 0);
        LEFT_BYTES.set(80 * MIB);
        assert_eq!(held_mib(&reserve), 16);
        LEFT_BYTES.set(128 * MIB);
        assert_eq!(held_mib(&reserve), 64);
    }

    #[test]
    fn the_file_is_emptied_if_the_check_of_free_space_is_off() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("reserve");
        std::fs::write(&path, [1; 5000]).expect("written");
        let space = Reserve::open(&path, -1).expect("it opens").measure().expect("measured");
        assert_eq!(space.held_bytes, 0);
    }
}
