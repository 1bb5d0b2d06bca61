//! Finishes write requests whose client has hung up or whose timeout has passed.
//!
//! Invariants: a request that has sent nothing to the store is cancelled, so it cannot take effect
//! later. A request that has sent a write goes on for [`FINISH_TIMEOUT`] at most, so that it takes
//! or undoes its other steps (a Service's addresses, a quota's usage, an eviction) and the audit
//! log gets its real result. It keeps its seat, which bounds the number of such requests.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{oneshot, watch};

use super::answer::Answer;
use super::limits::FINISH_TIMEOUT;
use crate::storage::WriteProgress;

/// Sends the client a response while the handler goes on.
pub(super) type EarlyResponse = oneshot::Sender<Answer>;

/// The write requests that are running, with or without a client.
#[derive(Debug, Default)]
pub(crate) struct RunningWrites(watch::Sender<()>);

impl RunningWrites {
    /// Runs a handler. *Cancellation*: see the module's invariants.
    pub(super) async fn run<F>(&self, handler: impl FnOnce(EarlyResponse) -> F) -> Answer
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        let (sender, early) = oneshot::channel();
        let (progress, counted) = (WriteProgress::default(), self.0.subscribe());
        let handler = progress.clone().track(Box::pin(handler(sender))).boxed();
        let mut running = RunningWrite { handler: None, progress, counted };
        tokio::select! {
            biased;
            response = running.handler.insert(handler) => {
                running.handler = None;
                response
            }
            Ok(response) = early => response,
        }
    }

    /// Waits until none is left.
    pub(crate) async fn finished(&self) {
        drop(tokio::time::timeout(FINISH_TIMEOUT, self.0.closed()).await);
    }
}

struct RunningWrite {
    /// `None` once it has returned.
    handler: Option<BoxFuture<'static, Answer>>,
    progress: WriteProgress,
    counted: watch::Receiver<()>,
}

impl Drop for RunningWrite {
    fn drop(&mut self) {
        if let Some(handler) = self.handler.take()
            && self.progress.has_started()
            && !std::thread::panicking()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let counted = self.counted.clone();
            runtime.spawn(async move {
                drop(tokio::time::timeout(FINISH_TIMEOUT, handler).await);
                drop(counted);
            });
        }
    }
}
