//! The controllers of accounts, tokens, roles and certificates.

pub mod account_tokens;
pub mod bootstrap_tokens;
pub mod certificates;
pub mod cluster_roles;
mod expiry;
pub mod legacy_tokens;
mod reloading;
pub mod service_accounts;
