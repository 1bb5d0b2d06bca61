//! Parsers for the small languages inside Kubernetes objects, such as quantities, selectors and
//! cron schedules. The API server validates these strings and the controllers act on them.
//!
//! Invariant: each language has exactly one parser, in this crate, so the controllers understand
//! every string that the API server accepted. The crate is pure: no clock, no files.
//!
//! Must not know: HTTP; kinds, except in [`usage`], which the server and the controllers share for
//! quota accounting.

pub mod cron;
pub mod field_path;
pub mod formats;
pub mod quantity;
pub mod regex;
pub mod release;
pub mod schema_duration;
pub mod selector;
pub mod shell;
pub mod time;
pub mod usage;
pub mod versions;
pub mod zone;

pub use go_text::{base64, duration, quote};
