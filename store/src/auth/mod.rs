//! Users, roles and permissions.
//!
//! [`AuthState`] holds the users and roles that result from the log; [`Call`] holds the relevant
//! parts of a request; one function in `permit` decides. Doors call it before they propose or read,
//! and it is called again when a command is applied, because users may have changed meanwhile.
//!
//! Must not know: passwords in clear, tokens, clocks.

mod call;
mod intervals;
pub(crate) mod permit;
mod state;

pub use call::Call;
pub use state::{AuthState, ROOT};

pub(crate) use permit::permit;

/// The user of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker<'a> {
    /// Empty if there is no user.
    pub username: &'a str,
    /// The auth revision at which the user was known; 0 if there is no user.
    pub auth_revision: u64,
}
