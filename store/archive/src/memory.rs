//! A bucket in memory whose requests can fail, for tests and the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::{ArchiveError, Result};

/// *Source*: S3 returns at most this many names for one request.
const PAGE_NAMES: usize = 1000;

/// A client of a bucket in memory. Its clones share the files.
#[derive(Clone, Default)]
pub struct MemoryBucket {
    state: Arc<Mutex<MemoryState>>,
    choose_fault: Option<Arc<ChooseFault>>,
}

type ChooseFault = dyn Fn(BucketRequest, &str) -> Option<BucketFault> + Send + Sync;

/// The kind of a request to a [`MemoryBucket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketRequest {
    /// Lists one page of names.
    List,
    /// Reads a file.
    Get,
    /// Writes a file.
    Put,
    /// Deletes a file.
    Delete,
}

/// The way in which a request fails. The client gets the same error in each case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketFault {
    /// The request has no effect.
    Failed,
    /// The request has its effect.
    LostResponse,
    /// The request has its effect when [`MemoryBucket::deliver_late`] chooses it.
    Late,
}

#[derive(Default)]
struct MemoryState {
    files: BTreeMap<String, Bytes>,
    late: Vec<(String, Option<Bytes>)>,
    bytes_max: Option<usize>,
}

impl MemoryBucket {
    /// Returns another client, which calls `choose` with the kind and the path of each request.
    /// No lock is held during that call, so `choose` may let other clients run.
    #[must_use]
    pub fn with_faults(
        &self,
        choose: impl Fn(BucketRequest, &str) -> Option<BucketFault> + Send + Sync + 'static,
    ) -> Self {
        Self { state: Arc::clone(&self.state), choose_fault: Some(Arc::new(choose)) }
    }

    /// Rejects each later write after which the files would exceed a size, as a full volume does.
    pub fn limit_size(&self, bytes_max: Option<usize>) {
        self.state.lock().bytes_max = bytes_max;
    }

    /// Carries out one of the late requests, which `choice` selects. Returns false if there is
    /// none.
    pub fn deliver_late(&self, choice: usize) -> bool {
        let mut state = self.state.lock();
        let Some(at) = choice.checked_rem(state.late.len()) else { return false };
        let (path, content) = state.late.remove(at);
        // No client waits for the outcome.
        drop(state.replace(&path, content));
        true
    }

    /// Returns all files.
    pub fn files(&self) -> BTreeMap<String, Bytes> {
        self.state.lock().files.clone()
    }

    /// Writes or deletes a file as another program would, without a request.
    pub fn replace(&self, path: &str, content: Option<Bytes>) {
        let files = &mut self.state.lock().files;
        match content {
            Some(bytes) => files.insert(path.to_owned(), bytes),
            None => files.remove(path),
        };
    }

    /// Returns the total size of the files.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes()
    }

    pub(crate) fn list_folders(&self) -> Result<Vec<String>> {
        self.read(BucketRequest::List, "")?;
        let state = self.state.lock();
        let folders = state.files.keys().filter_map(|path| Some(path.split_once('/')?.0));
        Ok(BTreeSet::from_iter(folders).into_iter().map(str::to_owned).collect())
    }

    pub(crate) fn list_after(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>> {
        let (prefix, mut files) = (format!("{folder}/"), Vec::<(String, u64)>::new());
        loop {
            self.read(BucketRequest::List, folder)?;
            let start = format!("{}\0", files.last().map_or(after.max(&*prefix), |it| &*it.0));
            let (state, before) = (self.state.lock(), files.len());
            let page = state.files.range(start..).take_while(|it| it.0.starts_with(&prefix));
            files.extend(page.take(PAGE_NAMES).map(|it| (it.0.clone(), it.1.len() as u64)));
            if files.len() < before + PAGE_NAMES {
                return Ok(files);
            }
        }
    }

    pub(crate) fn get(&self, path: &str, bytes_max: u64) -> Result<(Bytes, u64)> {
        self.read(BucketRequest::Get, path)?;
        let state = self.state.lock();
        let bytes = state.files.get(path).ok_or_else(|| ArchiveError::missing(path))?;
        let size = bytes.len() as u64;
        Ok((bytes.slice(..size.min(bytes_max) as usize), size))
    }

    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        self.write(BucketRequest::Put, path, Some(bytes.into()))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<()> {
        self.write(BucketRequest::Delete, path, None)
    }

    fn draw_fault(&self, request: BucketRequest, path: &str) -> Option<BucketFault> {
        self.choose_fault.as_ref().and_then(|choose| choose(request, path))
    }

    fn read(&self, request: BucketRequest, path: &str) -> Result<()> {
        self.draw_fault(request, path).map_or(Ok(()), |_| Err(no_response()))
    }

    fn write(&self, request: BucketRequest, path: &str, content: Option<Bytes>) -> Result<()> {
        let fault = self.draw_fault(request, path);
        let mut state = self.state.lock();
        match fault {
            None => return state.replace(path, content),
            Some(BucketFault::Failed) => {}
            Some(BucketFault::LostResponse) => state.replace(path, content)?,
            Some(BucketFault::Late) => state.late.push((path.to_owned(), content)),
        }
        Err(no_response())
    }
}

impl MemoryState {
    fn bytes(&self) -> usize {
        self.files.values().map(Bytes::len).sum()
    }

    fn replace(&mut self, path: &str, content: Option<Bytes>) -> Result<()> {
        match content {
            Some(bytes) if self.bytes_max.is_some_and(|max| self.bytes() + bytes.len() > max) => {
                return Err(ArchiveError::Unavailable("the volume is full".to_owned()));
            }
            Some(bytes) => self.files.insert(path.to_owned(), bytes),
            None => self.files.remove(path),
        };
        Ok(())
    }
}

fn no_response() -> ArchiveError {
    ArchiveError::Unavailable("the bucket did not respond".to_owned())
}
