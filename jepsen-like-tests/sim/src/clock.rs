//! The only place where the simulation lets time pass: virtual time, which advances when all tasks
//! wait, and the members' clocks, which are derived from it.
//!
//! Invariant: no check depends on a sleep; a sleep only determines when the next event happens.

use std::sync::Arc;
use std::time::Duration;

use server::clock::{Clock, Moment};
use tokio::time::Instant;

use crate::random::Dice;

/// Sleeps for `span` of virtual time.
pub(crate) async fn pass(span: Duration) {
    tokio::time::sleep(span).await;
}

/// Sleeps until the virtual time reaches `moment`.
pub(crate) async fn until(moment: Instant) {
    tokio::time::sleep_until(moment).await;
}

/// The faults that are injected into the members' clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockFaults {
    /// Whether clocks run 1.5 times too fast, which is a planted bug.
    pub(crate) run_fast: bool,
    /// Whether clocks sometimes pause and then resume from the same reading, as on a suspended
    /// machine.
    pub(crate) stand_still: bool,
    /// Whether a paused clock jumps to the true time on resuming. This is a planted bug, because
    /// timers started during the pause expire early.
    pub(crate) leap: bool,
}

/// A period during which a clock is paused.
struct Standstill {
    /// The start of the pause, relative to the start of the process.
    from: Duration,
    span: Duration,
    /// How far the clock jumps forward when the pause ends.
    jump: Duration,
}

/// The simulated monotonic clock that one member process reads. It starts at an arbitrary value.
///
/// Invariant: it never goes back and, unless a bug is planted, never runs faster than virtual time.
struct ProcessClock {
    began: Instant,
    origin: Duration,
    /// The seconds that the clock advances for every two seconds of virtual time.
    seconds_per_two: u32,
    /// The clock's pauses, in order and without overlap.
    standstills: Vec<Standstill>,
}

impl Clock for ProcessClock {
    fn unix_time(&self) -> Duration {
        self.now().0
    }

    fn now(&self) -> Moment {
        let elapsed = self.began.elapsed();
        let (mut lost, mut made_up) = (Duration::ZERO, Duration::ZERO);
        for Standstill { from, span, jump } in &self.standstills {
            let stood = elapsed.saturating_sub(*from).min(*span);
            lost += stood;
            if stood == *span {
                made_up += *jump;
            }
        }
        Moment(self.origin + (elapsed - lost + made_up) * self.seconds_per_two / 2)
    }
}

/// Creates a process clock that starts at `origin`.
pub(crate) fn of_process(origin: Duration, faults: ClockFaults, dice: &mut Dice) -> Arc<dyn Clock> {
    let seconds_per_two = if faults.run_fast { 3 } else { 2 };
    let standstills = if faults.stand_still { standstills(faults.leap, dice) } else { Vec::new() };
    Arc::new(ProcessClock { began: Instant::now(), origin, seconds_per_two, standstills })
}

fn standstills(leap: bool, dice: &mut Dice) -> Vec<Standstill> {
    let mut from = Duration::ZERO;
    let mut standstill = || {
        from += dice.millis(500, 8_000);
        let span = dice.millis(100, 3_000);
        let standstill = Standstill { from, span, jump: if leap { span } else { Duration::ZERO } };
        from += span;
        standstill
    };
    (0..STANDSTILLS).map(|_| standstill()).collect()
}

/// The number of times that a process's clock pauses, if clock pauses are enabled.
const STANDSTILLS: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_stands_still_never_goes_back() {
        let second = Duration::from_secs(1);
        let standstill = |from, jump| Standstill { from, span: 2 * second, jump };
        let clock = ProcessClock {
            began: Instant::now(),
            origin: Duration::ZERO,
            seconds_per_two: 2,
            standstills: vec![
                standstill(second, 2 * second),
                standstill(5 * second, Duration::ZERO),
            ],
        };
        let mut readings = Vec::new();
        for _ in 0..9 {
            readings.push(clock.now().0.as_secs());
            tokio::time::advance(second).await;
        }
        assert_eq!(readings, [0, 1, 1, 3, 4, 5, 5, 5, 6]);
    }
}
