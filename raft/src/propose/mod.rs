//! The path of a command into the log: admission control, then batching.

pub(crate) mod admission;
pub(crate) mod batcher;
mod turns;
