//! The client that simulated operators use to call the client services of any running member.
//!
//! Must not know: the content of the requests, which faults are active.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tonic::{Response, Status};

use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::random::Dice;

/// The time that an operator waits before a retry.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// The time that an operator waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A client that sends each request to a randomly chosen running member.
pub(crate) struct OperatorClient {
    pub(crate) cluster: Arc<SimCluster>,
    pub(crate) dice: Dice,
}

impl OperatorClient {
    /// Creates a client for the operator called `name`. The name selects the operator's random
    /// stream.
    pub(crate) fn new(cluster: &Arc<SimCluster>, name: &str) -> Self {
        Self { cluster: Arc::clone(cluster), dice: cluster.world.dice(name) }
    }

    /// Sends a request to a randomly chosen running member. Returns `None` if no response arrives.
    pub(crate) async fn call<T, F>(
        &mut self,
        description: &str,
        call: impl FnOnce(&SimProcess) -> F,
    ) -> Option<Result<T, Status>>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let process = loop {
            let running = self.cluster.running();
            let target = (!running.is_empty()).then(|| *self.dice.pick(&running));
            if let Some(process) = target.and_then(|member| self.cluster.process(member)) {
                break process;
            }
            clock::pass(RETRY_INTERVAL).await;
        };
        let response = process.await_response(REQUEST_TIMEOUT, call(&process)).await;
        let text = match &response {
            None => "no response",
            Some(Ok(_)) => "ok",
            Some(Err(status)) => status.message(),
        };
        let name = process.observer.process;
        self.cluster.world.note(format_args!("operator {name} {description}: {text}"));
        if let Some(Err(status)) = &response {
            process.observer.check_error(status);
        }
        response.map(|response| response.map(Response::into_inner))
    }
}

/// A flag that signals an operator to start no further work. Clones share the flag.
#[derive(Clone, Default)]
pub(crate) struct Pause(Arc<AtomicBool>);

impl Pause {
    /// Returns whether the operator must not start further work.
    pub(crate) fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The background task of an operator, which runs until it is paused.
pub(crate) struct OperatorTask<T> {
    pause: Pause,
    task: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> OperatorTask<T> {
    /// Spawns the task if the plan has work for this operator. After the pause, the task finishes
    /// and returns the state that still needs cleanup.
    pub(crate) fn start<F>(work: Option<impl FnOnce(Pause) -> F>) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let pause = Pause::default();
        let task = work.map(|work| tokio::spawn(work(pause.clone())));
        Self { pause, task }
    }

    /// Signals the operator to start no further work.
    pub(crate) fn pause(&self) {
        self.pause.0.store(true, Ordering::Relaxed);
    }

    /// Waits for the task to finish and returns its result, or `None` if no task was started.
    pub(crate) async fn join(self) -> Option<T> {
        // If the operator panicked, the panic hook has already recorded the panic.
        self.task?.await.ok()
    }
}
