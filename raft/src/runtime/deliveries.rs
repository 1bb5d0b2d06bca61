//! Delivers responses in batches to waiters on other threads.
//!
//! Invariant: a thread is woken once for all of its responses, because each cross-thread wake-up is
//! a system call.
//!
//! Must not know: the contents of the responses.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A response and the channel to its waiter.
type Delivery<T> = (oneshot::Sender<T>, T);

/// A batch of responses, grouped by the runtime on which their waiters run.
pub(crate) struct Deliveries<T> {
    /// The current runtime, if any. Waking its own tasks needs no system call.
    here: Option<Handle>,
    by_runtime: Vec<(Handle, Vec<Delivery<T>>)>,
}

impl<T> Default for Deliveries<T> {
    fn default() -> Self {
        Self { here: Handle::try_current().ok(), by_runtime: Vec::new() }
    }
}

impl<T: Send + 'static> Deliveries<T> {
    /// Delivers a response immediately, or queues it for [`Deliveries::send`] if the waiter is on
    /// another runtime. The waiter may be gone.
    pub(crate) fn add(&mut self, runtime: Option<Handle>, sender: oneshot::Sender<T>, response: T) {
        let is_here =
            |runtime: &Handle| self.here.as_ref().is_some_and(|here| here.id() == runtime.id());
        let Some(runtime) = runtime.filter(|runtime| !is_here(runtime)) else {
            return drop(sender.send(response));
        };
        let known = self.by_runtime.iter_mut().find(|(known, _)| known.id() == runtime.id());
        match known {
            Some((_, responses)) => responses.push((sender, response)),
            None => self.by_runtime.push((runtime, vec![(sender, response)])),
        }
    }

    /// Sends the queued responses, with one task per runtime.
    pub(crate) fn send(self) {
        for (runtime, responses) in self.by_runtime {
            drop(runtime.spawn(async move {
                for (sender, response) in responses {
                    drop(sender.send(response));
                }
            }));
        }
    }
}
