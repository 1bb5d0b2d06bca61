//! Polls a future or a stream only when its process's schedule allows that.
//!
//! Invariant: only a wake-up from the future itself asks for a turn. Several handlers can share a
//! client's task, and would otherwise keep waking each other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::task::AtomicWaker;
use raft::tasks::{SCHEDULER, Scheduler};

use super::{Schedule, TurnDecision};

impl Schedule {
    /// Calls `work` at once, and makes the tasks that it spawns a part of this process.
    pub(crate) fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        SCHEDULER.sync_scope(Arc::clone(self) as Arc<dyn Scheduler>, work)
    }

    /// Runs a future, and all tasks that it spawns, as a part of this process.
    pub(crate) fn run<'a, T: 'a>(self: &Arc<Self>, work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        let mut turns = Turns::new(self);
        let mut work = Box::pin(SCHEDULER.scope(Arc::clone(self) as Arc<dyn Scheduler>, work));
        Box::pin(std::future::poll_fn(move |context| {
            ready!(turns.poll_turn(context));
            work.as_mut().poll(&mut Context::from_waker(&turns.waker))
        }))
    }

    /// Produces the items of a stream as a part of this process.
    pub(crate) fn run_stream<T: 'static>(
        self: &Arc<Self>,
        mut items: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let mut turns = Turns::new(self);
        Box::pin(futures::stream::poll_fn(move |context| {
            ready!(turns.poll_turn(context));
            let poll = || items.as_mut().poll_next(&mut Context::from_waker(&turns.waker));
            let item = ready!(turns.schedule.enter(poll));
            // The next item may be ready without a wake-up, and a slow task sends it at once.
            turns.readiness.is_ready.store(true, Ordering::Relaxed);
            turns.has_waited = true;
            Poll::Ready(item)
        }))
    }
}

/// The place of one task in a schedule.
struct Turns {
    schedule: Arc<Schedule>,
    group: usize,
    readiness: Arc<Readiness>,
    /// The waker that sets `readiness`.
    waker: Waker,
    wait: Option<BoxFuture<'static, ()>>,
    has_waited: bool,
}

struct Readiness {
    is_ready: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        self.is_ready.store(true, Ordering::Relaxed);
        self.task.wake();
    }
}

impl Turns {
    fn new(schedule: &Arc<Schedule>) -> Self {
        let readiness = Arc::new(Readiness { is_ready: true.into(), task: AtomicWaker::new() });
        Self {
            schedule: Arc::clone(schedule),
            group: schedule.draw_group(),
            waker: Arc::clone(&readiness).into(),
            readiness,
            wait: None,
            has_waited: false,
        }
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.readiness.task.register(context.waker());
        if !self.readiness.is_ready.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        loop {
            if let Some(wait) = &mut self.wait {
                ready!(wait.as_mut().poll(context));
                self.wait = None;
                self.has_waited = true;
            }
            match self.schedule.decide(self.group, self.has_waited) {
                TurnDecision::Run => break,
                TurnDecision::Yield => {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                TurnDecision::WaitUntil(end) => {
                    let schedule = Arc::clone(&self.schedule);
                    self.wait = Some(Box::pin(async move {
                        let _elapsed =
                            tokio::time::timeout_at(end, schedule.resumed.notified()).await;
                    }));
                }
            }
        }
        self.has_waited = false;
        self.readiness.is_ready.store(false, Ordering::Relaxed);
        Poll::Ready(())
    }
}
