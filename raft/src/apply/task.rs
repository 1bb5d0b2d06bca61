//! Runs the applier, either on a dedicated thread or inline.
//!
//! The thread keeps index and engine work off the runtime that sends Raft heartbeats, and compacts
//! while there is nothing to apply. In simulation there is no thread, and the caller does the work.
//!
//! Invariants: jobs run one at a time, in submission order; after a failed compaction no job runs,
//! and the next caller gets the error.
//!
//! Must not know: what a job changes.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store::engine::Engine;
use store::{AppliedState, LogId, StorageError};
use tokio::sync::oneshot;

use super::{Applier, ToApply};
use crate::limits::{BUSY_MAX, BUSY_PER_COMMAND, COMPACT_ROWS_MAX, COMPACTION_REST_FACTOR};
use crate::runtime::tasks::ThreadStep;

/// A handle to the applier. Clones share it.
#[derive(Clone)]
pub(crate) enum ApplyTask {
    /// The applier runs on a dedicated thread. The flag is set if compaction failed there.
    Thread(mpsc::Sender<Job>, Arc<AtomicBool>),
    /// The applier runs inline in the caller.
    Inline(Arc<Mutex<Applier>>),
}

pub(crate) enum Job {
    Apply(Vec<ToApply>, oneshot::Sender<Result<(), StorageError>>),
    Install(Arc<dyn Engine>, oneshot::Sender<Result<AppliedState, StorageError>>),
    State(oneshot::Sender<AppliedState>),
    Durable(oneshot::Sender<Result<Option<LogId>, StorageError>>),
    Stop(oneshot::Sender<()>),
}

impl ApplyTask {
    /// Starts the apply thread.
    pub(crate) fn spawn(applier: Applier) -> io::Result<Self> {
        let (sender, jobs) = mpsc::channel();
        let failed = Arc::new(AtomicBool::new(false));
        let thread_failed = Arc::clone(&failed);
        std::thread::Builder::new()
            .name("engram-apply".to_owned())
            .spawn(move || run(applier, &jobs, &thread_failed))?;
        Ok(Self::Thread(sender, failed))
    }

    /// Creates a handle that applies entries inline, without a thread.
    pub(crate) fn inline(applier: Applier) -> Self {
        Self::Inline(Arc::new(Mutex::new(applier)))
    }

    /// Applies entries in order.
    pub(crate) async fn apply(&self, entries: Vec<ToApply>) -> io::Result<()> {
        match self {
            Self::Thread(jobs, _) => submit_job(jobs, |done| Job::Apply(entries, done)).await?,
            Self::Inline(applier) => {
                for entry in entries {
                    ThreadStep::Apply.wait_for_turn().await;
                    applier.lock().apply(vec![entry]).map_err(fatal)?;
                }
                Ok(())
            }
        }
        .map_err(fatal)
    }

    /// Replaces the whole state with a snapshot's engine.
    pub(crate) async fn install(&self, engine: Arc<dyn Engine>) -> io::Result<AppliedState> {
        match self {
            Self::Thread(jobs, _) => submit_job(jobs, |done| Job::Install(engine, done)).await?,
            Self::Inline(applier) => {
                ThreadStep::Apply.wait_for_turn().await;
                applier.lock().install(engine)
            }
        }
        .map_err(fatal)
    }

    /// Returns the ID of the last applied log entry, and the membership and digest at that entry.
    pub(crate) async fn state(&self) -> io::Result<AppliedState> {
        match self {
            Self::Thread(jobs, _) => submit_job(jobs, Job::State).await,
            Self::Inline(applier) => Ok(applier.lock().state()),
        }
    }

    /// Returns the last applied position that would survive a crash.
    pub(crate) async fn durable(&self) -> io::Result<Option<LogId>> {
        match self {
            Self::Thread(jobs, _) => submit_job(jobs, Job::Durable).await?,
            Self::Inline(applier) => applier.lock().durable(),
        }
        .map_err(fatal)
    }

    /// Compacts up to [`COMPACT_ROWS_MAX`] rows in inline mode. With a thread, only checks whether
    /// the thread's compaction has failed.
    ///
    /// *Errors*: compaction failed; the next job gets the underlying error.
    pub(crate) async fn compact_step(&self) -> io::Result<()> {
        match self {
            Self::Thread(_, failed) if failed.load(Ordering::Acquire) => {
                Err(io::Error::other("compacting failed"))
            }
            Self::Thread(..) => Ok(()),
            Self::Inline(applier) => {
                let steps = COMPACT_ROWS_MAX.div_ceil(applier.lock().compact_rows_max);
                for _ in 0..steps {
                    if !applier.lock().compact_step().map_err(fatal)? {
                        break;
                    }
                    ThreadStep::Compact.wait_for_turn().await;
                }
                Ok(())
            }
        }
    }

    /// Stops the thread after the jobs that are already queued. The store is closed on return.
    pub(crate) async fn stop(&self) {
        if let Self::Thread(jobs, _) = self {
            drop(submit_job(jobs, Job::Stop).await);
        }
    }
}

async fn submit_job<T>(
    jobs: &mpsc::Sender<Job>,
    job: impl FnOnce(oneshot::Sender<T>) -> Job,
) -> io::Result<T> {
    let (done, wait) = oneshot::channel();
    jobs.send(job(done)).map_err(|_| thread_stopped_error())?;
    wait.await.map_err(|_| thread_stopped_error())
}

fn thread_stopped_error() -> io::Error {
    io::Error::other("the apply thread has ended")
}

fn fatal(error: StorageError) -> io::Error {
    tracing::error!(%error, "applying failed: the member stops");
    io::Error::other(error)
}

fn run(mut applier: Applier, jobs: &mpsc::Receiver<Job>, failed: &AtomicBool) {
    let mut pace = CompactionPace { rests_until: Instant::now(), idle_from: Instant::now() };
    loop {
        let job = match applier.compacting {
            true if applier.must_hurry() => jobs.recv_timeout(Duration::ZERO),
            true => jobs.recv_timeout(pace.wait_from(Instant::now())),
            false => jobs.recv().map_err(Into::into),
        };
        let job = match job {
            Ok(job) => job,
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
            Err(mpsc::RecvTimeoutError::Timeout) => {
                let began = Instant::now();
                if let Err(error) = applier.compact_step() {
                    tracing::error!(%error, "compacting failed: the member stops");
                    failed.store(true, Ordering::Release);
                    return fail_next_job(jobs, error);
                }
                pace.record_step(began, Instant::now());
                continue;
            }
        };
        match job {
            Job::Apply(entries, done) => {
                let since = Instant::now();
                let before = applier.counters.commands.load(Ordering::Relaxed);
                let applied = applier.apply(entries);
                applier.record_latency(since.elapsed());
                drop(done.send(applied));
                let commands = applier.counters.commands.load(Ordering::Relaxed) - before;
                pace.record_commands(commands, Instant::now());
            }
            Job::Install(engine, done) => drop(done.send(applier.install(engine))),
            Job::State(done) => drop(done.send(applier.state())),
            Job::Durable(done) => drop(done.send(applier.durable())),
            Job::Stop(done) => {
                drop(applier);
                let _ignored = done.send(());
                return;
            }
        }
    }
}

/// Limits a compaction to a small share of the apply thread's time while clients write.
struct CompactionPace {
    rests_until: Instant,
    /// The time from which the thread counts as idle, unless another entry arrives.
    idle_from: Instant,
}

impl CompactionPace {
    fn record_commands(&mut self, commands: u64, now: Instant) {
        let busy = BUSY_PER_COMMAND * u32::try_from(commands).unwrap_or(u32::MAX);
        self.idle_from = (self.idle_from.max(now) + busy).min(now + BUSY_MAX);
    }

    fn record_step(&mut self, began: Instant, ended: Instant) {
        self.rests_until = ended + (ended - began) * COMPACTION_REST_FACTOR;
    }

    /// Returns how long the next step has to wait.
    fn wait_from(&self, now: Instant) -> Duration {
        self.rests_until.min(self.idle_from).saturating_duration_since(now)
    }
}

/// Returns the error to the next caller, and so to openraft, which stops the member. Later callers
/// find the thread gone.
fn fail_next_job(jobs: &mpsc::Receiver<Job>, error: StorageError) {
    while let Ok(job) = jobs.recv() {
        match job {
            Job::Apply(_, done) => drop(done.send(Err(error))),
            Job::Install(_, done) => drop(done.send(Err(error))),
            Job::Durable(done) => drop(done.send(Err(error))),
            // This job cannot return an error; the next one gets it.
            Job::State(_) => continue,
            Job::Stop(done) => drop(done.send(())),
        }
        return;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_rests_only_while_entries_arrive() {
        let (began, step) = (Instant::now(), Duration::from_micros(100));
        let mut pace = CompactionPace { rests_until: began, idle_from: began };
        pace.record_step(began, began + step);
        assert_eq!(pace.wait_from(began + step), Duration::ZERO);
        pace.record_commands(1, began);
        assert_eq!(pace.wait_from(began), BUSY_PER_COMMAND);
        pace.record_commands(1000, began);
        assert_eq!(pace.wait_from(began + step), step * COMPACTION_REST_FACTOR);
    }

    #[tokio::test]
    async fn compaction_error_is_returned_to_the_next_job() {
        let (sender, jobs) = mpsc::channel();
        let failed = Arc::new(AtomicBool::new(false));
        let task = ApplyTask::Thread(sender, Arc::clone(&failed));
        task.compact_step().await.expect("nothing has failed");
        failed.store(true, Ordering::Release);
        task.compact_step().await.expect_err("the error reaches the member's supervisor");
        std::thread::spawn(move || fail_next_job(&jobs, StorageError::Injected("in a table")));
        task.state().await.expect_err("the state is unavailable");
        let message = task.durable().await.expect_err("the reason").to_string();
        assert_eq!(message, "injected fault: in a table");
        task.durable().await.expect_err("the thread exits after one error");
    }
}
