//! The threads that consensus uses: its own runtime, blocking work, and wake-ups across threads.

pub(crate) mod blocking;
pub(crate) mod core_runtime;
pub(crate) mod deliveries;
pub mod tasks;
pub(crate) mod thread;
