//! The keys of a cluster, and everything that is derived from them.
//!
//! `keyring` holds the keys, which are the same on all servers. `issue` derives a server's
//! certificates from them, and `paths` passes those to the parts of the server.
//!
//! Invariant: no key is ever written to the store or to a log.

mod ca;
mod issue;
mod keyring;
mod paths;

pub(crate) use ca::CaName;
pub(crate) use issue::{CERTIFICATE_LIFETIME_MIN, ServerNames, write_pki};
pub(crate) use keyring::Keyring;
pub(crate) use paths::PkiPaths;

/// Returns the wall clock, in seconds of Unix time.
fn now_s() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Formats seconds of Unix time as in RFC 3339.
fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}
