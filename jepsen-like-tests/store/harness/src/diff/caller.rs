//! The callers of requests: users with their tokens, and callers without a token.
//!
//! Must not know: which requests are sent.

/// The users of all conversations; the first has the role root.
pub(crate) const USERS: [&str; 4] = ["root", "ann", "bob", "eve"];

/// The credentials with which a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerKind {
    /// The request has no token.
    Anonymous,
    /// The request has a token that no server issued.
    Forged,
    /// The request has this user's latest token, which may have become invalid.
    User(&'static str),
    /// The request comes from the runner's own user.
    Keeper,
    /// The request has this user's first token, which is the most likely to have become invalid.
    Stale(&'static str),
}

/// The name of the runner's own user. It has root's permissions, but no step modifies it.
pub(crate) const KEEPER: &str = "keeper";

/// The suffix of every password. It is distinctive, so that leaked passwords can be searched for.
pub(crate) const PASSWORD_MARK: &str = "~7Qk9zXw2";

/// A token that has the format of a simple token but that no server issued.
pub(crate) const FORGED_TOKEN: &str = "abcdefghijklmnop.1";

/// Returns the password of a user.
pub(crate) fn password(user: &str) -> String {
    format!("{user}{PASSWORD_MARK}")
}
