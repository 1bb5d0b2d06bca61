//! The threads that consensus uses: its own runtime, blocking work, and wake-ups across threads.

pub(crate) mod blocking;
pub(crate) mod deliveries;
pub(crate) mod thread;
