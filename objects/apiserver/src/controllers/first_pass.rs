//! Decides when the first pass of a controller no longer holds back the readiness of the server.

use std::time::Duration;

/// The pause after the first failure. It doubles after each further failure.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The number of retries, whose pauses add up to about three seconds.
const RETRIES_MAX: u32 = 6;

/// The first pass of a controller. It ends when it succeeds, or when its retries have failed too.
/// Otherwise a full store or an unreadable object would keep away the clients that can fix it.
pub(crate) struct FirstPass<'a> {
    on_end: Option<Box<dyn FnOnce() + Send + 'a>>,
    retries: u32,
}

impl<'a> FirstPass<'a> {
    pub(crate) fn new(on_end: impl FnOnce() + Send + 'a) -> Self {
        Self { on_end: Some(Box::new(on_end)), retries: 0 }
    }

    /// Records the outcome of a pass. Returns the pause before a retry, or `None` if the first pass
    /// has ended.
    pub(super) fn record(&mut self, has_succeeded: bool) -> Option<Duration> {
        if self.on_end.is_some() && !has_succeeded && self.retries < RETRIES_MAX {
            self.retries += 1;
            return Some(FIRST_PAUSE * (1 << (self.retries - 1)));
        }
        self.on_end.take()?();
        None
    }
}
