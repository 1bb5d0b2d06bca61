//! The queue of an audit backend. Requests queue lines, and a dedicated thread writes them.
//!
//! Invariants: the queue is bounded in bytes, no request waits for the disk indefinitely, and every
//! dropped line is counted.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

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

pub(super) struct AuditLine {
    pub(super) bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
    written: Option<oneshot::Sender<bool>>,
}

impl AuditLine {
    /// Counts the line, and reports the result to the request that waits for it.
    pub(super) fn finish(self, is_written: bool, counts: &LineCounts) {
        if is_written {
            counts.written.fetch_add(1, Ordering::Relaxed);
        }
        match self.written {
            // The waiting request counts a loss itself, and may have timed out.
            Some(waiting) => _ = waiting.send(is_written),
            None if !is_written => counts.count_dropped(),
            None => {}
        }
    }
}

/// The end of the queue from which a backend takes lines.
pub(super) struct QueuedLines {
    pub(super) receiver: mpsc::UnboundedReceiver<AuditLine>,
    pub(super) counts: Arc<LineCounts>,
    /// The token that is cancelled when the server stops, after which no line may be held back.
    pub(super) flushing: CancellationToken,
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
    flushing: CancellationToken,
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

    fn count_dropped(&self) {
        // Log only when the count reaches a power of two, so that a full disk does not also flood
        // the server log.
        let lost = self.lost.fetch_add(1, Ordering::Relaxed) + 1;
        if lost.is_power_of_two() {
            tracing::error!(lost, "dropped audit events: cannot write the audit log");
        }
    }
}

impl AuditQueue {
    pub(super) fn new(mode: AuditMode, wait_max: Duration) -> (Self, QueuedLines) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let (counts, flushing) = (Arc::new(LineCounts::default()), CancellationToken::new());
        let lines = QueuedLines { receiver, counts: counts.clone(), flushing: flushing.clone() };
        let capacity = Arc::new(Semaphore::new(WAITING_KIB_MAX as usize));
        (AuditQueue { mode, wait_max, capacity, sender, counts, flushing }, lines)
    }

    /// Starts the thread that writes to a file. *Errors*: the thread cannot be created.
    pub(super) fn start(
        mode: AuditMode,
        wait_max: Duration,
        file: Box<dyn Write + Send>,
    ) -> std::io::Result<Self> {
        let (queue, lines) = Self::new(mode, wait_max);
        let thread = std::thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || write(file, lines))?;
        Ok(queue)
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
            self.counts.count_dropped();
        }
        is_written
    }

    /// Queues a line without waiting. Drops the line and returns false if the queue is full.
    pub(super) fn try_put(&self, bytes: Vec<u8>) -> bool {
        let capacity = Arc::clone(&self.capacity).try_acquire_many_owned(kib(&bytes));
        let line = capacity.map(|capacity| AuditLine { bytes, _permit: capacity, written: None });
        let is_sent = line.is_ok_and(|line| self.sender.send(line).is_ok());
        if !is_sent {
            self.counts.count_dropped();
        }
        is_sent
    }

    pub(super) async fn flush(&self) {
        self.flushing.cancel();
        drop(
            tokio::time::timeout(self.wait_max, self.capacity.acquire_many(WAITING_KIB_MAX)).await,
        );
    }
}

fn kib(bytes: &[u8]) -> u32 {
    let kib = u32::try_from(bytes.len() / 1024 + 1).unwrap_or(u32::MAX);
    kib.min(WAITING_KIB_MAX)
}

fn write(mut file: Box<dyn Write + Send>, mut lines: QueuedLines) {
    while let Some(line) = lines.receiver.blocking_recv() {
        let written = file.write_all(&line.bytes).and_then(|()| file.flush());
        line.finish(written.is_ok(), &lines.counts);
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
