//! In-memory log files that fail like real disks, for simulation and tests.
//!
//! Invariants: a crash keeps every synced byte; each sector written since the last sync is
//! independently kept or lost, depending on the seed; file names revert to the directory's last
//! sync. An injected error occurs at the scheduled call and at all later calls, because a disk that
//! failed once is not trusted again.
//!
//! Must not know: what the bytes mean.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::files::{LogFile, LogFiles};

/// The size of a sector, which a disk writes atomically, in bytes.
const SECTOR_BYTES: usize = 512;

/// A directory that outlives the log that uses it, as a disk outlives a process. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct MemoryLogFiles {
    disk: Arc<Mutex<MemoryDisk>>,
}

#[derive(Debug, Default, Clone)]
struct MemoryDisk {
    names: BTreeMap<String, u64>,
    /// The file names as of the directory's last sync.
    synced_names: BTreeMap<String, u64>,
    contents: BTreeMap<u64, Content>,
    next_content: u64,
    calls: u64,
    fail_from_call: Option<u64>,
    fills_during_create: bool,
}

#[derive(Debug, Default, Clone)]
struct Content {
    bytes: Vec<u8>,
    /// The last synced contents of each sector that has been written since.
    overwritten: BTreeMap<usize, Vec<u8>>,
    /// The on-disk contents of the sectors that a failed sync should have written. Reads return the
    /// new data and later syncs treat the sectors as clean, but a crash restores the old bytes
    /// unless the sectors are written again.
    lost: BTreeMap<usize, Vec<u8>>,
}

impl MemoryLogFiles {
    /// Creates an empty directory.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power failure. `keep` decides for each unsynced sector whether it survives.
    pub fn crash(&self, mut keep: impl FnMut() -> bool) {
        let mut disk = self.disk();
        disk.names = disk.synced_names.clone();
        disk.fail_from_call = None;
        for content in disk.contents.values_mut() {
            for (sector, old) in std::mem::take(&mut content.overwritten) {
                if !keep() {
                    content.restore(sector, &old);
                }
            }
            for (sector, old) in std::mem::take(&mut content.lost) {
                content.restore(sector, &old);
            }
        }
    }

    /// Returns a separate copy of the disk as a crash would leave it. Later writes to this disk do
    /// not affect the copy.
    #[must_use]
    pub fn fork(&self, keep: impl FnMut() -> bool) -> Self {
        let left = Self { disk: Arc::new(Mutex::new(self.disk().clone())) };
        left.crash(keep);
        left
    }

    /// Lets the next `calls` writes and syncs succeed, and makes all later ones fail.
    pub fn fail_after(&self, calls: u64) {
        let mut disk = self.disk();
        disk.fail_from_call = Some(disk.calls + calls);
    }

    /// Makes the next creation of a file run out of space halfway.
    pub fn fill_during_next_create(&self) {
        self.disk().fills_during_create = true;
    }

    /// Makes calls succeed again, as after a process restart without a reboot. Data that a failed
    /// sync lost still reads as if it had been written.
    pub fn heal(&self) {
        self.disk().fail_from_call = None;
    }

    /// Flips the bits of `mask` in one byte, as bit rot would.
    pub fn damage(&self, name: &str, offset: usize, mask: u8) {
        let mut disk = self.disk();
        if let Some(content) = disk.content_of(name) {
            content.bytes[offset] ^= mask;
        }
    }

    /// Returns a file's current contents.
    #[must_use]
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        self.disk().content_of(name).map(|content| content.bytes.clone())
    }

    /// Creates a file with the given contents, already synced.
    pub fn place(&self, name: &str, bytes: Vec<u8>) {
        let mut disk = self.disk();
        let id = disk.add(bytes);
        disk.names.insert(name.to_owned(), id);
        disk.synced_names.insert(name.to_owned(), id);
    }

    fn disk(&self) -> MutexGuard<'_, MemoryDisk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Content {
    fn restore(&mut self, sector: usize, old: &[u8]) {
        let at = sector * SECTOR_BYTES;
        self.bytes[at..at + old.len()].copy_from_slice(old);
    }
}

impl MemoryDisk {
    fn add(&mut self, bytes: Vec<u8>) -> u64 {
        let id = self.next_content;
        self.next_content += 1;
        self.contents.insert(id, Content { bytes, ..Content::default() });
        id
    }

    fn content_of(&mut self, name: &str) -> Option<&mut Content> {
        let id = self.names.get(name)?;
        self.contents.get_mut(id)
    }

    /// Counts a call that changes the disk, and fails it if an injected error is due.
    fn call(&mut self) -> io::Result<()> {
        self.calls += 1;
        match self.fail_from_call {
            Some(from) if self.calls > from => Err(io::Error::other("injected disk error")),
            _ => Ok(()),
        }
    }
}

fn missing(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"))
}

impl LogFiles for MemoryLogFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.disk().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>> {
        let id = *self.disk().names.get(name).ok_or_else(|| missing(name))?;
        Ok(Box::new(MemoryLogFile { disk: Arc::clone(&self.disk), id }))
    }

    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>> {
        let mut disk = self.disk();
        disk.call()?;
        let length = usize::try_from(length_bytes).map_err(io::Error::other)?;
        let is_full = std::mem::take(&mut disk.fills_during_create);
        let id = disk.add(vec![0; if is_full { length / 2 } else { length }]);
        disk.names.insert(name.to_owned(), id);
        if is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(Box::new(MemoryLogFile { disk: Arc::clone(&self.disk), id }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.call()?;
        let id = disk.names.remove(from).ok_or_else(|| missing(from))?;
        disk.names.insert(to.to_owned(), id);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut disk = self.disk();
        disk.call()?;
        disk.names.remove(name).map(drop).ok_or_else(|| missing(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut disk = self.disk();
        disk.call()?;
        disk.synced_names = disk.names.clone();
        let kept: std::collections::BTreeSet<u64> = disk.names.values().copied().collect();
        disk.contents.retain(|id, _| kept.contains(id));
        Ok(())
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.bytes(name))
    }

    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.disk().call()?;
        self.place(name, content.to_vec());
        Ok(())
    }

    fn describe(&self) -> String {
        "memory".to_owned()
    }
}

#[derive(Debug)]
struct MemoryLogFile {
    disk: Arc<Mutex<MemoryDisk>>,
    id: u64,
}

impl MemoryLogFile {
    fn with<T>(
        &self,
        changes: bool,
        work: impl FnOnce(&mut Content) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut disk = self.disk.lock().unwrap_or_else(PoisonError::into_inner);
        if changes {
            disk.call()?;
        }
        let content = disk.contents.get_mut(&self.id).ok_or_else(|| missing("that was removed"))?;
        work(content)
    }
}

impl LogFile for MemoryLogFile {
    fn length_bytes(&self) -> io::Result<u64> {
        self.with(false, |content| Ok(content.bytes.len() as u64))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(false, |content| {
            let range = within(content, offset, buffer.len())?;
            buffer.copy_from_slice(&content.bytes[range]);
            Ok(())
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.with(true, |content| {
            let range = within(content, offset, bytes.len())?;
            for sector in range.start / SECTOR_BYTES..range.end.div_ceil(SECTOR_BYTES) {
                let start = sector * SECTOR_BYTES;
                let end = (start + SECTOR_BYTES).min(content.bytes.len());
                let on_disk = content.lost.remove(&sector);
                let old = on_disk.unwrap_or_else(|| content.bytes[start..end].to_vec());
                content.overwritten.entry(sector).or_insert(old);
            }
            content.bytes[range].copy_from_slice(bytes);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        let called = self.disk.lock().unwrap_or_else(PoisonError::into_inner).call();
        self.with(false, |content| {
            let written = std::mem::take(&mut content.overwritten);
            if called.is_err() {
                content.lost.extend(written);
            }
            called
        })
    }
}

fn within(content: &Content, offset: u64, length: usize) -> io::Result<std::ops::Range<usize>> {
    let start = usize::try_from(offset).map_err(io::Error::other)?;
    let end = start.checked_add(length).filter(|end| *end <= content.bytes.len());
    end.map(|end| start..end).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

#[cfg(test)]
mod tests {
    use super::{LogFiles, MemoryLogFiles};

    #[test]
    fn crash_keeps_synced_data_and_loses_unsynced_data_per_sector() {
        let files = MemoryLogFiles::new();
        let file = files.create("a", 2048).expect("a file");
        files.sync_directory().expect("a sync");
        file.write_at(&[1; 512], 0).expect("a write");
        file.sync().expect("a sync");
        file.write_at(&[2; 1536], 0).expect("a write");
        let mut keep = [false, true, false].into_iter();
        files.crash(|| keep.next().unwrap_or(false));
        let bytes = files.bytes("a").expect("the file is there");
        assert_eq!((bytes[0], bytes[512], bytes[1024], bytes[1536]), (1, 2, 0, 0));
    }

    #[test]
    fn file_is_lost_in_a_crash_unless_the_directory_was_synced() {
        let files = MemoryLogFiles::new();
        files.create("a", 16).expect("a file");
        files.crash(|| true);
        assert!(files.list().expect("a list").is_empty());
    }

    #[test]
    fn injected_disk_error_persists_for_later_calls() {
        let files = MemoryLogFiles::new();
        let file = files.create("a", 16).expect("a file");
        files.fail_after(1);
        file.write_at(b"x", 0).expect("the last good call");
        assert!(file.sync().is_err());
        assert!(file.write_at(b"x", 0).is_err());
    }
}
