//! The only place where suites sleep: between polls of a condition, and before a client retries a
//! member that did not respond.
//!
//! Invariant: the caller polls or retries afterwards, until a deadline or the end of the round. No
//! test relies on the length of a sleep. `cargo xtask tidy` rejects a sleep anywhere else.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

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

/// Polls a condition until it returns a value.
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
