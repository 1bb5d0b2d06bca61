//! Wakes the log's driver, which is either a thread or a task.
//!
//! Must not know: which work is pending.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// A flag that either a thread or an async task can wait for. A notification sent before the wait
/// is not lost.
#[derive(Debug, Default)]
pub(crate) struct Wake {
    raised: Mutex<bool>,
    condition: Condvar,
    notify: tokio::sync::Notify,
}

impl Wake {
    /// Sets the flag and wakes the waiter.
    pub(crate) fn notify(&self) {
        let mut raised = self.raised.lock().unwrap_or_else(PoisonError::into_inner);
        if !*raised {
            *raised = true;
            // The woken thread would otherwise block again at once, on the mutex.
            drop(raised);
            self.condition.notify_one();
            self.notify.notify_one();
        }
    }

    /// Blocks the thread until the flag is set or the timeout expires. Clears the flag and returns
    /// whether it was set.
    pub(crate) fn wait(&self, timeout: Option<Duration>) -> bool {
        let raised = self.raised.lock().unwrap_or_else(PoisonError::into_inner);
        let mut raised = match timeout {
            None => self
                .condition
                .wait_while(raised, |raised| !*raised)
                .unwrap_or_else(PoisonError::into_inner),
            Some(timeout) => {
                self.condition
                    .wait_timeout_while(raised, timeout, |raised| !*raised)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0
            }
        };
        std::mem::take(&mut *raised)
    }

    /// Waits until the flag is set, then clears it.
    pub(crate) async fn notified(&self) {
        while !std::mem::take(&mut *self.raised.lock().unwrap_or_else(PoisonError::into_inner)) {
            self.notify.notified().await;
        }
    }
}
