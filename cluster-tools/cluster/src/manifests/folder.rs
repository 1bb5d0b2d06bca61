//! Follows the files in the manifests folder and its subfolders.
//!
//! Invariant: a file is read only after it has stayed the same from one scan to the next, because
//! the first half of a YAML file can be valid by itself.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use controllers::manifests::{Manifest, ManifestFile, ManifestFiles};

use super::documents;

const FILE_BYTES_MAX: u64 = 32 << 20;
const DEPTH_MAX: usize = 8;

/// The inode, size and change time of a file, or the error from reading them.
type FileStamp = Result<(u64, u64, i64, i64), String>;

pub(super) struct ManifestFolder {
    path: PathBuf,
    stamps: BTreeMap<PathBuf, FileStamp>,
    pub(super) files: ManifestFiles,
}

impl ManifestFolder {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, stamps: BTreeMap::new(), files: ManifestFiles::new() }
    }

    /// Updates `files`, and returns whether a file was read or has disappeared. It blocks.
    pub(super) fn scan(&mut self) -> bool {
        let mut stamps = BTreeMap::new();
        list_files(&self.path, DEPTH_MAX, &mut stamps);
        let (mut earlier, mut has_read) = (std::mem::take(&mut self.files), false);
        for (path, stamp) in &stamps {
            let relative = path.strip_prefix(&self.path).ok().filter(|_| *path != self.path);
            let name = relative.unwrap_or(path).display().to_string();
            let file = match earlier.remove(&name) {
                _ if self.stamps.get(path) != Some(stamp) => ManifestFile::Changing,
                None | Some(ManifestFile::Changing) => {
                    has_read = true;
                    read_file(path, stamp)
                }
                Some(file) => file,
            };
            self.files.insert(name, file);
        }
        self.stamps = stamps;
        // A missing file may have been renamed, so it counts until the others are read.
        if self.files.values().any(|file| matches!(file, ManifestFile::Changing)) {
            self.files.append(&mut earlier);
        }
        has_read || !earlier.is_empty()
    }
}

fn list_files(folder: &Path, depth: usize, stamps: &mut BTreeMap<PathBuf, FileStamp>) {
    let entries = match fs::read_dir(folder) {
        Ok(_) if depth == 0 => Err("the folders are nested too deeply".to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        entries => entries.map_err(|error| error.to_string()),
    };
    let entries = match entries {
        Ok(entries) => entries,
        Err(reason) => return drop(stamps.insert(folder.to_owned(), Err(reason))),
    };
    for entry in entries.flatten().filter(|it| !it.file_name().to_string_lossy().starts_with('.')) {
        let path = entry.path();
        let extension = path.extension().unwrap_or_default();
        if path.is_dir() {
            list_files(&path, depth - 1, stamps);
        } else if ["yaml", "yml", "json"].iter().any(|it| extension.eq_ignore_ascii_case(it)) {
            stamps.insert(path.clone(), read_stamp(&path));
        }
    }
}

fn read_stamp(path: &Path) -> FileStamp {
    match fs::metadata(path).map_err(|error| error.to_string())? {
        file if file.is_file() => Ok((file.ino(), file.len(), file.ctime(), file.ctime_nsec())),
        _ => Err("this is not a regular file".to_owned()),
    }
}

fn read_file(path: &Path, stamp: &FileStamp) -> ManifestFile {
    let read = || -> Result<Vec<Manifest>> {
        let (_, bytes, ..) = stamp.clone().map_err(anyhow::Error::msg)?;
        ensure!(bytes <= FILE_BYTES_MAX, "the file is larger than {} MiB", FILE_BYTES_MAX >> 20);
        documents::parse(&fs::read(path)?)
    };
    match read() {
        _ if stamp.is_ok() && read_stamp(path) != *stamp => ManifestFile::Changing,
        Ok(objects) => ManifestFile::Objects(objects),
        Err(error) => ManifestFile::Invalid(format!("{error:#}")),
    }
}
