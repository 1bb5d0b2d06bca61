//! The only place where suites sleep: between polls of a condition, and before a client retries a
//! member that did not respond.
//!
//! Invariant: the caller polls or retries afterwards, until a deadline or the end of the round. No
//! test relies on the length of a sleep.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The deadline of every wait in a test. A passing test never waits this long, even on a loaded
/// machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The interval between polls of a condition.
pub const POLL: Duration = Duration::from_millis(50);

/// Returns after `interval`.
///
/// *Cancellation*: dropping the future ends the wait.
pub async fn pause(interval: Duration) {
    tokio::time::sleep(interval).await;
}

/// Sleeps on a thread that has no async runtime.
pub fn pause_here(interval: Duration) {
    std::thread::sleep(interval);
}

/// Polls a condition until it returns a value. The interval is fixed, because suites measure
/// how long that takes.
///
/// *Errors*: the timeout passed; the message names the condition and the last observed state.
pub async fn until<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let seen = match poll().await {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        if Instant::now() > deadline {
            bail!("{what}: not within {} s; last seen: {seen}", timeout.as_secs());
        }
        pause(POLL).await;
    }
}

/// The pauses and the deadline of a polling loop in a test.
#[derive(Debug)]
pub struct Backoff {
    began: Instant,
    attempt_began: Instant,
}

impl Backoff {
    /// Starts the clock. Call this before the first attempt.
    #[must_use]
    pub fn start() -> Self {
        Self { began: Instant::now(), attempt_began: Instant::now() }
    }

    /// Pauses after a failed attempt, or panics with `failure` once [`TIMEOUT`] has passed.
    pub async fn pause(&mut self, failure: &str) {
        assert!(self.began.elapsed() < TIMEOUT, "timed out: {failure}");
        pause(choose_interval(self.began.elapsed(), self.attempt_began.elapsed())).await;
        self.attempt_began = Instant::now();
    }
}

/// Spaces costly attempts out, so that they leave the processors to the server that the test waits
/// for. A pause prolongs the wait by a quarter at most.
fn choose_interval(waited: Duration, attempt: Duration) -> Duration {
    (attempt * 10).min(waited / 4).clamp(Duration::from_millis(20), Duration::from_secs(1))
}

/// Repeats a check until it returns true. Panics after [`TIMEOUT`].
pub async fn wait_until(claim: &str, mut check: impl AsyncFnMut() -> bool) {
    let mut backoff = Backoff::start();
    while !check().await {
        backoff.pause(claim).await;
    }
}

/// Repeats an attempt until it returns a value. Panics after [`TIMEOUT`].
pub async fn eventually<T>(claim: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let mut backoff = Backoff::start();
    loop {
        if let Some(found) = attempt().await {
            return found;
        }
        backoff.pause(claim).await;
    }
}

/// Repeats an attempt until it succeeds. Panics with the last error after [`TIMEOUT`].
pub async fn retry<T>(claim: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
    let mut backoff = Backoff::start();
    loop {
        match attempt().await {
            Ok(found) => return found,
            Err(error) => backoff.pause(&format!("{claim}: {error:#}")).await,
        }
    }
}

/// Waits for a line of a log that contains all these texts, and returns the line.
pub async fn wait_for_log_line(log: &Path, texts: &[&str]) -> String {
    let mut backoff = Backoff::start();
    loop {
        let log = std::fs::read_to_string(log).unwrap_or_default();
        if let Some(line) = log.lines().find(|line| texts.iter().all(|text| line.contains(text))) {
            return line.to_owned();
        }
        backoff.pause(&format!("no line with {texts:?} in:\n{log}")).await;
    }
}

/// Returns the output of a future. Panics after [`TIMEOUT`].
pub async fn in_time<T>(claim: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("timed out: {claim}"))
}
