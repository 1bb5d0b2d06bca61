//! Measures the tasks that can use only one core, and therefore limit a large machine.

use std::future::poll_fn;
use std::sync::LazyLock;
use std::time::Instant;

use prometheus::Counter;

use crate::family::Family;

/// The limit on the series, because the series of a deleted custom resource remains.
const SERIES_MAX: usize = 1000;

static BUSY: LazyLock<&Family<Counter, 2>> = LazyLock::new(|| {
    let (name, help) = ("engram_task_busy_seconds_total", "Time for which a task held a thread.");
    Family::float_counter(name, help, ["task", "resource"]).limit(SERIES_MAX).register()
});

/// Counts the time for which `work` is polled. That includes the time in which its thread waits for
/// a processor or a lock.
pub fn count_busy_time<F: Future>(
    task: &str,
    resource: &str,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let seconds = BUSY.series([task, resource]);
    let mut work = Box::pin(work);
    poll_fn(move |context| {
        let began = Instant::now();
        let outcome = work.as_mut().poll(context);
        seconds.inc_by(began.elapsed().as_secs_f64());
        outcome
    })
}
