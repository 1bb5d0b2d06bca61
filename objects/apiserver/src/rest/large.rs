//! Runs large requests without blocking the threads that serve connections.
//!
//! Decoding, validation and field tracking take time and memory in proportion to the size of an
//! object, and they do not yield. A small request runs in place. A large request first waits for a
//! share of a memory budget, and hands its thread's other tasks to a new thread whenever it
//! computes. If it then waits for a long time, such as for a webhook, it moves its share to a
//! second budget, so that other requests can start, including those that the webhook sends. It
//! never waits for the second budget, because the requests that hold it may be waiting for the
//! first.
//!
//! Invariants: one user never holds a whole budget; a request that waits for the store or for a
//! webhook holds no thread; permits are always taken in the same order, the user's before the
//! server's.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::limits::BODY_BYTES_MAX;

/// The size in bytes from which a request counts as large. Smaller requests compute for only a few
/// milliseconds.
const LARGE_FROM_BYTES: usize = 32 * 1024;

/// The total waiting time after which a request counts as slow. The store responds much sooner.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// The maximum number of threads that compute for large requests.
const THREADS_MAX: usize = 8;

/// The budgets of large requests: one for the server, and one for each user who has such a request.
pub(crate) struct LargeRequests {
    server: Budget,
    threads_per_user: usize,
    users: Mutex<HashMap<String, Weak<Budget>>>,
}

struct Budget {
    /// The byte budget of the requests in progress.
    bytes: Semaphore,
    /// The byte budget of slow requests, which have released their share of `bytes`.
    slow_bytes: Semaphore,
    /// The permits for requests that are computing, one per thread.
    threads: Semaphore,
}

impl Default for LargeRequests {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(processors.clamp(2, THREADS_MAX))
    }
}

impl LargeRequests {
    fn new(threads: usize) -> Self {
        let bytes = (threads + 1) * BODY_BYTES_MAX;
        let server = Budget::new(bytes, bytes, threads);
        Self { server, threads_per_user: threads / 2, users: Mutex::default() }
    }

    /// Runs the part of a user's request that handles about `bytes` of JSON.
    pub(crate) async fn run<F: Future>(&self, user: &str, bytes: usize, work: F) -> F::Output {
        if bytes < LARGE_FROM_BYTES {
            return work.await;
        }
        let own = self.budget_of(user);
        let bytes = bytes.min(BODY_BYTES_MAX);
        let mut memory =
            Some((acquire(&own.bytes, bytes).await, acquire(&self.server.bytes, bytes).await));
        let (mut slow_memory, mut waited) = (None, Duration::ZERO);
        let mut work = pin!(work);
        loop {
            let thread = (acquire(&own.threads, 1).await, acquire(&self.server.threads, 1).await);
            let poll =
                std::future::poll_fn(|context| Poll::Ready(compute(|| work.poll_unpin(context))));
            if let Poll::Ready(output) = poll.await {
                return output;
            }
            drop(thread);
            // Polling `work` has already registered this task's waker.
            if slow_memory.is_some() {
                yield_until_woken().await;
                continue;
            }
            let began = Instant::now();
            // The result is ignored, because the timeout only serves to wake this task.
            drop(timeout(SLOW_AFTER, yield_until_woken()).await);
            waited += began.elapsed();
            if waited >= SLOW_AFTER {
                slow_memory = own.try_take_slow(bytes).zip(self.server.try_take_slow(bytes));
                drop(memory.take_if(|_| slow_memory.is_some()));
            }
        }
    }

    fn budget_of(&self, user: &str) -> Arc<Budget> {
        let mut users = self.users.lock();
        if let Some(budget) = users.get(user).and_then(Weak::upgrade) {
            return budget;
        }
        users.retain(|_, budget| budget.strong_count() > 0);
        let budget =
            Arc::new(Budget::new(BODY_BYTES_MAX, 2 * BODY_BYTES_MAX, self.threads_per_user));
        users.insert(user.to_owned(), Arc::downgrade(&budget));
        budget
    }
}

impl Budget {
    fn new(bytes: usize, slow_bytes: usize, threads: usize) -> Self {
        let [bytes, slow_bytes, threads] = [bytes, slow_bytes, threads].map(Semaphore::new);
        Self { bytes, slow_bytes, threads }
    }

    fn try_take_slow(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.slow_bytes.try_acquire_many(u32::try_from(bytes).ok()?).ok()
    }
}

async fn acquire(semaphore: &Semaphore, count: usize) -> SemaphorePermit<'_> {
    let count = u32::try_from(count).expect("at most the size of a body");
    semaphore.acquire_many(count).await.expect("the semaphore is open")
}

/// Runs a long step while the runtime's other tasks continue on another thread.
fn compute<T>(step: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(step),
        // The single-threaded runtime is used only in tests.
        _ => step(),
    }
}

/// Returns `Pending` once. Unlike `yield_now`, it does not wake the task.
async fn yield_until_woken() {
    let mut has_waited = false;
    std::future::poll_fn(|_| match std::mem::replace(&mut has_waited, true) {
        true => Poll::Ready(()),
        false => Poll::Pending,
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::sync::oneshot;
    use tokio::task::JoinHandle;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Starts a request that blocks its thread until the returned sender is dropped.
    fn start_computing(
        large: &Arc<LargeRequests>,
        user: &'static str,
    ) -> (mpsc::Sender<()>, JoinHandle<()>) {
        let (large, (release, released)) = (Arc::clone(large), mpsc::channel());
        let (started, has_started) = mpsc::channel();
        let work = async move {
            started.send(()).unwrap();
            released.recv().unwrap_err();
        };
        let task = tokio::spawn(async move { large.run(user, LARGE_FROM_BYTES, work).await });
        has_started.recv_timeout(TIMEOUT).expect("the request starts");
        (release, task)
    }

    fn runs_at_once(large: &LargeRequests, user: &str, bytes: usize) -> bool {
        large.run(user, bytes, async {}).now_or_never().is_some()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn computing_requests_block_neither_the_runtime_nor_other_users() {
        let large = Arc::new(LargeRequests::new(2));
        let (release_ann, ann) = start_computing(&large, "ann");
        assert!(!runs_at_once(&large, "ann", LARGE_FROM_BYTES));
        assert!(runs_at_once(&large, "ann", LARGE_FROM_BYTES - 1));
        // The only worker thread is blocked by Ann's request, but Joe's request still starts.
        let (release_joe, joe) = start_computing(&large, "joe");
        assert!(!runs_at_once(&large, "eve", LARGE_FROM_BYTES));
        drop((release_ann, release_joe));
        ann.await.unwrap();
        joe.await.unwrap();
        assert!(runs_at_once(&large, "eve", usize::MAX));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn waiting_request_holds_its_memory_budget_but_no_thread() {
        let large = LargeRequests::new(2);
        let (finish, finished) = oneshot::channel::<()>();
        let mut waiting = pin!(large.run("ann", BODY_BYTES_MAX / 2, finished));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(runs_at_once(&large, "ann", BODY_BYTES_MAX / 2));
        assert!(!runs_at_once(&large, "ann", BODY_BYTES_MAX));
        assert!(runs_at_once(&large, "joe", BODY_BYTES_MAX));
        finish.send(()).unwrap();
        waiting.await.unwrap();
    }

    /// Advances the paused clock until every waiting request counts as slow.
    async fn pass_slow_time() {
        timeout(2 * SLOW_AFTER, std::future::pending::<()>()).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_move_to_the_second_budget_until_it_is_full() {
        let large = Arc::new(LargeRequests::new(2));
        let mut slow = Vec::new();
        for leaves in [true, true, false] {
            let (shared, work) = (Arc::clone(&large), std::future::pending::<()>());
            slow.push(tokio::spawn(async move { shared.run("ann", BODY_BYTES_MAX, work).await }));
            pass_slow_time().await;
            assert_eq!(runs_at_once(&large, "ann", BODY_BYTES_MAX), leaves);
        }
        slow[0].abort();
        pass_slow_time().await;
        assert!(runs_at_once(&large, "ann", BODY_BYTES_MAX));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn panicking_request_releases_its_permits() {
        let large = Arc::new(LargeRequests::new(2));
        let shared = Arc::clone(&large);
        let work = async { panic!("a faulty handler") };
        let task: JoinHandle<()> =
            tokio::spawn(async move { shared.run("ann", BODY_BYTES_MAX, work).await });
        assert!(task.await.unwrap_err().is_panic());
        assert_eq!(large.server.threads.available_permits(), 2);
        assert_eq!(large.server.bytes.available_permits(), 3 * BODY_BYTES_MAX);
    }
}
