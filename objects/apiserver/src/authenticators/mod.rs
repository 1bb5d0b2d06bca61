//! The authenticators of bearer tokens that are backed by API objects or by other servers.
//!
//! Must not know: the request that presented a token.

mod bootstrap_token;
mod error;
mod legacy_token;
pub(crate) mod oidc;
mod service_account;
pub(crate) mod token_webhook;

pub(crate) use bootstrap_token::{BootstrapTokenCheck, split_token};
pub(crate) use legacy_token::LegacyTokenCheck;
pub(crate) use service_account::AccountTokenCheck;
