//! Reads an archive. Nothing here writes to it.

pub(crate) mod chain;
pub(crate) mod inspect;
pub(crate) mod journal;
pub(crate) mod lineage;
mod resolve;
mod scratch;
pub(crate) mod state;
pub(crate) mod timeline;

use std::path::PathBuf;

use crate::bucket::{ArchiveUrl, Bucket};
use crate::error::{ArchiveError, Result};
use crate::format::{KEYS, SNAPSHOTS};
use crate::keys::PrivateKeys;
use timeline::Timeline;

/// An archive that is open for reading.
#[derive(Clone)]
pub struct Archive {
    pub(crate) bucket: Bucket,
    pub(crate) keys: PrivateKeys,
    /// The folder for temporary files. They have no names, so a crash leaves none behind.
    pub(crate) scratch: PathBuf,
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Archive({})", self.bucket.url)
    }
}

impl Archive {
    /// Opens an archive, without reading it yet. `scratch` is a folder for temporary files.
    pub fn open(url: &ArchiveUrl, keys: PrivateKeys, scratch: PathBuf) -> Result<Self> {
        Ok(Self { bucket: Bucket::open(url)?, keys, scratch })
    }

    /// Lists the timelines from old to new. *Errors*: there is none.
    pub fn timelines(&self) -> Result<Vec<Timeline>> {
        let all = Timeline::list_all(&self.bucket)?;
        if all.is_empty() {
            let problem = match self.bucket.list_folders()?.iter().any(|it| it == SNAPSHOTS) {
                true => "looks like one timeline: name the folder above it",
                false => "holds no archive",
            };
            return Err(ArchiveError::Invalid(format!("{} {problem}", self.bucket.url)));
        }
        Ok(all)
    }

    /// Returns the keys and settings of the `engram cluster` that wrote a timeline, if it has them.
    pub fn cluster_keys(&self, timeline: &Timeline) -> Result<Option<Vec<u8>>> {
        let path = format!("{}/{KEYS}", timeline.name);
        match self.bucket.get(&path) {
            Err(error) if error.is_missing() && !timeline.expects_keys() => Ok(None),
            sealed => self.keys.unseal_bytes(&path, &sealed?).map(Some),
        }
    }
}
