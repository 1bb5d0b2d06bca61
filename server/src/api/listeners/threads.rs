//! The threads that serve clients. Each connection stays on the thread that it was assigned to.
//!
//! A single thread therefore reads a call, handles it and writes the response, without cross-thread
//! wakeups for each frame. This halves the cost of the cheapest call.
//!
//! Must not know: which services the threads run.

use std::io;
use std::num::NonZero;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The maximum number of client threads. With more threads, contention on shared state cancels the
/// gain.
const THREADS_MAX: usize = 8;
/// The number of task polls after which a thread checks for I/O events. Each poll may send a chunk
/// of a large response, so with Tokio's default of 61 a small request could wait behind 61 chunks.
const EVENT_INTERVAL: u32 = 8;

/// The name of the thread that writes large responses.
const LARGE_RESPONSE_THREAD: &str = "large-responses";
/// The nice value of threads that do long-running work. When they compete with other threads for a
/// CPU, they get a third of the time that the others get (sched(7)).
#[cfg(target_os = "linux")]
const LONG_WORK_NICENESS: i32 = 5;

/// Lowers the priority of the current thread below that of the threads that handle small requests.
fn lower_thread_priority() {
    // Only on Linux is the nice value per thread. On other systems it would affect the whole
    // process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(LONG_WORK_NICENESS) {
        tracing::debug!(%error, "failed to lower the thread priority");
    }
}

/// The threads that serve clients. Dropping this value stops them and closes all remaining
/// connections.
#[derive(Debug)]
pub struct ClientThreads {
    runtimes: ClientRuntimes,
    _stop: Vec<oneshot::Sender<()>>,
}

/// The runtimes that serve connections, and the runtime that writes large responses.
#[derive(Debug, Clone)]
pub struct ClientRuntimes {
    pub(super) serving: Arc<[Handle]>,
    pub(super) writing: Handle,
}

impl ClientRuntimes {
    /// Uses the current runtime both for serving and for writing large responses.
    ///
    /// *Panics*: if called outside a runtime.
    #[must_use]
    pub fn current() -> Self {
        let current = Handle::current();
        Self { serving: Arc::new([current.clone()]), writing: current }
    }
}

impl ClientThreads {
    /// Starts one client thread per CPU (at least two), plus a thread that writes large responses.
    ///
    /// *Errors*: the operating system cannot create a thread.
    pub fn start() -> io::Result<Self> {
        let processors = std::thread::available_parallelism().map_or(2, NonZero::get);
        let started: io::Result<Vec<_>> =
            (0..processors.clamp(2, THREADS_MAX)).map(|_| start_thread("clients")).collect();
        let (serving, mut stop): (Vec<_>, Vec<_>) = started?.into_iter().unzip();
        let (writing, stop_writing) = start_thread(LARGE_RESPONSE_THREAD)?;
        stop.push(stop_writing);
        Ok(Self { runtimes: ClientRuntimes { serving: serving.into(), writing }, _stop: stop })
    }

    /// Returns handles to the runtimes of the client threads.
    pub fn runtimes(&self) -> ClientRuntimes {
        self.runtimes.clone()
    }
}

fn start_thread(name: &'static str) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let mut runtime = Builder::new_current_thread();
    // Tokio starts extra threads for long-running work: large reads, hashes and password checks.
    // They run at a lower priority.
    let runtime =
        runtime.enable_all().event_interval(EVENT_INTERVAL).on_thread_start(lower_thread_priority);
    let runtime = runtime.build()?;
    let handle = runtime.handle().clone();
    let (stop, stopped) = oneshot::channel();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        if name == LARGE_RESPONSE_THREAD {
            lower_thread_priority();
        }
        // An error means that the sender was dropped, which also stops the thread.
        drop(runtime.block_on(stopped));
        runtime.shutdown_background();
    })?;
    Ok((handle, stop))
}
