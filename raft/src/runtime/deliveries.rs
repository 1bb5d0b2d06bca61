//! Delivers answers in batches to waiters on other threads.
//!
//! Invariant: a thread is woken once for all of its answers: each wake from another thread is a
//! system call.
//!
//! Must not know: what is answered.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// An answer and the channel to its waiter.
type Delivery<T> = (oneshot::Sender<T>, T);

/// Answers that were found together, by the runtimes on which they are waited for.
pub(crate) struct Deliveries<T> {
    /// The runtime that this runs on, if it is one: its own tasks need no system call.
    here: Option<Handle>,
    by_runtime: Vec<(Handle, Vec<Delivery<T>>)>,
}

impl<T> Default for Deliveries<T> {
    fn default() -> Self {
        Self { here: Handle::try_current().ok(), by_runtime: Vec::new() }
    }
}

impl<T: Send + 'static> Deliveries<T> {
    /// Answers one of them, at once or with [`Deliveries::send`]. It may have gone away.
    pub(crate) fn add(&mut self, runtime: Option<Handle>, sender: oneshot::Sender<T>, answer: T) {
        let is_here =
            |runtime: &Handle| self.here.as_ref().is_some_and(|here| here.id() == runtime.id());
        let Some(runtime) = runtime.filter(|runtime| !is_here(runtime)) else {
            return drop(sender.send(answer));
        };
        let known = self.by_runtime.iter_mut().find(|(known, _)| known.id() == runtime.id());
        match known {
            Some((_, answers)) => answers.push((sender, answer)),
            None => self.by_runtime.push((runtime, vec![(sender, answer)])),
        }
    }

    /// Sends what is left.
    pub(crate) fn send(self) {
        for (runtime, answers) in self.by_runtime {
            drop(runtime.spawn(async move {
                for (sender, answer) in answers {
                    drop(sender.send(answer));
                }
            }));
        }
    }
}
