//! The value languages of Kubernetes: short texts inside objects that the API server checks and the
//! controllers follow.
//!
//! Invariant: each language has one parser, here, so that a text which was accepted is understood.
//! Pure: no clock, no files. Must not know: HTTP; kinds, except for [`usage`], by which the server
//! charges what the controllers count.

pub mod cron;
pub mod formats;
pub mod quantity;
pub mod regex;
pub mod selector;
pub mod shell;
pub mod time;
pub mod usage;
pub mod versions;
pub mod zone;

pub use go_text::{duration, quote};
