//! A log file that is rotated by size, with a limit on the number and age of old files.
//!
//! Compat: the file names and rules are those of etcd's log rotation: `etcd.log` is renamed to
//! `etcd-2026-11-21T15-12-19.589.log` in the same directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::tz::TimeZone;
use server::config::LogRotation;

/// A log file that is opened for appending and optionally rotated.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    rotation: Option<LogRotation>,
}

impl LogFile {
    /// Opens or creates the log file. Compat: with rotation, only the file's owner may read it.
    pub fn open(path: &Path, rotation: Option<LogRotation>) -> io::Result<Self> {
        let mode = if rotation.is_some() { 0o600 } else { 0o666 };
        let file = File::options().create(true).append(true).mode(mode).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(LogFile { path: path.to_owned(), file, bytes, rotation })
    }

    fn rotate(&mut self, rotation: LogRotation) -> io::Result<()> {
        let rotated = self.rotated_path(rotation)?;
        fs::rename(&self.path, &rotated)?;
        *self = LogFile::open(&self.path, self.rotation)?;
        self.remove_old(rotation)?;
        if rotation.compress {
            // Compress on a separate thread, so that logging is not blocked. A file that cannot be
            // compressed stays uncompressed.
            let spawned = std::thread::Builder::new().name("log".to_owned());
            drop(spawned.spawn(move || compress(&rotated))?);
        }
        Ok(())
    }

    /// Returns the timestamped path for a file that is rotated at the current time.
    fn rotated_path(&self, rotation: LogRotation) -> io::Result<PathBuf> {
        let now = jiff::Timestamp::now();
        let zone = if rotation.local_time { local_zone() } else { TimeZone::UTC };
        let time = now.to_zoned(zone).strftime("%Y-%m-%dT%H-%M-%S%.3f").to_string();
        let (stem, extension) = self.stem_and_extension();
        Ok(self.path.with_file_name(format!("{stem}-{time}{extension}")))
    }

    fn stem_and_extension(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.unwrap_or_default().to_string_lossy().into_owned()
        };
        let extension = match text(self.path.extension()) {
            extension if extension.is_empty() => extension,
            extension => format!(".{extension}"),
        };
        (text(self.path.file_stem()), extension)
    }

    fn remove_old(&self, rotation: LogRotation) -> io::Result<()> {
        let (stem, extension) = self.stem_and_extension();
        let folder = match self.path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        let mut rotated: Vec<(String, PathBuf)> = Vec::new();
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let plain = name.strip_suffix(COMPRESSED_SUFFIX).unwrap_or(&name);
            let time = plain.strip_prefix(&stem).and_then(|rest| rest.strip_suffix(&extension));
            if time.is_some_and(|time| time.len() == 24 && time.starts_with('-')) {
                rotated.push((name, entry.path()));
            }
        }
        // Sort the rotated files newest first. Their names sort by time.
        rotated.sort_by(|one, other| other.0.cmp(&one.0));
        let max_age = Duration::from_secs(rotation.age_days_max.saturating_mul(24 * 3600));
        for (at, (_, path)) in rotated.iter().enumerate() {
            let too_many = rotation.files_max > 0 && at >= rotation.files_max;
            // The file may have been removed in the meantime by its compression.
            let Ok(metadata) = fs::metadata(path) else { continue };
            let age = SystemTime::now().duration_since(metadata.modified()?);
            let too_old = rotation.age_days_max > 0 && age.is_ok_and(|age| age > max_age);
            if too_many || too_old {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The directories in which the system may keep its time zone files. *Source*: Go.
const ZONE_DIRECTORIES: [&str; 3] = ["/usr/share/zoneinfo", "/usr/lib/locale/TZ", "/etc/zoneinfo"];

/// Returns the local time zone, from `TZ` or else from the system. As in Go, falls back to UTC if
/// the zone cannot be read.
fn local_zone() -> TimeZone {
    let variable = std::env::var("TZ").ok();
    let files = match variable.as_deref().map(|zone| zone.strip_prefix(':').unwrap_or(zone)) {
        None => vec![PathBuf::from("/etc/localtime")],
        Some("") => Vec::new(),
        // If the zone is an absolute path, `join` returns that path unchanged.
        Some(zone) => ZONE_DIRECTORIES.iter().map(|folder| Path::new(folder).join(zone)).collect(),
    };
    let rules = files.iter().find_map(|file| fs::read(file).ok());
    let zone = rules.and_then(|rules| TimeZone::tzif("Local", &rules).ok());
    zone.unwrap_or(TimeZone::UTC)
}

/// The suffix that is added to the name of a compressed file.
const COMPRESSED_SUFFIX: &str = ".gz";

/// Compresses a rotated file. The original is kept until the compressed file is complete.
fn compress(path: &Path) -> io::Result<()> {
    let named = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    };
    let (part, whole) = (named(".part"), named(COMPRESSED_SUFFIX));
    let mut packed = GzEncoder::new(File::create(&part)?, Compression::default());
    io::copy(&mut File::open(path)?, &mut packed)?;
    // Order: the compressed copy is synced to disk before the original is removed.
    packed.finish()?.sync_all()?;
    durable::rename(&part, &whole)?;
    fs::remove_file(path)
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(rotation) = self.rotation
            && self.bytes > 0
            && self.bytes.saturating_add(line.len() as u64) > rotation.bytes_max
        {
            // If rotation fails, keep writing to the current file.
            drop(self.rotate(rotation));
        }
        let written = self.file.write(line)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).expect("a folder");
        let name = |entry: io::Result<fs::DirEntry>| {
            entry.expect("an entry").file_name().to_string_lossy().into_owned()
        };
        let mut names: Vec<_> = entries.map(name).collect();
        names.sort();
        names
    }

    const NONE: LogRotation = LogRotation {
        bytes_max: u64::MAX,
        age_days_max: 0,
        files_max: 0,
        local_time: false,
        compress: false,
    };

    #[test]
    fn full_log_file_is_rotated_and_old_files_are_limited() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("etcd.log");
        fs::write(folder.path().join("etcd-notes.log"), "mine").expect("written");
        let rotation = LogRotation { bytes_max: 20, files_max: 2, ..NONE };
        let mut log = LogFile::open(&path, Some(rotation)).expect("opened");
        for at in 0..8 {
            log.write_all(format!("line {at} 0123456\n").as_bytes()).expect("written");
        }
        let names = files(folder.path());
        assert!(names.contains(&"etcd-notes.log".to_owned()), "{names:?}");
        assert!(names.len() <= 4, "{names:?}");
        assert_eq!(fs::read_to_string(&path).expect("text"), "line 7 0123456\n");
    }

    #[test]
    fn rotated_log_file_is_compressed_if_compression_is_enabled() {
        use std::io::Read as _;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("etcd.log");
        let rotation = LogRotation { bytes_max: 20, compress: true, local_time: true, ..NONE };
        let mut log = LogFile::open(&path, Some(rotation)).expect("opened");
        for at in 0..2 {
            log.write_all(format!("line {at} 0123456\n").as_bytes()).expect("written");
        }
        let deadline = std::time::Instant::now() + Duration::from_secs(30);
        let packed = loop {
            let names = files(folder.path());
            if let [name, _] = names.as_slice()
                && name.ends_with(".log.gz")
            {
                break folder.path().join(name);
            }
            assert!(std::time::Instant::now() < deadline, "{names:?}");
            std::thread::yield_now();
        };
        let mut text = String::new();
        let mut unpacked = flate2::read::GzDecoder::new(File::open(packed).expect("opened"));
        unpacked.read_to_string(&mut text).expect("unpacked");
        assert_eq!(text, "line 0 0123456\n");
    }

    #[test]
    fn log_file_is_appended_to_without_rotation() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("etcd.log");
        for _ in 0..2 {
            let mut log = LogFile::open(&path, None).expect("opened");
            log.write_all(&[b'x'; 100]).expect("written");
        }
        assert_eq!(fs::metadata(&path).expect("there").len(), 200);
    }
}
