//! The client with which operators call any running member, over its client services.
//!
//! Must not know: what is asked, which fault is on.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tonic::{Response, Status};

use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::random::Dice;

/// How long an operator waits before something is tried again.
pub(crate) const AGAIN: Duration = Duration::from_millis(300);
/// How long an operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// See the module's page.
pub(crate) struct OperatorClient {
    pub(crate) cluster: Arc<SimCluster>,
    pub(crate) dice: Dice,
}

impl OperatorClient {
    /// A client for the operator who has this name in the trace.
    pub(crate) fn new(cluster: &Arc<SimCluster>, name: &str) -> Self {
        Self { cluster: Arc::clone(cluster), dice: cluster.world.dice(name) }
    }

    /// Asks any member that runs. `None`: no answer came.
    pub(crate) async fn ask<T, F>(
        &mut self,
        what: &str,
        call: impl FnOnce(&SimProcess) -> F,
    ) -> Option<Result<T, Status>>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let process = loop {
            let running = self.cluster.running();
            let asked = (!running.is_empty()).then(|| *self.dice.pick(&running));
            if let Some(process) = asked.and_then(|member| self.cluster.process(member)) {
                break process;
            }
            clock::pass(AGAIN).await;
        };
        let answer = process.answered(PATIENCE, call(&process)).await;
        let text = match &answer {
            None => "no answer",
            Some(Ok(_)) => "ok",
            Some(Err(status)) => status.message(),
        };
        let name = process.observer.process;
        self.cluster.world.note(format_args!("operator {name} {what}: {text}"));
        if let Some(Err(status)) = &answer {
            process.observer.look_at_error(status);
        }
        answer.map(|answer| answer.map(Response::into_inner))
    }
}

/// Signals an operator to start no further work. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Pause(Arc<AtomicBool>);

impl Pause {
    /// Whether the operator must start no further work.
    pub(crate) fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// What an operator does all through the run, until it is paused.
pub(crate) struct DeskWork<T> {
    pause: Pause,
    task: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> DeskWork<T> {
    /// Begins the work, if the plan has any. It ends after the pause, with what is left to be put
    /// in order.
    pub(crate) fn start<F>(work: Option<impl FnOnce(Pause) -> F>) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let pause = Pause::default();
        let task = work.map(|work| tokio::spawn(work(pause.clone())));
        Self { pause, task }
    }

    /// Begins nothing any more.
    pub(crate) fn pause(&self) {
        self.pause.0.store(true, Ordering::Relaxed);
    }

    /// Waits for the end of the work; `None` when there was none.
    pub(crate) async fn end(self) -> Option<T> {
        // A panic of the operator has been heard as such.
        self.task?.await.ok()
    }
}
