//! Signals from the system or the user that ask this process to stop.
//!
//! Compat: signals that do not stop a Go program, such as `SIGUSR1`, do not stop this one; `SIGHUP`
//! counts only if it was not disabled, for example by `nohup`.

use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// What ends a process by the system's default, and no program of Go.
const PASSED_OVER: [Number; 8] = [
    Number::USR1,
    Number::USR2,
    Number::ALARM,
    Number::VTALARM,
    Number::XCPU,
    Number::XFSZ,
    Number::IO,
    Number::POWER,
];

/// A second Ctrl-C after this time is deliberate. An earlier signal is a duplicate: the terminal
/// signals the whole group, and a shell or init also forwards it to its child.
const ONE_WISH: Duration = Duration::from_secs(1);

/// SIGINT, SIGTERM and SIGHUP.
pub(crate) struct EndSignals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Option<Signal>,
    first: Option<Instant>,
}

impl EndSignals {
    /// Takes the signals over from their default. Must be called on a tokio runtime.
    pub(crate) fn new() -> std::io::Result<Self> {
        for number in PASSED_OVER {
            // Once taken over a signal never does again what it does by default.
            drop(signal(SignalKind::from_raw(number.as_raw()))?);
        }
        Ok(EndSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: match is_switched_off(Number::HUP) {
                true => None,
                false => Some(signal(SignalKind::hangup())?),
            },
            first: None,
        })
    }

    /// Waits for the next one and names it as Go does.
    pub(crate) async fn next(&mut self) -> &'static str {
        let hang_up = async {
            match &mut self.hang_up {
                Some(hang_up) => hang_up.recv().await,
                None => std::future::pending().await,
            }
        };
        let name = tokio::select! {
            _ = self.interrupt.recv() => INTERRUPT,
            _ = self.terminate.recv() => "terminated",
            _ = hang_up => "hangup",
        };
        self.first.get_or_insert_with(Instant::now);
        name
    }

    /// Runs one startup step. Returns `None` if a signal arrives first; nothing needs stopping yet.
    pub(crate) async fn or_end<T>(
        &mut self,
        step: impl Future<Output = Result<T>>,
    ) -> Result<Option<T>> {
        tokio::select! {
            done = step => done.map(Some),
            signal = self.next() => {
                tracing::info!(signal, "received signal; shutting down");
                Ok(None)
            }
        }
    }

    /// Waits for a second Ctrl-C, with which the user cuts short a shutdown in progress.
    pub(crate) async fn again(&mut self) {
        loop {
            let began = self.first;
            let name = self.next().await;
            if name == INTERRUPT && began.is_some_and(|began| began.elapsed() > ONE_WISH) {
                return;
            }
        }
    }
}

const INTERRUPT: &str = "interrupt";

/// Whether this process was started with a signal switched off.
fn is_switched_off(number: Number) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (number.as_raw() - 1)) != 0)
}
