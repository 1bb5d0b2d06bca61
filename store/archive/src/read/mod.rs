//! Reads an archive. Nothing here writes to it.

pub(crate) mod assemble;
mod chain;
pub(crate) mod folder;
pub(crate) mod format1;
pub(crate) mod inspect;
pub(crate) mod journal;
mod lineage;
mod resolve;
mod scratch;
pub(crate) mod state;
pub(crate) mod target;
pub(crate) mod timeline;

use std::path::PathBuf;

use crate::bucket::{ArchiveUrl, Bucket};
use crate::error::{ArchiveError, Result};
use crate::format::{BATCHES, CHANGES, KEYS, SNAPSHOTS};
use crate::keys::PrivateKeys;
use crate::memory::MemoryBucket;
use crate::storage::Storage;
use timeline::Timeline;

/// An archive that is open for reading.
#[derive(Clone)]
pub struct Archive {
    pub(crate) storage: Storage,
    pub(crate) keys: PrivateKeys,
    /// The folder for temporary files. They have no names, so a crash leaves none behind.
    pub(crate) scratch: PathBuf,
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Archive({})", self.storage)
    }
}

impl Archive {
    /// Opens an archive, without reading it yet. `scratch` is a folder for temporary files.
    pub fn open(url: &ArchiveUrl, keys: PrivateKeys, scratch: PathBuf) -> Result<Self> {
        Ok(Self { storage: Storage::Bucket(Bucket::open(url)?), keys, scratch })
    }

    /// Opens an archive in memory, for a test or the simulation.
    pub fn in_memory(bucket: MemoryBucket, keys: PrivateKeys) -> Self {
        Self { storage: Storage::Memory(bucket), keys, scratch: std::env::temp_dir() }
    }

    /// Lists the timelines from old to new. *Errors*: there is none.
    pub fn timelines(&self) -> Result<Vec<Timeline>> {
        let all = assemble::list_timelines(&self.storage, None)?;
        if all.is_empty() {
            let is_inner = |it: &String| [BATCHES, CHANGES, SNAPSHOTS].contains(&it.as_str());
            let problem = match self.storage.list_folders()?.iter().any(is_inner) {
                true => "looks like one timeline: name the folder above it",
                false => "holds no archive",
            };
            return Err(ArchiveError::Invalid(format!("{} {problem}", self.storage)));
        }
        Ok(all)
    }

    /// Returns the keys and settings of the `engram cluster` that wrote a timeline, if it has them.
    pub fn cluster_keys(&self, timeline: &Timeline) -> Result<Option<Vec<u8>>> {
        let path = timeline.last_folder().name.join(KEYS);
        match self.storage.get(&path) {
            Err(error) if error.is_missing() && !timeline.expects_keys() => Ok(None),
            sealed => self.keys.unseal_bytes(&path, &sealed?).map(Some),
        }
    }
}
