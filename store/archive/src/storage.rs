//! The place of an archive's files: a bucket, a folder, or the memory of a simulation.
//!
//! An archive needs only plain reads, writes, lists and deletions from that place.

use std::io::{BufRead, Cursor, Write};

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::error::Result;
use crate::memory::MemoryBucket;

#[derive(Clone)]
pub(crate) enum Storage {
    Bucket(Bucket),
    Memory(MemoryBucket),
}

impl Storage {
    /// Returns the names of the top-level folders.
    pub(crate) fn list_folders(&self) -> Result<Vec<String>> {
        match self {
            Self::Bucket(bucket) => bucket.list_folders(),
            Self::Memory(memory) => memory.list_folders(),
        }
    }

    /// Returns the path and the size of each file below a folder whose path sorts after `after`.
    pub(crate) fn list_after(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>> {
        match self {
            Self::Bucket(bucket) => bucket.list_after(folder, after),
            Self::Memory(memory) => memory.list_after(folder, after),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Result<Bytes> {
        self.get_start(path, u64::MAX)
    }

    /// Returns the first `bytes_max` bytes of a file.
    pub(crate) fn get_start(&self, path: &str, bytes_max: u64) -> Result<Bytes> {
        self.get_many(&[path.to_owned()], bytes_max).remove(0).map(|(bytes, _)| bytes)
    }

    /// Returns the first `bytes_max` bytes and the size of each file.
    pub(crate) fn get_many(&self, paths: &[String], bytes_max: u64) -> Vec<Result<(Bytes, u64)>> {
        match self {
            Self::Bucket(bucket) => bucket.get_many(paths, bytes_max),
            Self::Memory(memory) => paths.iter().map(|path| memory.get(path, bytes_max)).collect(),
        }
    }

    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Self::Bucket(bucket) => bucket.put(path, bytes),
            Self::Memory(memory) => memory.put(path, bytes),
        }
    }

    /// Deletes files in any order. A missing file is no error.
    pub(crate) fn delete(&self, paths: Vec<String>) -> Result<()> {
        match self {
            Self::Bucket(bucket) => bucket.delete(paths),
            Self::Memory(memory) => paths.iter().try_for_each(|path| memory.delete(path)),
        }
    }

    /// Uploads the output of `fill`. The file appears only if `fill` succeeds.
    pub(crate) fn upload<T>(
        &self,
        path: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<T>,
    ) -> Result<T> {
        match self {
            Self::Bucket(bucket) => bucket.upload(path, fill),
            Self::Memory(memory) => {
                let mut bytes = Vec::new();
                let filled = fill(&mut bytes)?;
                memory.put(path, bytes).map(|()| filled)
            }
        }
    }

    /// Returns a reader of a file, which reports the size of each part that it has received.
    pub(crate) fn download<'a>(
        &'a self,
        path: &'a str,
        report: &'a dyn Fn(u64),
    ) -> Result<Box<dyn BufRead + 'a>> {
        Ok(match self {
            Self::Bucket(bucket) => Box::new(bucket.download(path, report)?),
            Self::Memory(_) => Box::new(Cursor::new(self.get(path)?)),
        })
    }

    /// Removes the unfinished files that killed writers have left in a folder.
    pub(crate) fn remove_abandoned(&self, folder: &str, is_own: impl Fn(&str) -> bool) {
        if let Self::Bucket(bucket) = self {
            bucket.remove_abandoned(folder, is_own);
        }
    }
}

impl std::fmt::Display for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bucket(bucket) => bucket.url.fmt(f),
            Self::Memory(_) => f.write_str("the bucket in memory"),
        }
    }
}
