//! The threads that serve clients. A connection stays on the one that it was given to.
//!
//! One thread then reads, handles and answers a call, and no other thread has to wake it for a
//! frame. That halves the cost of the cheapest call.
//!
//! Must not know: what is served.

use std::io;
use std::num::NonZero;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// More threads than this share too much to help.
const THREADS_MAX: usize = 8;
/// After so many steps of its tasks a thread looks who else wrote to it. A step may send a piece of
/// a long answer: with tokio's own number, 61, a small request would wait for as many.
const STEPS_UNHEARD_MAX: u32 = 8;

/// The thread that writes long answers.
const LONG_ANSWERS: &str = "long-answers";
/// How far long work stands behind short work where both want a processor: by this it gets a third
/// of the time that the other gets (sched(7)).
#[cfg(target_os = "linux")]
const LONG_WORK_NICENESS: i32 = 5;

/// Puts the current thread behind those that answer small requests.
fn give_way() {
    // Elsewhere it would be the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(LONG_WORK_NICENESS) {
        tracing::debug!(%error, "long work runs beside short work");
    }
}

/// The threads; they end with this value, and with them every connection that is left.
#[derive(Debug)]
pub struct ClientThreads {
    runtimes: ClientRuntimes,
    _stop: Vec<oneshot::Sender<()>>,
}

/// Where connections are served, and where their long answers are written.
#[derive(Debug, Clone)]
pub struct ClientRuntimes {
    pub(super) serving: Arc<[Handle]>,
    pub(super) writing: Handle,
}

impl ClientRuntimes {
    /// The current runtime for everything.
    ///
    /// *Panics*: if called outside a runtime.
    #[must_use]
    pub fn here() -> Self {
        let here = Handle::current();
        Self { serving: Arc::new([here.clone()]), writing: here }
    }
}

impl ClientThreads {
    /// Starts one for each processor, but at least two, and one that writes long answers.
    ///
    /// *Errors*: the system gives no thread.
    pub fn start() -> io::Result<Self> {
        let processors = std::thread::available_parallelism().map_or(2, NonZero::get);
        let started: io::Result<Vec<_>> =
            (0..processors.clamp(2, THREADS_MAX)).map(|_| start_one("clients")).collect();
        let (serving, mut stop): (Vec<_>, Vec<_>) = started?.into_iter().unzip();
        let (writing, stop_writing) = start_one(LONG_ANSWERS)?;
        stop.push(stop_writing);
        Ok(Self { runtimes: ClientRuntimes { serving: serving.into(), writing }, _stop: stop })
    }

    /// The runtimes of the threads.
    pub fn runtimes(&self) -> ClientRuntimes {
        self.runtimes.clone()
    }
}

fn start_one(name: &'static str) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let mut runtime = Builder::new_current_thread();
    // Tokio starts threads for what takes long: large reads, hashes, passwords.
    let runtime = runtime.enable_all().event_interval(STEPS_UNHEARD_MAX).on_thread_start(give_way);
    let runtime = runtime.build()?;
    let handle = runtime.handle().clone();
    let (stop, stopped) = oneshot::channel();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        if name == LONG_ANSWERS {
            give_way();
        }
        // An error means that the owner is gone: a stop as well.
        drop(runtime.block_on(stopped));
        runtime.shutdown_background();
    })?;
    Ok((handle, stop))
}
