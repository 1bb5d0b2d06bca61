//! Finishes write requests whose client has disconnected or whose timeout has passed.
//!
//! Invariants: a request that has sent nothing to the store is cancelled, so it cannot take effect
//! later. A request that has sent a write continues for at most [`FINISH_TIMEOUT`], so that it
//! completes or undoes its other steps (a Service's addresses, a quota's usage, an eviction) and
//! the audit log gets its real result. It keeps its concurrency seat, which bounds the number of
//! such requests.

use api_storage::storage::WriteProgress;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{oneshot, watch};

use super::limits::FINISH_TIMEOUT;
use super::response::HttpResponse;

/// A channel for sending the client a response while the handler continues.
pub(super) type EarlyResponse = oneshot::Sender<HttpResponse>;

/// The write requests that are running, with or without a client.
#[derive(Debug, Default)]
pub(crate) struct RunningWrites(watch::Sender<()>);

impl RunningWrites {
    /// Runs a write handler. *Cancellation*: the handler is cancelled if it has not written to the
    /// store yet, and otherwise continues in the background for a limited time.
    pub(super) async fn run<F>(&self, handler: impl FnOnce(EarlyResponse) -> F) -> HttpResponse
    where
        F: Future<Output = HttpResponse> + Send + 'static,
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

    /// Waits for all running writes to finish, for at most `FINISH_TIMEOUT`.
    pub(crate) async fn finished(&self) {
        drop(tokio::time::timeout(FINISH_TIMEOUT, self.0.closed()).await);
    }
}

struct RunningWrite {
    /// The handler's future; `None` once it has completed.
    handler: Option<BoxFuture<'static, HttpResponse>>,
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
