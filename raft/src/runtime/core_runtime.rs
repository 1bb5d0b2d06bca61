//! The runtime on which openraft runs: tokio, with tasks that are spawned through [`tasks`].

use std::time::Duration;

use openraft::impls::TokioRuntime;
use openraft_rt::{AsyncRuntime, OptionalSend};

use super::tasks;

/// Differs from openraft's tokio runtime only in `spawn`.
#[derive(Debug)]
pub struct CoreRuntime(TokioRuntime);

impl AsyncRuntime for CoreRuntime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(task: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tasks::spawn(task)
    }

    fn sleep(span: Duration) -> Self::Sleep {
        TokioRuntime::sleep(span)
    }

    fn sleep_until(end: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(end)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        span: Duration,
        work: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(span, work)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        end: Self::Instant,
        work: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(end, work)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, work: F) -> T {
        self.0.block_on(work)
    }
}
