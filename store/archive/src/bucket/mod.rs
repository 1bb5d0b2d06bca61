//! Blocking access to the files of a folder or an S3 bucket.
//!
//! Invariant: a file appears whole or not at all. Must not know: the names or contents of files.

mod s3;
mod transfer;
mod url;

use std::error::Error as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Runtime;

pub use self::url::ArchiveUrl;
use crate::error::{ArchiveError, Result};

/// The space that is left to the store: this much, or a tenth of a smaller volume.
const RESERVED_BYTES_MAX: u64 = 2 << 30;
const CONCURRENT_REQUESTS: usize = 16;

/// A slow bucket occupies no thread of the member, because it has this runtime.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .thread_name("archive-io")
        .enable_all()
        .build()
        .expect("a thread starts")
});

#[derive(Clone)]
pub(crate) struct Bucket {
    pub(crate) url: ArchiveUrl,
    store: Arc<dyn ObjectStore>,
}

/// Checks that a volume keeps its reserve if `bytes` are written to one of its folders.
pub fn check_free_space(folder: &Path, bytes: u64) -> Result<()> {
    let failed = |reason| ArchiveError::Unavailable(format!("{}: {reason}", folder.display()));
    let volume = rustix::fs::statvfs(folder).map_err(|error| failed(error.to_string()))?;
    let [size, free] =
        [volume.f_blocks, volume.f_bavail].map(|it| it.saturating_mul(volume.f_frsize));
    let needed = bytes + RESERVED_BYTES_MAX.min(size / 10);
    // Some network file systems report no size.
    if size > 0 && free < needed {
        return Err(failed(format!(
            "{} MiB are free, and {} MiB are needed",
            free >> 20,
            needed >> 20
        )));
    }
    Ok(())
}

impl Bucket {
    pub(crate) fn open(url: &ArchiveUrl) -> Result<Self> {
        Ok(Self { url: url.clone(), store: url.connect()? })
    }

    /// Opens a bucket, or a folder that is created if it is missing.
    pub(crate) fn open_for_writing(url: &ArchiveUrl) -> Result<Self> {
        url.folder().map(create_private_folder).transpose()?;
        Self::open(url)
    }

    /// Returns the names of the top-level folders.
    pub(crate) fn list_folders(&self) -> Result<Vec<String>> {
        let listed = self.run("", self.store.list_with_delimiter(None))?;
        Ok(listed.common_prefixes.into_iter().map(String::from).collect())
    }

    /// Returns the path and the size of each file below a folder whose path sorts after `after`.
    pub(crate) fn list_after(&self, folder: &str, after: &str) -> Result<Vec<(String, u64)>> {
        self.run("", async {
            let files = match after {
                "" => self.store.list(Some(&folder.into())),
                _ => self.store.list_with_offset(Some(&folder.into()), &after.into()),
            };
            files.map_ok(|file| (file.location.into(), file.size)).try_collect().await
        })
    }

    /// Returns the first `bytes_max` bytes and the size of each file.
    pub(crate) fn get_many(&self, paths: &[String], bytes_max: u64) -> Vec<Result<(Bytes, u64)>> {
        let get = async |path: &String| {
            let (location, range) =
                (path.as_str().into(), (bytes_max < u64::MAX).then_some(0..bytes_max));
            let options = object_store::GetOptions::new().with_range(range);
            let read = async {
                let file = self.store.get_opts(&location, options).await?;
                let size = file.meta.size;
                Ok((file.bytes().await?, size))
            };
            read.await.map_err(|error| self.convert_error(path, &error))
        };
        RUNTIME.block_on(stream::iter(paths).map(get).buffered(CONCURRENT_REQUESTS).collect())
    }

    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) -> Result<()> {
        self.prepare_write(path, bytes.len())?;
        self.run("", self.store.put(&path.into(), bytes.into())).map(drop)
    }

    pub(crate) fn delete(&self, paths: Vec<String>) -> Result<()> {
        self.run("", async {
            let paths = stream::iter(paths).map(|path| Ok(path.into())).boxed();
            let mut results = self.store.delete_stream(paths);
            while let Some(result) = results.next().await {
                if !matches!(result, Err(Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }

    /// Keeps a write to a folder from filling the volume, and hides the file from other users.
    fn prepare_write(&self, path: &str, bytes: usize) -> Result<()> {
        let Some(root) = self.url.folder() else { return Ok(()) };
        // Order: a full volume gets no empty folders, which nothing would prune.
        create_private_folder(root)?;
        check_free_space(root, bytes as u64)?;
        create_private_folder(&root.join(path.split('/').next().unwrap_or_default()))
    }

    /// Waits for a request. `read` is the path of the file that it reads, or empty.
    fn run<T>(&self, read: &str, request: impl Future<Output = Result<T, Error>>) -> Result<T> {
        RUNTIME.block_on(request).map_err(|error| self.convert_error(read, &error))
    }

    fn convert_error(&self, read: &str, error: &Error) -> ArchiveError {
        if matches!(error, Error::NotFound { .. }) && !read.is_empty() {
            return ArchiveError::missing(read);
        }
        let mut text = format!("{}: {error}", self.url);
        let element = |name| {
            Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim_end_matches('.'))
        };
        // The rest of an S3 error can repeat the whole request, including a session token.
        if let Some(code) = element("Code") {
            let message = element("Message").unwrap_or("the request was rejected");
            return ArchiveError::Unavailable(format!("{}: {message} ({code})", self.url));
        }
        let cause = std::iter::successors(error.source(), |it| (*it).source()).last();
        if let Some(cause) = cause.map(ToString::to_string).filter(|it| !text.contains(it)) {
            text = format!("{text}: {cause}");
        }
        ArchiveError::Unavailable(text)
    }
}

fn create_private_folder(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    let synced = created.and_then(|()| std::fs::File::open(path.join(".."))?.sync_all());
    synced.map_err(|error| ArchiveError::Unavailable(format!("{}: {error}", path.display())))
}
