//! A bounded queue in front of a log output, so that a blocked output stops no other thread.
//!
//! Invariants: lines are written whole and in order, or are counted as dropped. Only the queue's
//! own thread touches the output. Must not know: the format of a line.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use server::DROPPED_LOG_LINES;

/// The size of the lines that may wait for one output. A few thousand lines fit.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// How long a caller waits for an output that has kept up so far. The wait lets a line outlast a
/// `kill -9` or an abort that follows it, and is well below the interval of Raft's heartbeats.
const WRITE_WAIT: Duration = Duration::from_millis(25);
/// How long an output may accept no line before a flush gives it up.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The lines that wait for one output.
pub(super) struct OutputQueue {
    state: Mutex<QueueState>,
    line_queued: Condvar,
    line_written: Condvar,
}

struct QueueState {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines`.
    bytes: usize,
    /// The number of lines that were ever queued, and how many of them the thread has finished.
    queued: u64,
    finished: u64,
    /// The number of dropped lines that the log has not reported yet.
    unreported: u64,
    /// Whether a caller has waited in vain. No caller waits again until the queue is empty.
    is_behind: bool,
    /// The time since which the output has had work without finishing a line.
    busy_since: Instant,
}

impl OutputQueue {
    /// Starts the thread that writes to `output` until the process ends.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let state = QueueState {
            lines: VecDeque::new(),
            bytes: 0,
            queued: 0,
            finished: 0,
            unreported: 0,
            is_behind: false,
            busy_since: Instant::now(),
        };
        let queue = Arc::new(Self {
            state: Mutex::new(state),
            line_queued: Condvar::new(),
            line_written: Condvar::new(),
        });
        let shared = Arc::clone(&queue);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || shared.run(output))?;
        Ok(queue)
    }

    /// Queues a line, or drops it if the queue is full. Waits for at most [`WRITE_WAIT`].
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.bytes >= QUEUED_BYTES_MAX {
            state.unreported += 1;
            DROPPED_LOG_LINES.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if state.finished == state.queued {
            state.busy_since = Instant::now();
        }
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.queued += 1;
        self.line_queued.notify_one();
        let number = state.queued;
        let is_waiting = |state: &mut QueueState| state.finished < number && !state.is_behind;
        let waited = self.line_written.wait_timeout_while(state, WRITE_WAIT, is_waiting);
        let (mut state, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_behind |= waited.timed_out();
    }

    /// Waits until the queued lines are written, unless the output is blocked.
    pub(super) fn drain(&self, deadline: Instant) {
        let mut state = self.lock();
        while state.finished < state.queued {
            let end = deadline.min(state.busy_since + STALL_TIMEOUT);
            let Some(left) = end.checked_duration_since(Instant::now()) else { return };
            let waited = self.line_written.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn run(&self, mut output: impl Write) {
        loop {
            let line = self.take_line();
            if output.write_all(&line).and_then(|()| output.flush()).is_err() {
                // A report in the log would fail too, so only the metric counts this line.
                DROPPED_LOG_LINES.fetch_add(1, Ordering::Relaxed);
            }
            // Order: the report is queued before the last line counts as finished, so that a flush
            // includes it.
            self.report_dropped_lines();
            let mut state = self.lock();
            state.finished += 1;
            state.busy_since = Instant::now();
            state.is_behind &= !state.lines.is_empty();
            self.line_written.notify_all();
        }
    }

    fn take_line(&self) -> Vec<u8> {
        let waited = self.line_queued.wait_while(self.lock(), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front().unwrap_or_default();
        state.bytes -= line.len();
        line
    }

    /// Logs the number of dropped lines once the output has caught up.
    fn report_dropped_lines(&self) {
        let mut state = self.lock();
        if state.unreported > 0 && state.lines.is_empty() {
            let count = std::mem::take(&mut state.unreported);
            // This thread must not wait for its own line.
            state.is_behind = true;
            drop(state);
            tracing::warn!(count, "dropped log lines, because an output was blocked");
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each call is one line, because the subscriber formats an event before it writes it.
impl Write for &OutputQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// An output that blocks until the test receives the line.
    struct Rendezvous(mpsc::SyncSender<Vec<u8>>);

    impl Write for Rendezvous {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(line.to_vec()).map(|()| line.len()).map_err(io::Error::other)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_output_keeps_the_oldest_lines_and_counts_the_others() {
        let (sender, output) = mpsc::sync_channel(0);
        let queue = OutputQueue::start(Rendezvous(sender)).expect("a thread");
        let line = |number: u64| format!("{number:1023}\n").into_bytes();
        (0..3000).for_each(|number| queue.push(&line(number)));
        let (queued, dropped) = {
            let state = queue.lock();
            assert!(state.bytes <= QUEUED_BYTES_MAX);
            (state.queued, state.unreported)
        };
        assert_eq!(queued + dropped, 3000);
        assert!(DROPPED_LOG_LINES.load(Ordering::Relaxed) >= dropped);
        queue.drain(Instant::now() + Duration::from_secs(3600));

        let written: Vec<_> = (0..queued).map(|_| output.recv().expect("a line")).collect();
        assert!(written.is_sorted() && written[1023] == line(1023));
        queue.push(b"later\n");
        assert_eq!(output.recv().expect("a line"), b"later\n");
    }

    #[test]
    fn drain_returns_after_an_output_that_was_behind_has_its_last_line() {
        let (sender, output) = mpsc::sync_channel(0);
        let queue = OutputQueue::start(Rendezvous(sender)).expect("a thread");
        (0..100).for_each(|_| queue.push(b"line\n"));
        std::thread::spawn(move || output.iter().count());
        queue.drain(Instant::now() + Duration::from_secs(3600));
        assert_eq!(queue.lock().finished, 100);
    }
}
