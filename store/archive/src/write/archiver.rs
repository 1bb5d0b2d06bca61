//! Repeats the steps of a writer on two threads, so that a snapshot delays no upload of changes.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use super::buffer::ChangeBuffer;
use super::{ArchiveSettings, ArchiveSource, ArchiveStatus, ArchiveWriter};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const UPLOAD_PAUSE_MAX: Duration = Duration::from_secs(1);
const UPKEEP_PAUSE_MAX: Duration = Duration::from_secs(15);

/// The running writer of one archive.
pub struct Archiver {
    writer: Arc<ArchiveWriter>,
    uploads: JoinHandle<()>,
}

impl Archiver {
    /// Starts the threads. An archive that cannot be reached is reported and retried.
    pub fn start(
        settings: ArchiveSettings,
        buffer: Arc<ChangeBuffer>,
        source: Arc<dyn ArchiveSource>,
    ) -> std::io::Result<Self> {
        let writer = Arc::new(ArchiveWriter::new(settings, buffer, source, rand::random()));
        let spawn = |name: &str, run: fn(&ArchiveWriter)| {
            let writer = Arc::clone(&writer);
            std::thread::Builder::new().name(name.to_owned()).spawn(move || run(&writer))
        };
        spawn("archive-upkeep", |writer| {
            repeat(UPKEEP_PAUSE_MAX, || writer.maintain(), || writer.shared.is_stopping());
        })?;
        let uploads = spawn("archive-changes", |writer| {
            let is_done = || writer.shared.is_stopping() && writer.stop();
            repeat(UPLOAD_PAUSE_MAX, || writer.upload(), is_done);
        })?;
        Ok(Self { writer, uploads })
    }

    /// Returns the settings.
    pub fn settings(&self) -> &ArchiveSettings {
        self.writer.settings()
    }

    /// Returns the current status.
    pub fn status(&self) -> ArchiveStatus {
        self.writer.status()
    }

    /// Makes the writer upload the rest of the buffer and stop. Returns whether it has stopped.
    pub fn stop(&self) -> bool {
        if !self.writer.shared.is_stopping() {
            self.writer.stop();
            self.uploads.thread().unpark();
        }
        self.uploads.is_finished()
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Repeats a step until it is done. After a failure, the pause doubles.
fn repeat(pause_max: Duration, step: impl Fn() -> bool, is_done: impl Fn() -> bool) {
    let mut pause = POLL_INTERVAL;
    loop {
        pause = if step() { POLL_INTERVAL } else { (pause * 2).min(pause_max) };
        if is_done() {
            return;
        }
        std::thread::park_timeout(pause);
    }
}
