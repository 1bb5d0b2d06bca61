//! Makes watches take turns writing to their sockets.
//!
//! One change can wake ten thousand watches. If all of them wrote at once, every other request
//! would wait behind ten thousand system calls. With turns, other requests run in between, and a
//! watch whose turn comes late sends the later changes in the same call.
//!
//! Invariants: turns are granted in the order in which they were requested. A watch holds nothing
//! during its turn, so a client that does not read delays no other client.

use tokio::sync::{mpsc, oneshot};

/// The number of watches that may write before other tasks run again.
const TURNS_AT_ONCE: usize = 32;

/// The queue of watches that have events to send. Each open watch is in the queue at most once.
pub(crate) struct WatchTurns(mpsc::UnboundedSender<oneshot::Sender<()>>);

impl WatchTurns {
    /// Starts the task that grants the turns. The task ends when the returned value is dropped.
    pub(crate) fn start() -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
        tokio::spawn(async move {
            let mut watches = Vec::new();
            while queue.recv_many(&mut watches, TURNS_AT_ONCE).await > 0 {
                for watch in watches.drain(..) {
                    // The watch may have ended meanwhile.
                    let _ = watch.send(());
                }
                tokio::task::yield_now().await;
            }
        });
        Self(sender)
    }

    /// Waits for this watch's turn to write.
    pub(super) async fn wait(&self) {
        let (sender, turn) = oneshot::channel();
        if self.0.send(sender).is_ok() {
            let _ = turn.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_turns_and_a_stalled_watch_blocks_no_other_watch() {
        let turns = WatchTurns::start();
        let mut watches: Vec<_> = (0..10_000).map(|_| turns.wait().boxed()).collect();
        assert!(watches.iter_mut().all(|watch| watch.now_or_never().is_none()));
        let mut last = watches.pop().expect("a watch");
        watches.remove(0).await;
        assert!((&mut last).now_or_never().is_none());
        last.await;
    }
}
