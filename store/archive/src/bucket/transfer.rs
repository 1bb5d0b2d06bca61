//! Uploads and downloads large files in parts, with bounded memory.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt as _};

use super::Bucket;
use crate::error::Result;

/// S3 allows 10,000 parts of at least 5 MiB, so a file can have 78 GiB.
const PART_BYTES: usize = 8 << 20;
/// The time without a write after which an unfinished file in a folder counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);

impl Bucket {
    /// Uploads the output of `fill`. The file appears only if `fill` succeeds.
    pub(crate) fn upload<T>(
        &self,
        path: &str,
        fill: impl FnOnce(&mut dyn Write) -> Result<T>,
    ) -> Result<T> {
        let mut upload = Upload { bucket: self, path, parts: None, buffer: Vec::new() };
        let result = fill(&mut upload).and_then(|filled| upload.finish().map(|()| filled));
        if let (Err(_), Some(parts)) = (&result, &mut upload.parts) {
            drop(self.run("", parts.abort()));
        }
        result
    }

    /// Returns a reader of a file, which reports the size of each part that it has received.
    pub(crate) fn download<'a>(
        &'a self,
        path: &'a str,
        report: &'a dyn Fn(u64),
    ) -> Result<impl BufRead + 'a> {
        let size = self.run(path, self.store.head(&path.into()))?.size;
        let download = Download { bucket: self, path, report, unread: 0..size, part: Bytes::new() };
        Ok(BufReader::with_capacity(128 << 10, download))
    }

    /// Removes the unfinished files, named `PATH#N`, that killed writers have left in a folder.
    pub(crate) fn remove_abandoned(&self, folder: &str, is_own: impl Fn(&str) -> bool) {
        let entries = self.url.folder().and_then(|root| root.join(folder).read_dir().ok());
        for entry in entries.into_iter().flatten().flatten() {
            let path = format!("{folder}/{}", entry.file_name().display());
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if path.split_once('#').is_some_and(|it| is_own(it.0)) && age() > Some(ABANDONED_AFTER)
            {
                drop(std::fs::remove_file(entry.path()));
            }
        }
    }
}

struct Upload<'a> {
    bucket: &'a Bucket,
    path: &'a str,
    parts: Option<Box<dyn MultipartUpload>>,
    buffer: Vec<u8>,
}

impl Upload<'_> {
    fn send_part(&mut self, is_last: bool) -> Result<()> {
        let (bucket, part) = (self.bucket, std::mem::take(&mut self.buffer));
        bucket.prepare_write(self.path, part.len())?;
        bucket.run("", async {
            let parts = match &mut self.parts {
                Some(parts) => parts,
                none => none.insert(bucket.store.put_multipart(&self.path.into()).await?),
            };
            parts.put_part(part.into()).await?;
            if is_last { parts.complete().await.map(drop) } else { Ok(()) }
        })
    }

    fn finish(&mut self) -> Result<()> {
        match self.parts {
            Some(_) => self.send_part(true),
            None => self.bucket.put(self.path, std::mem::take(&mut self.buffer)),
        }
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == PART_BYTES {
            self.send_part(false).map_err(io::Error::other)?;
        }
        self.buffer.write(&bytes[..bytes.len().min(PART_BYTES - self.buffer.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Download<'a> {
    bucket: &'a Bucket,
    path: &'a str,
    report: &'a dyn Fn(u64),
    unread: std::ops::Range<u64>,
    part: Bytes,
}

impl Read for Download<'_> {
    fn read(&mut self, mut output: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && !self.unread.is_empty() {
            let range =
                self.unread.start..self.unread.end.min(self.unread.start + PART_BYTES as u64);
            let part =
                self.bucket.run(self.path, self.bucket.store.get_range(&self.path.into(), range));
            self.part = part.map_err(io::Error::other)?;
            self.unread.start += self.part.len() as u64;
            (self.report)(self.part.len() as u64);
        }
        output.write(&self.part.split_to(self.part.len().min(output.len())))
    }
}
