//! Writes the audit log file. Requests queue lines, and a dedicated thread writes them.
//!
//! Invariants: the queue is bounded in bytes, no request waits for the disk indefinitely, and every
//! dropped line is counted.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// The maximum total size of the queued lines, in KiB. A single larger line is counted as this
/// size.
const WAITING_KIB_MAX: u32 = 64 * 1024;

/// Whether requests wait until their audit events are written. Compat: `--audit-log-mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AuditMode {
    /// Requests do not wait. An event is dropped if the queue is full.
    Batch,
    /// Requests wait for a limited time, and then proceed even if the event was not written.
    #[default]
    Blocking,
    /// Like `Blocking`, but a request is rejected if its first event cannot be written before the
    /// request is handled.
    BlockingStrict,
}

struct AuditLine {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
    written: Option<oneshot::Sender<bool>>,
}

/// The queue that passes audit lines to the writer thread.
#[derive(Debug)]
pub(super) struct AuditQueue {
    mode: AuditMode,
    /// The maximum time that a request waits for its line to be written.
    wait_max: Duration,
    capacity: Arc<Semaphore>,
    sender: mpsc::UnboundedSender<AuditLine>,
    counts: Arc<LineCounts>,
}

/// The numbers of written and dropped lines.
#[derive(Debug, Default)]
pub(super) struct LineCounts {
    written: AtomicU64,
    lost: AtomicU64,
}

impl LineCounts {
    pub(super) fn read(&self) -> [u64; 2] {
        [&self.written, &self.lost].map(|count| count.load(Ordering::Relaxed))
    }
}

impl AuditQueue {
    /// Starts the writer thread. *Errors*: the thread cannot be created.
    pub(super) fn start(
        mode: AuditMode,
        wait_max: Duration,
        file: Box<dyn Write + Send>,
    ) -> std::io::Result<Self> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let counts = Arc::new(LineCounts::default());
        let thread_counts = Arc::clone(&counts);
        let thread = std::thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || write(file, receiver, &thread_counts))?;
        let capacity = Arc::new(Semaphore::new(WAITING_KIB_MAX as usize));
        Ok(AuditQueue { mode, wait_max, capacity, sender, counts })
    }

    pub(super) fn mode(&self) -> AuditMode {
        self.mode
    }

    pub(super) fn counts(&self) -> &LineCounts {
        &self.counts
    }

    /// Queues a line and, in the blocking modes, waits for it to be written. Returns whether the
    /// line was written or, in batch mode, queued.
    pub(super) async fn put(&self, bytes: Vec<u8>) -> bool {
        if self.mode == AuditMode::Batch {
            return self.try_put(bytes);
        }
        let write = async {
            let capacity = Arc::clone(&self.capacity).acquire_many_owned(kib(&bytes)).await.ok()?;
            let (written, done) = oneshot::channel();
            let line = AuditLine { bytes, _permit: capacity, written: Some(written) };
            self.sender.send(line).ok()?;
            done.await.ok()
        };
        let written = tokio::time::timeout(self.wait_max, write).await;
        let is_written = matches!(written, Ok(Some(true)));
        if !is_written {
            self.count_dropped();
        }
        is_written
    }

    /// Queues a line without waiting. Drops the line and returns false if the queue is full.
    pub(super) fn try_put(&self, bytes: Vec<u8>) -> bool {
        let capacity = Arc::clone(&self.capacity).try_acquire_many_owned(kib(&bytes));
        let line = capacity.map(|capacity| AuditLine { bytes, _permit: capacity, written: None });
        let is_sent = line.is_ok_and(|line| self.sender.send(line).is_ok());
        if !is_sent {
            self.count_dropped();
        }
        is_sent
    }

    pub(super) async fn flush(&self) {
        drop(
            tokio::time::timeout(self.wait_max, self.capacity.acquire_many(WAITING_KIB_MAX)).await,
        );
    }

    fn count_dropped(&self) {
        // Log only when the count reaches a power of two, so that a full disk does not also flood
        // the server log.
        let lost = self.counts.lost.fetch_add(1, Ordering::Relaxed) + 1;
        if lost.is_power_of_two() {
            tracing::error!(lost, "dropped audit events: cannot write the audit log");
        }
    }
}

fn kib(bytes: &[u8]) -> u32 {
    let kib = u32::try_from(bytes.len() / 1024 + 1).unwrap_or(u32::MAX);
    kib.min(WAITING_KIB_MAX)
}

fn write(
    mut file: Box<dyn Write + Send>,
    mut lines: mpsc::UnboundedReceiver<AuditLine>,
    counts: &LineCounts,
) {
    while let Some(line) = lines.blocking_recv() {
        let written = file.write_all(&line.bytes).and_then(|()| file.flush());
        if written.is_ok() {
            counts.written.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(waiting) = line.written {
            // The waiting request may have timed out.
            let _ = waiting.send(written.is_ok());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// A file that blocks writes until the test releases it.
    struct StuckFile(std::sync::mpsc::Receiver<()>);

    impl Write for StuckFile {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.recv().map(|()| bytes.len()).map_err(io::Error::other)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn stuck(mode: AuditMode) -> (std::sync::mpsc::Sender<()>, AuditQueue) {
        let (go, stuck) = std::sync::mpsc::channel();
        let lines = AuditQueue::start(mode, Duration::from_millis(10), Box::new(StuckFile(stuck)));
        (go, lines.expect("a thread"))
    }

    #[tokio::test]
    async fn blocked_log_file_delays_a_request_only_until_the_timeout() {
        let (go, lines) = stuck(AuditMode::Blocking);
        assert!(!lines.put(b"a".to_vec()).await);
        assert_eq!(lines.counts().read()[1], 1);
        drop(go);
    }

    #[test]
    fn queue_drops_lines_beyond_its_size_limit() {
        let (go, lines) = stuck(AuditMode::Batch);
        let large = || vec![b'x'; 16 * 1024 * 1024 - 1024];
        let taken = (0..10).filter(|_| lines.try_put(large())).count();
        // The first line may have left the queue, but still uses capacity while it is being
        // written.
        assert_eq!(taken, 4);
        assert_eq!(lines.counts().read()[1], 6);
        drop(go);
    }
}
