//! The controllers of accounts, tokens, roles and certificates.

pub mod account_tokens;
pub mod certificates;
pub mod cluster_roles;
pub mod service_accounts;
