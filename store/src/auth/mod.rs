//! Users, roles and permissions.
//!
//! [`AuthState`] holds the users and roles that result from the log, [`Call`] holds the relevant
//! parts of a request, and one function in `permit` makes the decision. The gRPC services call it
//! before they propose or read. It is called again when a command is applied, because users may
//! have changed in between.
//!
//! Must not know: plaintext passwords, tokens, clocks.

mod call;
mod intervals;
pub(crate) mod permit;
mod state;

pub use call::Call;
pub use state::{AuthState, ROOT};

pub(crate) use permit::permit;

/// The user who makes a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuthCaller<'a> {
    /// The user name, or empty for an unauthenticated call.
    pub username: &'a str,
    /// The auth revision at which the user was authenticated, or 0 for an unauthenticated call.
    pub auth_revision: u64,
}
