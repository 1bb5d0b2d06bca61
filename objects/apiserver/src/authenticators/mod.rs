//! The authenticators of bearer tokens that are backed by API objects.
//!
//! Must not know: HTTP.

mod bootstrap_token;
mod error;
mod legacy_token;
mod service_account;

pub(crate) use bootstrap_token::BootstrapTokenCheck;
pub(crate) use legacy_token::LegacyTokenCheck;
pub(crate) use service_account::AccountTokenCheck;
